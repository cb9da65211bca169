"""Works around a bug in uvloop (MagicStack/uvloop#738).

If create_connection is canceled just after it has taken over a connected socket, both uvloop and the socket object close the descriptor. The
second close can hit an unrelated file, and a request can then be written into a file that reuses the number.

asyncio.shield alone is not enough: a shielded attempt must still be canceled at its deadline or when the loop ends, and that can fall into the
same window. So the attempt runs in a task that postpones every cancellation until the window has passed.
"""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

# The handover begins when uvloop creates the protocol. It takes two loop iterations and waits for no I/O. This leaves a margin.
_HANDOVER_ITERATIONS = 10


class _ConnectTask(asyncio.Task[Any]):
    _is_protected = False

    def protect(self, iterations: int) -> None:
        self._is_protected = iterations > 0 and not self.done()
        if self._is_protected:
            self.get_loop().call_soon(self.protect, iterations - 1)

    def cancel(self, msg: Any = None) -> bool:
        if self._is_protected and not self.done():
            self.get_loop().call_soon(self.cancel, msg)
            return True
        return super().cancel(msg)


async def connect_safely(connect: Callable[[Callable[[], Any]], Coroutine[Any, Any, Any]], protocol_factory: Callable[[], Any]) -> Any:
    """Returns the transport and the protocol of connect(protocol_factory). It may be canceled at any time."""

    def begin_handover() -> Any:
        task.protect(_HANDOVER_ITERATIONS)
        return protocol_factory()

    task = _ConnectTask(connect(begin_handover))
    try:
        # Unlike awaiting the task itself, this does not lose a cancellation if the task succeeds anyway.
        await asyncio.wait([task])
    except asyncio.CancelledError:
        task.cancel()
        task.add_done_callback(_discard)
        await asyncio.wait([task])
        raise

    transport, protocol = task.result()
    # The connection may have closed while the loop ran, which aiohttp does not expect.
    if not protocol.is_connected():
        raise ConnectionResetError("the server closed the connection")
    return transport, protocol


def _discard(task: "asyncio.Task[Any]") -> None:
    if not task.cancelled() and task.exception() is None:
        transport, _ = task.result()
        transport.abort()
