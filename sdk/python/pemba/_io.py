"""Everything that waits. AsyncClient waits with aiohttp, and Client blocks with urllib3."""

import ssl
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

from ._errors import PembaError
from ._proxy import Proxy

# How long an unused connection stays open, in seconds. A firewall may forget an older one without telling either end.
KEEPALIVE = 5.0


@dataclass(frozen=True)
class Node:
    url: str
    proxy: Proxy | None


@dataclass
class Attempt:
    """One HTTP request."""

    node: Node
    path: str
    headers: dict[str, str]
    body: bytes
    # Everything ends at this time of time.monotonic, from the lookup of the name to the last byte. A stream moves it after each message.
    deadline: float
    # IO sets this before it sends the first byte.
    is_sent: bool = False
    # The transport sets these when the response has the status 200, and when a stream has delivered a message.
    is_accepted: bool = False
    has_delivered: bool = False

    def time_left(self) -> float:
        """Returns a positive number of seconds, or raises TimeoutError."""
        seconds = self.deadline - time.monotonic()
        if seconds <= 0:
            raise TimeoutError
        return seconds


# Carries the attempt through an HTTP library to the code that opens and uses its connection.
current_attempt: ContextVar[Attempt] = ContextVar("pemba.attempt")


class Response(ABC):
    status: int
    # The header Retry-After, or "".
    retry_after: str

    @abstractmethod
    async def read(self) -> bytes:
        """Returns the next bytes as soon as there are some, and none at the end."""

    async def read_all(self) -> bytes:
        chunks = []
        while chunk := await self.read():
            chunks.append(chunk)
        return b"".join(chunks)

    @abstractmethod
    def close(self) -> None:
        """Keeps the connection for another request if the body has ended, and closes it otherwise."""


class IO(ABC):
    """The methods of an IO and of its responses raise TimeoutError at the deadline, and one of "failures" if a connection fails."""

    failures: tuple[type[Exception], ...]

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        self._tls = tls
        self._default_tls: ssl.SSLContext | None = None

    def __reduce__(self) -> tuple[Any, ...]:
        """A copy has no connections."""
        return type(self), (self._tls,)

    def tls_context(self) -> ssl.SSLContext:
        # Reading the system's authorities takes long, so only the first connection with TLS does it.
        context = self._tls or self._default_tls
        if context is None:
            context = self._default_tls = ssl.create_default_context()
        return context

    @abstractmethod
    async def post(self, attempt: Attempt) -> Response:
        """Sends a request, and waits for the headers of its response. It follows no redirect, and repeats nothing."""

    @abstractmethod
    async def await_key(self, key: Awaitable[str], seconds: float) -> str:
        """Waits for the result of an asynchronous key function."""

    @abstractmethod
    async def sleep(self, seconds: float) -> None: ...

    @abstractmethod
    async def close(self) -> None:
        """Closes the connections. A later request opens new ones."""


def closed_error() -> PembaError:
    return PembaError("the client was closed during the call", "canceled")
