"""The blocking Client, which runs AsyncClient's code with blocking I/O.

A coroutine needs an event loop only if it suspends. With BlockingIO it never suspends, so a single step runs it to completion.
"""

import functools
import inspect
import ssl
import sys
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Generator, Iterable, Sequence
from typing import Any, Concatenate, ParamSpec, TypeVar

from ._client import AsyncClient
from ._headers import Headers
from ._model import UNSET
from ._row_filter import RowFilter
from ._urllib3 import BlockingIO

P = ParamSpec("P")
T = TypeVar("T")
Row = TypeVar("Row")


class _Core(AsyncClient):
    _io = BlockingIO


def _finish(awaitable: Awaitable[T]) -> T:
    try:
        awaitable.__await__().send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise RuntimeError("a call of the blocking client has waited for an event loop")


def _next(items: AsyncGenerator[T, None]) -> T:
    # Disable the hooks. Otherwise an event loop running in this thread would track the generators and close them when it shuts down.
    hooks = sys.get_asyncgen_hooks()
    sys.set_asyncgen_hooks(None, None)
    try:
        return _finish(anext(items))
    finally:
        sys.set_asyncgen_hooks(*hooks)


def _blocking(method: Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, T]]) -> Callable[Concatenate["Client", P], T]:
    def call(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return _finish(method(self._core, *args, **kwargs))

    functools.update_wrapper(call, method)
    return call


def _iterating(method: Callable[Concatenate[AsyncClient, P], AsyncGenerator[T, None]]) -> Callable[Concatenate["Client", P], Generator[T, None, None]]:
    def call(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> Generator[T, None, None]:
        items = method(self._core, *args, **kwargs)
        try:
            while True:
                yield _next(items)
        except StopAsyncIteration:
            return
        finally:
            _finish(items.aclose())

    functools.update_wrapper(call, method)
    return call


class Client:
    """A blocking client for one pemba cluster, with the same arguments and methods as AsyncClient. Threads and forked processes may share it."""

    def __init__(
        self, urls: Sequence[str], *, key: str | Callable[[], str] | None = None, tls: ssl.SSLContext | None = None, insecure: bool = False,
        tenant: str = "default", headers: Callable[[], Headers | None] | None = None, timeout: float = UNSET, read_your_writes: bool = False,
        edge: str | None = None, edge_key: str | None = None, edge_tls: ssl.SSLContext | None = None,
    ) -> None:
        if inspect.iscoroutinefunction(key):
            raise TypeError("the key function of a Client must not be asynchronous; use AsyncClient")
        self._core = _Core(
            urls, key=key, tls=tls, insecure=insecure, tenant=tenant, headers=headers, timeout=timeout, read_your_writes=read_your_writes,
            edge=edge, edge_key=edge_key, edge_tls=edge_tls,
        )

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    close = _blocking(AsyncClient.close)
    check = _blocking(AsyncClient.check)
    decide = _blocking(AsyncClient.decide)
    batch_check = _blocking(AsyncClient.batch_check)
    explain = _blocking(AsyncClient.explain)
    list_permissions = _blocking(AsyncClient.list_permissions)
    list_permissions_page = _blocking(AsyncClient.list_permissions_page)
    review = _blocking(AsyncClient.review)
    list_objects = _iterating(AsyncClient.list_objects)
    list_objects_page = _blocking(AsyncClient.list_objects_page)
    list_subjects = _iterating(AsyncClient.list_subjects)
    list_subjects_page = _blocking(AsyncClient.list_subjects_page)
    read_tuples = _iterating(AsyncClient.read_tuples)
    row_filter = _blocking(AsyncClient.row_filter)
    write = _blocking(AsyncClient.write)
    delete_matching = _blocking(AsyncClient.delete_matching)
    delete_object = _blocking(AsyncClient.delete_object)
    watch = _iterating(AsyncClient.watch)
    call = _blocking(AsyncClient.call)
    stream = _iterating(AsyncClient.stream)

    def check_page(self, filter: RowFilter, rows: Iterable[Row], *, id: Callable[[Row], str]) -> list[Row]:
        """Rechecks the rows that a filter selected, in one batch, and returns the allowed rows. See AsyncClient.check_page."""
        return _finish(self._core.check_page(filter, rows, id=id))
