import asyncio
import ctypes
import functools
import multiprocessing
import socket
import subprocess
import sys
import threading
from pathlib import Path

import pemba
import pytest
from pemba._process import current_process
from vaults import PATIENCE, TLS_URL, URL, USERS, VAULTS, connect, gets_own_results, opens, vaults_of, wait

both_clients = pytest.mark.parametrize("kind", [pemba.Client, pemba.AsyncClient])


def succeeds_in_children(*functions):
    children = [multiprocessing.get_context("fork").Process(target=lambda f=f: sys.exit(not f()), daemon=True) for f in functions]
    for child in children:
        child.start()
    for child in children:
        child.join(PATIENCE)
    return all(child.exitcode == 0 for child in children)


@both_clients
@pytest.mark.parametrize("url", [URL, TLS_URL], ids=["plain", "tls"])
def test_forked_children_get_their_own_results(kind, url):
    client = connect(kind, url)
    assert gets_own_results(client, "ann")
    assert succeeds_in_children(*(functools.partial(gets_own_results, client, user) for user in USERS))
    assert gets_own_results(client, "eve")


def test_a_spawned_child_gets_a_copy_of_the_client():
    clients = [connect(pemba.Client), connect(pemba.AsyncClient)]
    assert all(gets_own_results(client, "ann") for client in clients)
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        assert all(pool.starmap(gets_own_results, [(client, user) for client in clients for user in ("ann", "eve")]))
        with pytest.raises(pemba.PembaError) as raised:
            pool.apply(clients[0].check, [opens("a b")])
    assert raised.value.reason == "INVALID_FIELD"


@both_clients
def test_a_fork_while_another_thread_holds_the_lock(kind):
    client, is_held, is_done = connect(kind), threading.Event(), threading.Event()
    wait(client.write(touch=[pemba.Tuple(pemba.Object("vault", "other"), "keeper", pemba.Subject("user", "ben"))]))

    def hold():
        with current_process().lock:
            is_held.set()
            is_done.wait()

    threading.Thread(target=hold).start()
    is_held.wait()
    try:
        assert succeeds_in_children(lambda: gets_own_results(client, "eve"))
    finally:
        is_done.set()


# An exiting thread holds a lock of OpenSSL, which a child would inherit if the application forked right after the call.
@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_a_call_leaves_no_exiting_thread(monkeypatch):
    # Make the connecting thread slow to exit, with a thread-local value whose destructor is usleep.
    libc = ctypes.CDLL(None)
    key = ctypes.c_uint()
    assert libc.pthread_key_create(ctypes.byref(key), libc.usleep) == 0
    tasks = []
    getaddrinfo = socket.getaddrinfo

    def resolve(*args):
        libc.pthread_setspecific(key, ctypes.c_void_p(300_000))
        tasks.append(Path(f"/proc/self/task/{threading.get_native_id()}"))
        return getaddrinfo(*args)

    monkeypatch.setattr(socket, "getaddrinfo", resolve)

    assert connect(pemba.Client).check(opens("ann"))
    assert tasks and not any(task.exists() for task in tasks)


def test_a_fork_in_a_running_event_loop():
    client = connect(pemba.AsyncClient)

    async def fork():
        assert await client.check(opens("ann"))
        assert succeeds_in_children(*(functools.partial(gets_own_results, client, user) for user in USERS))
        assert not await client.check(opens("eve"))

    asyncio.run(fork())


def test_both_processes_finish_an_open_stream():
    vaults = connect(pemba.Client).list_objects(vaults_of("ann"))
    first = next(vaults)

    def is_complete():
        found = [first, *vaults]
        return len(found) == len(set(found)) == VAULTS

    assert succeeds_in_children(is_complete, is_complete)
    assert is_complete()


# The child exits normally, so the interpreter finalizes everything that it inherited.
ENDING_CHILD = """
import asyncio, gc, os, sys, pemba, pemba._aiohttp, pemba._urllib3
from vaults import *

pemba._aiohttp.KEEPALIVE = pemba._urllib3.KEEPALIVE = 3600
blocking, client, loop = connect(pemba.Client), connect(pemba.AsyncClient), asyncio.new_event_loop()
run = loop.run_until_complete
watches = blocking.watch(heartbeats=True), client.watch(heartbeats=True)

def use(user):
    assert not blocking.check(opens("eve")) and run(client.check(opens("ann")))
    blocking.write(touch=[pemba.Tuple(pemba.Object("vault", str(os.getpid())), "keeper", pemba.Subject("user", user))])
    next(watches[0]), run(anext(watches[1]))

next(watches[0]), run(anext(watches[1]))
use("ben")
ports = local_ports()
if os.fork() == 0:
    {child}
    sys.exit()
assert os.wait()[1] == 0
use("cy")
assert local_ports() == ports and len(ports) == 4
"""


@pytest.mark.parametrize("child", [
    "pass",
    "del blocking, client, watches; gc.collect()",
    "blocking.close(); watches[0].close(); run(watches[1].aclose()); run(client.close())",
    "assert not run(client.check(opens('eve'))); run(loop.shutdown_asyncgens())",
], ids=["exits", "collects", "closes", "runs the loop"])
def test_a_child_leaves_the_connections_of_its_parent_intact(child):
    ended = subprocess.run(
        [sys.executable, "-c", ENDING_CHILD.format(child=child)], cwd=Path(__file__).parent, timeout=PATIENCE, capture_output=True, text=True,
    )
    assert ended.returncode == 0, ended.stderr
