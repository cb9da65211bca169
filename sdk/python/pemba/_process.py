"""Per-process state, which a child must not use after a fork."""

import os
import socket
import threading
import weakref
from typing import Any


class Process:
    """The state of one OS process. A connection pool remembers the Process that opened it, and is replaced when another process uses it."""

    def __init__(self) -> None:
        self.pid = os.getpid()
        # The only lock in this package. A forked child gets a new lock, because the parent's lock may be held by a thread that does not
        # exist in the child.
        self.lock = threading.RLock()
        # The socket of each connection that aiohttp or urllib3 has opened.
        self.sockets: weakref.WeakKeyDictionary[object, Any] = weakref.WeakKeyDictionary()


_current = Process()


def current_process() -> Process:
    # Servers written in C, such as uWSGI, can fork without running Python's fork hooks.
    if _current.pid != os.getpid():
        _enter_child()
    return _current


def is_exiting(thread: threading.Thread) -> bool:
    """Reports whether a thread that Python considers finished still exists. It works only on Linux, and returns False elsewhere.

    Such a thread may be freeing its OpenSSL state, which it does under a global lock. If the application forked at that moment, the
    lock would stay held in the child, and the child's TLS handshakes would hang.
    """
    is_greenlet = thread.native_id == threading.get_native_id()
    return not is_greenlet and os.path.exists(f"/proc/self/task/{thread.native_id}")


def _enter_child() -> None:
    """Detaches a forked child from its parent's connections, by pointing their file descriptors at an unconnected socket.

    Forgetting the connections is not enough. An open stream or an inherited event loop would still read from them. The garbage collector
    would end their TLS sessions, and remove them from the epoll instance that both processes share. Closing the descriptors does not work
    either, because the HTTP libraries would then use whichever files reuse those numbers.
    """
    global _current
    parent, _current = _current, Process()
    if descriptors := [fd for inherited in list(parent.sockets.values()) if (fd := inherited.fileno()) >= 0]:
        with socket.socket() as unconnected:
            for fd in descriptors:
                os.dup2(unconnected.fileno(), fd, inheritable=False)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_enter_child)
