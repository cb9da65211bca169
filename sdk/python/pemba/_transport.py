"""HTTP requests to the nodes of a cluster, with failover."""

import asyncio
import ipaddress
import json
import math
import random
import re
import ssl
import time
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from typing import Any, Literal

import httpx

from ._codec import Message
from ._errors import PembaError, failure_error, may_have_applied, response_error

# These bound the pause between two rounds of attempts, in seconds.
_MIN_BACKOFF, _MAX_BACKOFF = 0.02, 1.0

# These errors occur before a request is sent.
_NOT_SENT = (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout)

# These errors end an attempt. A ValueError or a KeyError means that the response is not a node's JSON.
_FAILURES = (PembaError, httpx.RequestError, OSError, ValueError, KeyError)


@dataclass
class Call:
    """The settings and the state of one request or stream."""

    # A method of pemba.v1, such as "PermissionService/Check".
    method: str
    tenant: str
    # Limits a request with all its attempts, or the time that a stream waits for a message, in seconds.
    timeout: float
    headers: dict[str, str] = field(default_factory=dict)
    # "once" makes no further attempt after one that may have taken effect. "forever" ignores the timeout and waits for the rate limit.
    repeat: Literal["until_timeout", "once", "forever"] = "until_timeout"
    # The transport sets this once an attempt may have taken effect.
    may_have_applied: bool = False


def http_settings(tls: ssl.SSLContext | None) -> dict[str, Any]:
    # A proxy from the environment would get the key in plaintext. Watches keep their connections, so their number has no limit.
    return {"verify": tls or ssl.create_default_context(), "trust_env": False, "limits": httpx.Limits(max_connections=None, max_keepalive_connections=100)}


class IO:
    """Everything that waits. Client replaces it with a subclass that blocks."""

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        self._http = httpx.AsyncClient(**http_settings(tls))

    async def post(self, url: str, headers: dict[str, str], body: bytes, timeout: float) -> AsyncGenerator[tuple[int, bytes], None]:
        """Yields the HTTP status with each part of the body, at least once."""
        async with self._http.stream("POST", url, headers=headers, content=body, timeout=timeout) as response:
            yield response.status_code, b""
            async for chunk in response.aiter_bytes():
                yield response.status_code, chunk

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def close(self) -> None:
        await self._http.aclose()


class Transport:
    def __init__(self, io: type[IO], urls: Sequence[str], key: str | None, tls: ssl.SSLContext | None, insecure: bool) -> None:
        if isinstance(urls, str) or not urls:
            raise ValueError('urls must be a list such as ["http://127.0.0.1:50051"]')
        # The error of httpx would quote the key.
        if key and not re.fullmatch(r"[ -~]*[!-~]", key):
            raise ValueError("the key has a line break or another invalid character")
        self.urls = [_validate_url(url, has_secret=bool(key) and insecure is not True, has_tls=tls is not None) for url in urls]
        # The index of the node that calls try first. It changes when that node fails.
        self.preferred = random.randrange(len(urls))
        self.io = io(tls)
        self._key = key

    async def unary(self, call: Call, request: Message) -> Any:
        """Returns the response of the first node that answers."""
        body = json.dumps(request).encode()
        rounds = _Rounds(self, call)
        while True:
            try:
                return json.loads(b"".join([chunk async for chunk in self._post(rounds, body, "application/json")]))
            except _FAILURES as error:
                await rounds.retry(error)

    async def stream(self, call: Call, next_request: Callable[[], Message | None]) -> AsyncGenerator[Any, None]:
        """Yields the messages of a stream, and opens it again after a failure.

        Before each attempt, next_request returns the request that continues after the last message, or None if everything has been received.
        """
        rounds = _Rounds(self, call)
        while request := next_request():
            body = json.dumps(request).encode()
            try:
                rest = b""
                async with aclosing(self._post(rounds, body, "application/x-ndjson")) as chunks:
                    async for chunk in chunks:
                        *lines, rest = (rest + chunk).split(b"\n")
                        for line in map(json.loads, lines):
                            if "result" not in line:
                                raise failure_error(rounds.url, line["error"])
                            yield line["result"]
                            rounds.restart()
                if not rest and call.repeat != "forever":
                    return
                raise PembaError("the node has ended the stream", "unavailable", url=rounds.url)
            except _FAILURES as error:
                await rounds.retry(error)

    async def _post(self, rounds: "_Rounds", body: bytes, accept: str) -> AsyncGenerator[bytes, None]:
        """Makes one attempt, and yields the body of a successful response."""
        call = rounds.call
        headers = {**call.headers, "content-type": "application/json", "accept": accept}
        if self._key:
            headers["authorization"] = f"Bearer {self._key}"
        # Proxies route by this header. The node explains a name that does not fit into it.
        if re.fullmatch(r"[!-~]{1,256}", call.tenant):
            headers["pemba-tenant"] = call.tenant
        async with aclosing(self.io.post(f"{rounds.url}/pemba.v1.{call.method}", headers, body, rounds.attempt_timeout)) as parts:
            async for status, chunk in parts:
                if status != 200:
                    raise response_error(rounds.url, status, chunk + b"".join([more async for _, more in parts]))
                call.may_have_applied = True
                yield chunk


def _validate_url(text: str, *, has_secret: bool, has_tls: bool) -> str:
    url = httpx.URL(text)
    if url.scheme not in ("http", "https") or not url.host or url.userinfo or url.query or url.fragment:
        raise ValueError("each URL must look like https://pemba.example.com:50051")
    if url.scheme == "http" and has_tls:
        raise ValueError(f"tls is set, but the URL of {url.host} does not begin with https")
    if url.scheme == "http" and has_secret and not _is_loopback(url.host):
        raise ValueError(f"refusing to send the key without TLS to {url.host}; use https, or set insecure to allow it")
    return str(url).rstrip("/")


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


class _Rounds:
    """Chooses the nodes for the attempts of a call. Each round tries every node once, and the pauses between rounds grow."""

    def __init__(self, transport: Transport, call: Call) -> None:
        self.call = call
        self._transport = transport
        self._index = transport.preferred
        self.restart()

    def restart(self) -> None:
        """Restarts the timeout, because the call has made progress."""
        self._deadline = math.inf if self.call.repeat == "forever" else time.monotonic() + self.call.timeout
        self._failures = 0
        self._backoff = _MIN_BACKOFF
        # The last error with a reason, which says more than a failed connection does.
        self._refusal: PembaError | None = None

    @property
    def url(self) -> str:
        return self._transport.urls[self._index]

    @property
    def attempt_timeout(self) -> float:
        """A node may hang, so an attempt leaves half of the remaining time to the other nodes."""
        if self.call.repeat != "until_timeout":
            return self.call.timeout
        remaining = max(self._deadline - time.monotonic(), 0.001)
        return remaining / 2 if len(self._transport.urls) > 1 else remaining

    async def retry(self, cause: Exception) -> None:
        """Waits until the next attempt may begin. It raises a PembaError if there must be none."""
        transport, call = self._transport, self.call
        error = self._explain(cause)
        if may_have_applied(error) and not isinstance(cause, _NOT_SENT):
            call.may_have_applied = True
        if not error.is_temporary and not (call.repeat == "forever" and error.reason == "RATE_LIMIT"):
            raise error
        failed = self._index
        self._index = (failed + 1) % len(transport.urls)
        if transport.preferred == failed:
            transport.preferred = self._index
        if call.repeat == "once" and call.may_have_applied:
            raise error

        if error.reason:
            self._refusal = error
        self._failures += 1
        pause = 0.0
        if self._failures % len(transport.urls) == 0:
            pause = random.uniform(self._backoff / 2, self._backoff)
            self._backoff = min(2 * self._backoff, _MAX_BACKOFF)
        if self._deadline - time.monotonic() <= pause + _MIN_BACKOFF:
            raise self._refusal or error
        await transport.io.sleep(pause)

    def _explain(self, cause: Exception) -> PembaError:
        if isinstance(cause, PembaError):
            return cause
        if isinstance(cause, httpx.TimeoutException):
            return PembaError(f"timeout waiting for {self.url}", "deadline_exceeded", url=self.url)
        return PembaError(f"{self.url}: {cause!r}", "unavailable", url=self.url)
