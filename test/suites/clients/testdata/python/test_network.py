"""Tests of proxies, slow networks and rejected requests."""
import asyncio
import contextlib
import contextvars
import json
import os
import pickle
import select
import socket
import socketserver
import ssl
import threading
import time
import traceback
from http.client import parse_headers
from urllib.parse import urlsplit

import pemba
import pytest
from vaults import TLS_URL, connect, opens, take, vaults_of, wait

pytestmark = pytest.mark.parametrize("kind", [pemba.Client, pemba.AsyncClient])

ALLOWED = b'{"decision": "DECISION_ALLOWED", "consistencyToken": "t"}'
BEN = pemba.Tuple(pemba.Object("vault", "other"), "keeper", pemba.Subject("user", "ben"))


def response(body, status=200):
    return b"HTTP/1.1 %d X\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s" % (status, len(body), body)


TOO_LARGE = response(b'{"code": "resource_exhausted", "details": [{"debug": {"reason": "RESPONSE_TOO_LARGE"}}]}', 429)


def rate_limit(delay):
    details = [{"debug": {"reason": "RATE_LIMIT_EXCEEDED"}}, {"debug": {"retryDelay": delay}}]
    return response(json.dumps({"code": "resource_exhausted", "details": details}).encode(), 429)


@pytest.fixture(autouse=True)
def without_proxies(monkeypatch):
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)


@pytest.fixture
def serve():
    """Starts a server that sends the given responses in order. Each is bytes or a function of the socket. It returns the URL and the recorded requests."""
    with contextlib.ExitStack() as servers:

        def start(*responses, tls=None):
            requests, responses = [], list(responses)

            class Handler(socketserver.StreamRequestHandler):
                def handle(self):
                    line, headers = self.rfile.readline().decode(), parse_headers(self.rfile)
                    self.rfile.read(int(headers.get("content-length", 0)))
                    requests.append({name.lower(): value for name, value in headers.items()} | {"line": line.rpartition(" ")[0]})
                    reply = responses.pop(0) if len(responses) > 1 else responses[0]
                    with contextlib.suppress(OSError):
                        reply(self.connection) if callable(reply) else self.connection.sendall(reply)

            server = servers.enter_context(socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler))
            server.daemon_threads = True
            if tls:
                server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
            threading.Thread(target=server.serve_forever, args=[0.01]).start()
            servers.callback(server.shutdown)
            return f"{'https://localhost' if tls else 'http://127.0.0.1'}:{server.server_address[1]}", requests

        yield start


def tunnel(client):
    client.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
    with socket.create_connection(("127.0.0.1", urlsplit(TLS_URL).port)) as node:
        while data := (source := select.select([client, node], [], [])[0][0]).recv(1 << 16):
            (node if source is client else client).sendall(data)


def test_a_proxy_is_a_tunnel_for_tls(kind, serve, monkeypatch):
    url, requests = serve(tunnel)
    monkeypatch.setenv("HTTPS_PROXY", url.replace("//", "//me:p%40ss@"))
    assert wait(connect(kind, "https://localhost:1").check(opens("ann")))
    assert [(r["line"], r["proxy-authorization"]) for r in requests] == [("CONNECT localhost:1", "Basic bWU6cEBzcw==")]


def test_the_address_of_a_node_is_verified_behind_a_tls_proxy(kind, serve, monkeypatch):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(os.environ["NODE_CERT_FILE"], os.environ["NODE_KEY_FILE"])
    url, _ = serve(tunnel, tls=context)
    monkeypatch.setenv("HTTPS_PROXY", url)

    assert wait(connect(kind, "https://127.0.0.1:1").check(opens("ann")))
    with pytest.raises(pemba.PembaError):
        wait(connect(kind, "https://127.0.0.2:1", timeout=2).check(opens("ann")))


def test_a_proxy_that_rejects_learns_no_key_and_begins_no_write(kind, serve, monkeypatch):
    url, requests = serve(response(b"", 407))
    password, key = "password1", "key1"
    monkeypatch.setenv("HTTPS_PROXY", url.replace("//", f"//me:{password}@"))
    with pytest.raises(pemba.PembaError) as raised:
        wait(connect(kind, key=key, timeout=0.3).write(touch=[BEN]))
    text = "".join(traceback.format_exception(raised.value)) + str(requests)
    assert raised.value.reason is None and key not in text and password not in text


@pytest.mark.parametrize("options, no_proxy, is_used", [
    ({}, "", True), ({"key": "secret", "insecure": True}, "", True), ({"key": "secret"}, "", False), ({"key": lambda: "secret"}, "", False),
    ({}, "example.com, 127.0.0.1", False), ({}, "127.0.0.0/8", False), ({}, "*", False),
])
def test_a_proxy_for_plain_requests(kind, serve, monkeypatch, options, no_proxy, is_used):
    (proxy, proxied), (node, direct) = serve(response(ALLOWED)), serve(response(ALLOWED))
    monkeypatch.setenv("http_proxy", proxy.replace("//", "//me:p%40ss@"))
    monkeypatch.setenv("no_proxy", no_proxy)
    assert wait(connect(kind, node, **options).check(opens("ann")))
    want = [(f"POST {node}/pemba.v1.PermissionService/Check", "Basic bWU6cEBzcw==")] if is_used else []
    assert [(r["line"], r["proxy-authorization"]) for r in proxied] == want and len(direct) == (not is_used)


@pytest.mark.parametrize("options", [{}, {"key": "secret"}, {"edge_key": "secret", "insecure": True}])
def test_a_sidecar_needs_neither_the_proxy_nor_tls(kind, serve, monkeypatch, options):
    (proxy, proxied), (edge, direct) = serve(response(b"", 407)), serve(response(ALLOWED))
    monkeypatch.setenv("http_proxy", proxy)
    assert wait(connect(kind, "https://localhost:1", edge=edge, tls=ssl.create_default_context(), **options).check(opens("eve")))
    assert direct and not proxied


def test_the_edge_has_its_own_tls_context(kind):
    # The cluster's context trusts nobody, so it cannot have been used for the edge.
    options = {"edge": TLS_URL, "tls": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)}
    assert wait(connect(kind, edge_tls=ssl.create_default_context(), **options).check(opens("ann")))
    with pytest.raises(ValueError, match="edge_tls"):
        connect(kind, **options)


@pytest.mark.parametrize("scheme, size", [("https", 0), ("http", 16 << 20)], ids=["handshake", "upload"])
def test_a_call_is_hedged_before_its_request_is_sent(kind, serve, scheme, size):
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        urls = [f"{scheme}://127.0.0.1:{frozen.getsockname()[1]}", serve(response(b"{}"))[0]]
        # A busy machine may need more time.
        for timeout in [1, 4, 16, 64]:
            client = kind(urls, timeout=timeout)
            transport = getattr(client, "_core", client)._transport
            transport.preferred = 0
            with contextlib.suppress(pemba.PembaError):
                assert wait(client.call("SchemaService/ValidateSchema", {"schema": " " * size})) == {} and transport.preferred == 1
                return
    pytest.fail("got timeouts, want the answer of the second node")


def test_a_server_that_closes_each_new_connection(kind):
    with socketserver.TCPServer(("127.0.0.1", 0), socketserver.BaseRequestHandler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        with pytest.raises(pemba.PembaError):
            wait(kind([f"http://127.0.0.1:{server.server_address[1]}"] * 20, timeout=0.3).check(opens("ann")))
        server.shutdown()


def test_an_overloaded_edge_does_not_pass_its_load_on(kind, serve):
    overloaded = response(json.dumps({"code": "resource_exhausted", "details": [{"debug": {"reason": "OVERLOADED"}}]}).encode(), 429)
    edge, requests = serve(overloaded)
    client = pickle.loads(pickle.dumps(connect(kind, edge=edge, timeout=0.5)))
    # On a busy machine, the edge may be too slow, and the cluster then serves the query.
    for _ in range(100):
        requests.clear()
        try:
            wait(client.check(opens("ann")))
        except pemba.PembaError as error:
            if error.reason == "OVERLOADED" and len(requests) > 1:
                return
    pytest.fail("got the cluster's answers, want several requests to the edge and its refusal")


def test_a_certificate_for_another_address_is_rejected(kind, serve, monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", serve(tunnel)[0])
    for host in ["192.0.2.1", "other.example.com"]:
        with pytest.raises(pemba.PembaError):
            wait(connect(kind, f"https://{host}", timeout=0.5).check(opens("ann")))


@pytest.mark.parametrize("beginning", [b"HTTP/1.1 200 OK\r\nX: ", b"HTTP/1.1 200 OK\r\n\r\n", b"HTTP/1.1 500 X\r\nContent-Length: 9999999\r\n\r\n"])
def test_the_timeout_ends_a_response_that_trickles(kind, serve, beginning):
    def trickle(client):
        client.sendall(beginning)
        while not select.select([client], [], [], 0.05)[0]:
            client.sendall(b" ")

    client = connect(kind, serve(trickle)[0], timeout=0.3)
    for call in [lambda: wait(client.check(opens("ann"))), lambda: take(client.list_objects(vaults_of("ann")))]:
        with pytest.raises(pemba.PembaError) as raised:
            call()
        assert raised.value.code == "deadline_exceeded"


@pytest.mark.skipif(bool(os.environ.get("USE_UVLOOP")), reason="uvloop resolves names in C, where the test cannot delay it")
def test_the_timeout_ends_the_lookup_of_a_name(kind, monkeypatch):
    is_done = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: is_done.wait() and [])
    with contextlib.closing(asyncio.new_event_loop()) as loop, pytest.raises(pemba.PembaError) as raised:
        try:
            result = connect(kind, "http://pemba.invalid", timeout=0.2).write(touch=[BEN])
            loop.run_until_complete(result)
        finally:
            is_done.set()
    assert (raised.value.code, raised.value.reason) == ("deadline_exceeded", None)


def test_a_stream_delivers_what_has_arrived(kind, serve):
    def hang(client):
        client.sendall(b'HTTP/1.0 200 OK\r\n\r\n{"result": {"objects": [{"id": "v0", "decision": "DECISION_ALLOWED"}], "cursor": "more"}}\n')
        client.recv(1)

    assert take(connect(kind, serve(hang)[0]).list_objects(vaults_of("ann")), 1) == ["v0"]


def test_a_long_line_takes_linear_time(kind, serve):
    wildcard = {"id": "*", "decision": "DECISION_ALLOWED", "excludedIds": ["x" * 1000] * 20_000}
    line = json.dumps({"result": {"subjects": [wildcard], "cursor": ""}}).encode() + b"\n"
    # Copying the incomplete line for each of these chunks would take minutes.
    chunks = [line[i : i + 1000] for i in range(0, len(line), 1000)] + [b""]
    url, _ = serve(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" + b"".join(b"%x\r\n%s\r\n" % (len(c), c) for c in chunks))
    query = pemba.SubjectQuery(pemba.Object("vault", "v0"), "open", "user")
    assert [len(s.excluded_ids) for s in take(connect(kind, url).list_subjects(query))] == [20_000]


def test_each_attempt_fetches_the_key_after_a_rate_limit(kind, serve):
    url, requests = serve(rate_limit("0.100s"), response(b'{"name": "x"}'), rate_limit("3600s"))
    keys = iter(["first", "second", "third"])
    client, start = connect(kind, url, key=lambda: next(keys)), time.monotonic()
    assert wait(client.call("TenantService/CreateTenant")) == {"name": "x"}
    assert time.monotonic() - start >= 0.1
    with pytest.raises(pemba.PembaError) as raised:
        wait(client.write(touch=[BEN]))
    assert (raised.value.reason, raised.value.retry_delay) == ("RATE_LIMIT_EXCEEDED", 3600)
    assert [r["authorization"] for r in requests] == ["Bearer first", "Bearer second", "Bearer third"]


def test_a_stream_whose_key_expires_resumes_with_a_new_one(kind, serve):
    expired = b'{"error": {"code": "unauthenticated"}}\n'
    url, requests = serve(response(b'{"result": {"objects": [], "cursor": "more"}}\n' + expired), response(expired))
    keys = iter(["first", "second", "third"])
    with pytest.raises(pemba.PembaError):
        take(connect(kind, url, key=lambda: next(keys)).list_objects(vaults_of("ann")))
    assert [r["authorization"] for r in requests] == ["Bearer first", "Bearer second"]


@pytest.mark.parametrize("key", [lambda: "", lambda: None, lambda: "secret\n", lambda: open("/no/such/file").read()])
def test_no_request_is_sent_without_its_key(kind, serve, key):
    url, requests = serve(response(ALLOWED))
    with pytest.raises(pemba.PembaError) as raised:
        wait(connect(kind, url, key=key).check(opens("ann")))
    assert raised.value.code == "unauthenticated" and "secret" not in str(raised.value) and not requests


def test_an_object_is_not_a_subject(kind, serve):
    url, requests = serve(response(ALLOWED))
    with pytest.raises(TypeError, match="pemba.Subject"):
        wait(connect(kind, url).check(pemba.Check(BEN.object, "open", pemba.Object("user", "ann"))))
    assert not requests


def test_an_asynchronous_key_function(kind, serve):
    async def key():
        return "secret"

    url, requests = serve(response(ALLOWED))
    if kind is pemba.Client:
        with pytest.raises(TypeError):
            connect(kind, url, key=key)
        return
    assert wait(connect(kind, url, key=key).check(opens("ann"))) and requests[0]["authorization"] == "Bearer secret"
    with pytest.raises(pemba.PembaError, match="timeout waiting for the key"):
        wait(connect(kind, url, key=lambda: asyncio.Event().wait(), timeout=0.1).check(opens("ann")))


def test_headers_come_from_the_context_of_the_caller(kind, serve):
    (url, requests), request_id = serve(response(ALLOWED)), contextvars.ContextVar("request_id")
    client = connect(kind, url, headers=lambda: {"X-Request-Id": request_id.get()})
    request_id.set("context")
    wait(client.check(opens("ann")))
    wait(client.check(opens("ann"), headers={"x-request-ID": "call"}))
    assert [r["x-request-id"] for r in requests] == ["context", "call"]


@pytest.mark.parametrize("failure", [b"", response(b"", 503)])
def test_the_general_call_retries_only_reads(kind, serve, failure):
    url, requests = serve(failure, response(b"{}"), failure, response(b"{}"))
    client = connect(kind, url)
    assert wait(client.call("SchemaService/ReadSchema")) == {}
    with pytest.raises(pemba.PembaError) as raised:
        wait(client.call("SchemaService/WriteSchema", {"schema": ""}))
    assert raised.value.reason == "UNKNOWN_OUTCOME" and len(requests) == 3


def test_a_general_stream_does_not_begin_again(kind, serve):
    url, requests = serve(b'HTTP/1.1 200 OK\r\n\r\n{"result": {}}\n{"error": {"code": "unavailable"}}\n')
    with pytest.raises(pemba.PembaError):
        take(connect(kind, url).stream("TupleService/Export"), 2)
    assert len(requests) == 1


def test_a_page_of_subjects_that_is_too_large_for_one_document(kind, serve):
    rest = {"consistencyToken": "t", "omittedCount": "0", "missingContext": []}
    subjects = [{"id": id, "decision": "DECISION_ALLOWED", "excludedIds": excluded} for id, excluded in [("*", ["eve"]), ("ann", [])]]
    parts = [{"subjects": [subject], "cursor": subject["id"]} | rest for subject in subjects]
    lines = response(b"".join(json.dumps({"result": part}).encode() + b"\n" for part in parts))
    page = wait(connect(kind, serve(TOO_LARGE, lines)[0]).list_subjects_page(pemba.SubjectQuery(pemba.Object("vault", "v0"), "open", "user"), limit=2))
    assert [(result.id, list(result.excluded_ids)) for result in page.results] == [("*", ["eve"]), ("ann", [])]
    assert page.cursor == "ann"


def test_a_review_that_is_too_large_for_one_document(kind, serve):
    lines = response(b'{"result": {"consistencyToken": "t", "rows": [1]}}\n{"result": {"consistencyToken": "", "rows": [2]}}\n')
    assert wait(connect(kind, serve(TOO_LARGE, lines)[0]).review("all")) == {"consistencyToken": "t", "rows": [1, 2]}


def test_a_connection_adds_no_cas_to_the_tls_context(kind):
    context = ssl.create_default_context(cafile=os.environ["SSL_CERT_FILE"])
    assert wait(connect(kind, tls=context).check(opens("ann")))
    assert context.cert_store_stats()["x509"] == 1
