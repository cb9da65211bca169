"""The I/O layer of Client, built on urllib3. Its coroutines block, and never suspend.

urllib3's timeouts apply to each system call, so a slow response could take forever. The classes here enforce the attempt's deadline
instead.
"""

import collections
import contextlib
import contextvars
import dataclasses
import http.client
import io
import queue
import ssl
import threading
import time
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any
from urllib.parse import urlsplit

import urllib3

from ._io import IO, KEEPALIVE, POLL_INTERVAL, Attempt, Node, Response, closed_error, current_attempt
from ._process import current_process, is_exiting

# The maximum number of idle connections to one node. Active connections are not limited, because each watch holds one indefinitely.
_MAX_IDLE = 100

# The size of a TLS record, in bytes. In a larger write, the timeout would restart for each record.
_MAX_WRITE = 16 << 10

_MAX_READ = 64 << 10

# How often to check whether a finished thread has exited, in seconds.
_EXIT_POLL_INTERVAL = 0.0001


class BlockingIO(IO):
    failures = (urllib3.exceptions.HTTPError, http.client.HTTPException, OSError)

    def __init__(self, tls: ssl.SSLContext | None, edge_tls: ssl.SSLContext | None) -> None:
        super().__init__(tls, edge_tls)
        self._pools = _Pools()

    async def post(self, attempt: Attempt) -> Response:
        pools, node = self._own_pools(), attempt.node
        pool = pools.by_node.get(node) or pools.by_node.setdefault(node, self._new_pool(node))
        # A proxy gets the whole URL, unless it only provides a tunnel for TLS.
        prefix = node.url if node.proxy and node.url.startswith("http:") else urlsplit(node.url).path

        previous = current_attempt.set(attempt)
        try:
            response = pool.urlopen(
                "POST", prefix + attempt.path, body=attempt.body, headers=attempt.headers, timeout=attempt.time_left(),
                retries=False, redirect=False, assert_same_host=False, preload_content=False,
            )
        except self.failures:
            attempt.time_left()  # urllib3 reports timeouts as several different errors. Raise TimeoutError if the deadline has passed.
            raise
        finally:
            current_attempt.reset(previous)
        return _Response(response, pools)

    async def await_key(self, key: Awaitable[str], seconds: float) -> str:
        if isinstance(key, Coroutine):
            key.close()
        raise TypeError("the key function of a Client must not be asynchronous")

    def spawn(self, work: Coroutine[Any, Any, None]) -> Callable[[], Awaitable[None]]:
        def run() -> None:
            with contextlib.suppress(StopIteration):
                work.send(None)

        async def join() -> None:
            if thread.is_alive():
                thread.join()

            # Limit the wait, because the thread may have exited long ago, and another thread may now have its ID.
            deadline = time.monotonic() + 1.0
            while is_exiting(thread) and time.monotonic() < deadline:
                time.sleep(_EXIT_POLL_INTERVAL)

        thread = threading.Thread(target=contextvars.copy_context().run, args=[run], name="pemba-hedge", daemon=True)
        try:
            thread.start()
        except RuntimeError:  # Python cannot start threads during shutdown. The first attempt then continues without a hedge.
            work.close()
        return join

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    async def close(self) -> None:
        pools, self._pools = self._own_pools(), _Pools()
        pools.is_closed = True
        for pool in list(pools.by_node.values()):
            pool.close()

    def _own_pools(self) -> "_Pools":
        if self._pools.process is not current_process():
            self._pools = _Pools()
        return self._pools

    def _new_pool(self, node: Node) -> Any:
        # Without these options, urllib3 leaves Nagle's algorithm on for a proxy.
        options: dict[str, Any] = {"socket_options": _HTTPConnection.default_socket_options}
        if node.url.startswith("https:"):
            options["ssl_context"] = _TLS(self.tls_context(node), node)
            # By default, Debian's build of urllib3 adds the system's CAs to the context, even if the application trusts only its own CA.
            options["ca_certs"] = None

        manager: Any = urllib3.ProxyManager(node.proxy.url, proxy_headers=node.proxy.headers, **options) if node.proxy else urllib3.PoolManager(**options)
        manager.pool_classes_by_scheme = {"http": _HTTPPool, "https": _HTTPSPool}
        return manager.connection_from_url(node.url)


class _TLS:
    """Wraps a TLS context so that it also verifies a node's IP address. Before version 2, urllib3 passes only host names to the context."""

    def __init__(self, context: ssl.SSLContext, node: Node) -> None:
        self._context, self._host = context, urlsplit(node.url).hostname

    def __getattr__(self, name: str) -> Any:
        return getattr(self._context, name)

    def wrap_socket(self, socket: Any, server_hostname: str | None = None) -> ssl.SSLSocket:
        return self._context.wrap_socket(socket, server_hostname=server_hostname or self._host)

    def wrap_bio(self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, server_hostname: str | None = None) -> ssl.SSLObject:
        """Takes the place of wrap_socket if the connection to the proxy also uses TLS."""
        return self._context.wrap_bio(incoming, outgoing, server_hostname=server_hostname or self._host)


class _Pools:
    """The connections of one client in one process."""

    def __init__(self) -> None:
        self.process = current_process()
        self.by_node: dict[Node, Any] = {}
        self.is_closed = False


class _Response(Response):
    def __init__(self, response: Any, pools: _Pools) -> None:
        self.status, self.retry_after = response.status, response.headers.get("retry-after", "")
        self._response, self._pools = response, pools
        # Before version 2.2, urllib3 cannot return the bytes that have arrived without waiting for more.
        self._body: http.client.HTTPResponse = response._original_response
        self._has_ended = False

    async def read(self) -> bytes:
        if self._pools.process is not current_process():
            raise ConnectionAbortedError("the connection belongs to the parent process")
        if self._pools.is_closed:
            raise closed_error()
        chunk = self._body.read1(_MAX_READ)
        if not chunk and self._body.length:
            raise http.client.IncompleteRead(b"", self._body.length)
        self._has_ended = not chunk
        return chunk

    async def read_all(self) -> bytes:
        body = self._body.read()
        self._has_ended = True
        return body

    def close(self) -> None:
        self._body.close()
        if not self._has_ended:
            self._response.close()
        self._response.release_conn()


def _next_wait(attempt: Attempt) -> float:
    """Returns how many seconds the next system call may block, or raises TimeoutError. It starts the hedge if that is due."""
    seconds, until_slow = attempt.time_left(), attempt.slow_at - time.monotonic()
    if until_slow > 0:
        return min(seconds, until_slow)
    attempt.notice_slowness()
    return min(seconds, POLL_INTERVAL)


def _transfer(attempt: Attempt, socket: Any, operation: Callable[[Any], int], data: Any) -> int:
    """Calls a socket's send or recv_into until it succeeds, or until the attempt times out or is interrupted."""
    while True:
        socket.settimeout(_next_wait(attempt))
        try:
            return operation(data)
        except TimeoutError as error:
            if error.errno is not None:  # An errno means that the kernel timed out the connection itself.
                raise


class _Reader(io.RawIOBase):
    """Reads a socket until the deadline of an attempt."""

    def __init__(self, socket: Any, attempt: Attempt) -> None:
        self._socket, self._attempt = socket, attempt
        # This keeps the socket open if http.client closes the connection before the body has been read.
        self._file = socket.makefile("rb", 0)

    def makefile(self, _mode: str) -> io.BufferedReader:
        """Implements the only socket method that http.client.HTTPResponse needs."""
        return io.BufferedReader(self)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> Any:
        return _transfer(self._attempt, self._socket, self._socket.recv_into, buffer)

    def close(self) -> None:
        self._file.close()
        super().close()


class _HTTPConnection(urllib3.connection.HTTPConnection):
    def connect(self) -> None:
        """Connects in another thread, because a DNS lookup cannot be interrupted."""
        process, attempt, connect = current_process(), current_attempt.get(), super().connect
        errors: list[Exception] = []
        is_abandoned = False

        def run() -> None:
            # Use a copy of the attempt, so that talking to a proxy does not count as sending the request.
            current_attempt.set(dataclasses.replace(attempt, on_slow=None))
            try:
                connect()
                process.sockets[self] = self.sock
            except Exception as error:
                errors.append(error)
            if is_abandoned:
                self.close()

        thread = threading.Thread(target=run, name="pemba-connect", daemon=True)
        try:
            thread.start()
        except RuntimeError:  # Python cannot start threads during shutdown.
            contextvars.copy_context().run(run)

        try:
            while thread.is_alive():
                thread.join(_next_wait(attempt))
            while is_exiting(thread):
                time.sleep(min(_next_wait(attempt), _EXIT_POLL_INTERVAL))
        except BaseException:
            is_abandoned = True
            raise

        if errors:
            raise errors.pop()
        # With gevent, this greenlet keeps running in a forked child.
        if process is not current_process():
            raise ConnectionAbortedError("the connection belongs to the parent process")

    def send(self, data: Any) -> None:
        if self.sock is None:
            self.connect()
        attempt = current_attempt.get()
        socket: Any = self.sock
        attempt.time_left()
        attempt.is_sent = True
        sent = 0
        while sent < len(data):
            sent += _transfer(attempt, socket, socket.send, data[sent : sent + _MAX_WRITE])

    def response_class(self, socket: Any, *args: Any, **kwargs: Any) -> http.client.HTTPResponse:
        reader: Any = _Reader(socket, current_attempt.get())
        return http.client.HTTPResponse(reader, *args, **kwargs)


class _HTTPSConnection(_HTTPConnection, urllib3.connection.HTTPSConnection):
    pass


class _IdleConnections:
    """A replacement for the queue of a urllib3 pool. It has no lock, because a forked child could inherit the lock while it is held, and hang on exit."""

    def __init__(self, _size: int) -> None:
        # The idle connections with the time of their last use, newest last.
        self._connections: collections.deque[tuple[Any, float]] = collections.deque()

    def put(self, connection: Any, block: bool = False) -> None:
        if connection is None:
            return
        if len(self._connections) < _MAX_IDLE:
            self._connections.append((connection, time.monotonic()))
        else:
            connection.close()

    def get(self, block: bool = False, timeout: float | None = None) -> Any:
        while True:
            try:
                connection, last_use = self._connections.pop()
            except IndexError:
                raise queue.Empty from None
            if time.monotonic() - last_use < KEEPALIVE:
                return connection
            connection.close()


class _HTTPPool(urllib3.HTTPConnectionPool):
    ConnectionCls, QueueCls = _HTTPConnection, _IdleConnections


class _HTTPSPool(urllib3.HTTPSConnectionPool):
    ConnectionCls, QueueCls = _HTTPSConnection, _IdleConnections
