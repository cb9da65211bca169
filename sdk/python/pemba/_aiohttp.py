"""The I/O layer of AsyncClient, built on aiohttp."""

import asyncio
import collections
import time
import weakref
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine
from typing import Any

import aiohttp

from ._io import IO, KEEPALIVE, Attempt, Node, Response, closed_error, current_attempt
from ._process import current_process
from ._uvloop import connect_safely

# Disables aiohttp's timeouts. Each attempt has its own deadline instead.
_NO_TIMEOUT = aiohttp.ClientTimeout()

# The maximum number of requests that can wait for response headers from one node. It keeps a burst of calls from exhausting the process's
# file descriptors. Additional calls wait, within their timeouts. aiohttp's own limit is unsuitable because it also counts open watches.
_MAX_REQUESTS = 256


class AsyncIO(IO):
    failures = (aiohttp.ClientError, aiohttp.http.HttpProcessingError, OSError)

    async def post(self, attempt: Attempt) -> Response:
        pools = _pools_of_loop()
        pool = pools.get(self)
        if pool is None or not pool.connector.is_usable():
            pool = pools[self] = _Pool()
            await anext(pool.lifetime)

        connector, url, proxy, headers = pool.connector, attempt.node.url, attempt.node.proxy, attempt.headers
        options: dict[str, Any] = {"proxy": proxy.url} if proxy else {}
        if url.startswith("https:"):
            options |= {"ssl": self.tls_context(attempt.node), "proxy_headers": proxy.headers if proxy else None}
        elif proxy:
            headers = headers | proxy.headers

        # Create a session per request, which is cheap. A long-lived session would log an error whenever the program drops an event loop.
        session = aiohttp.ClientSession(connector=connector, connector_owner=False, cookie_jar=pool.no_cookies, timeout=_NO_TIMEOUT)
        previous = current_attempt.set(attempt)
        try:
            async with _Deadline(attempt), pool.slots[attempt.node]:
                connector.require_own_process()
                if connector.closed:
                    raise closed_error()
                response = await session.post(url + attempt.path, headers=headers, data=attempt.body, allow_redirects=False, **options)
        finally:
            session.detach()
            # If the garbage collector closes an abandoned coroutine, this runs in a different context, where the variable cannot be reset.
            if current_attempt.get(None) is attempt:
                current_attempt.reset(previous)
        return _Response(response, attempt, connector)

    async def await_key(self, key: Awaitable[str], seconds: float) -> str:
        async with asyncio.timeout(seconds):
            return await key

    def spawn(self, work: Coroutine[Any, Any, None]) -> Callable[[], Awaitable[None]]:
        task = asyncio.create_task(work)
        return lambda: task

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def close(self) -> None:
        if pool := _pools_of_loop().pop(self, None):
            await pool.lifetime.aclose()


class _Deadline:
    """Limits a wait, like asyncio.timeout. It uses a single timer for both slow_at and the deadline, so hedging adds no cost to a fast call."""

    def __init__(self, attempt: Attempt) -> None:
        self._attempt = attempt
        self._scope = asyncio.timeout(None)

    def __aenter__(self) -> Awaitable[object]:
        self._arm()
        self._attempt.wake = self._wake
        return self._scope.__aenter__()

    def __aexit__(self, *error: Any) -> Awaitable[Any]:
        self._attempt.wake = None
        self._timer.cancel()
        return self._scope.__aexit__(*error)

    def _arm(self) -> None:
        attempt = self._attempt
        seconds = attempt.time_left()
        if attempt.on_slow:
            seconds = attempt.slow_at - time.monotonic()
        self._timer = asyncio.get_running_loop().call_later(seconds, self._wake)

    def _wake(self) -> None:
        self._timer.cancel()
        self._attempt.notice_slowness()
        try:
            self._arm()
        except TimeoutError:
            self._attempt.wake = None
            self._scope.reschedule(0)


def _pools_of_loop() -> "weakref.WeakKeyDictionary[AsyncIO, _Pool]":
    """Returns the running event loop's connection pools, one per client.

    The loop owns the pools, because each pool references the loop. If the client owned them, it would keep unclosed loops alive.
    """
    attributes = vars(asyncio.get_running_loop())
    if "_pemba_pools" not in attributes:
        attributes["_pemba_pools"] = weakref.WeakKeyDictionary()
    pools: weakref.WeakKeyDictionary[AsyncIO, _Pool] = attributes["_pemba_pools"]
    return pools


class _Pool:
    """The connections of one client in one event loop."""

    def __init__(self) -> None:
        self.connector = _Connector()
        self.no_cookies = aiohttp.DummyCookieJar()
        self.slots: dict[Node, asyncio.Semaphore] = collections.defaultdict(lambda: asyncio.Semaphore(_MAX_REQUESTS))
        # Event loops have no shutdown hook, so an asynchronous generator serves as one. The loop closes the generator at shutdown, or when
        # the generator is garbage collected.
        self.lifetime = self.connector.close_at_end()


class _Connector(aiohttp.TCPConnector):
    def __init__(self) -> None:
        super().__init__(limit=0, keepalive_timeout=KEEPALIVE)
        self.process = current_process()
        self._opened: weakref.WeakSet[Any] = weakref.WeakSet()
        # The responses whose bodies are being awaited. They are tracked because aiohttp does not wake the waiting calls when it closes a
        # connector.
        self.awaited: set[aiohttp.ClientResponse] = set()

    def is_usable(self) -> bool:
        return self.process is current_process() and not self.closed

    async def connect(self, *args: Any, **kwargs: Any) -> aiohttp.connector.Connection:
        connection = await super().connect(*args, **kwargs)
        if connection.protocol not in self._opened and connection.transport and (socket := connection.transport.get_extra_info("socket")):
            self._opened.add(connection.protocol)
            self.process.sockets[connection.protocol] = socket
        self.require_own_process()
        current_attempt.get().is_sent = True
        return connection

    async def _wrap_create_connection(self, *args: Any, **kwargs: Any) -> Any:
        """Opens one connection. This overrides a private method because aiohttp has no public hook."""
        connect = super()._wrap_create_connection
        return await connect_safely(lambda factory: connect(factory, *args[1:], **kwargs), protocol_factory=args[0])

    def require_own_process(self) -> None:
        if self.process is not current_process():
            raise ConnectionAbortedError("the connection belongs to the parent process")

    async def close_at_end(self) -> AsyncGenerator[None, None]:
        try:
            yield
        finally:
            if self.is_usable():
                # Abort the connections, because a graceful TLS shutdown would wait for the node, which may hang.
                for protocol in list(self._opened):
                    if protocol.transport:
                        protocol.transport.abort()
                for response in self.awaited:
                    response.close()
                await self.close()

    def __del__(self, _warnings: Any = None) -> None:
        """Does nothing. A connector is only left open if its loop will not run again, and then the sockets close themselves."""


class _Response(Response):
    def __init__(self, response: aiohttp.ClientResponse, attempt: Attempt, connector: _Connector) -> None:
        self.status, self.retry_after = response.status, response.headers.get("retry-after", "")
        self._response, self._attempt, self._connector = response, attempt, connector

    async def read(self) -> bytes:
        content = self._response.content
        if content.is_eof():
            return content.read_nowait()

        self._connector.require_own_process()
        if self._connector.closed:
            raise closed_error()

        self._connector.awaited.add(self._response)
        try:
            async with _Deadline(self._attempt):
                return await content.readany()
        except AsyncIO.failures:
            if self._connector.closed:
                raise closed_error() from None
            raise
        finally:
            self._connector.awaited.discard(self._response)

    def close(self) -> None:
        # If the whole body was read, aiohttp has already returned the connection to the pool.
        self._response.close()
