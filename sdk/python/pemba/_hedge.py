"""Hedged requests. client/DESIGN.md explains the rules."""

import itertools
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any

from ._errors import PembaError
from ._io import IO, POLL_INTERVAL, Attempt, Node, Response
from ._process import current_process


@dataclass
class Outcome:
    """The result of an attempt: an error or a value."""

    attempt: Attempt
    error: PembaError | None = None
    # The decoded response, or the lines of a stream that have been read so far.
    value: Any = None
    # The response of a stream, which stays open for the remaining messages.
    response: Response | None = None

    @property
    def is_decisive(self) -> bool:
        """Whether the attempt succeeded, or a node rejected the request permanently. A proxy's error page counts as neither."""
        return self.error is None or (self.error.reason is not None and not self.error.is_temporary)


class Hedge:
    """Tries the other nodes, one at a time, while a slow first attempt stays open. It runs in its own task or thread.

    It reuses the headers of the first attempt, so the application's key function never runs outside the caller's thread.
    """

    def __init__(self, io: IO, first: Attempt, others: Sequence[Node], perform: Callable[[Attempt], Awaitable[Outcome]], backoff: Callable[[], float]) -> None:
        self._io, self._first, self._others, self._perform, self._backoff = io, first, others, perform, backoff
        self._deadline = first.deadline
        # The most recent error that has a reason.
        self.last_rejection: PembaError | None = None
        # The process's lock guards changes of the next three fields. Once there is a winner, every other attempt has been interrupted.
        self._attempts = [first]
        self._winner: Outcome | None = None
        self._has_first_ended = False
        self._join = io.spawn(self._run())

    async def finish(self, first: Outcome) -> Outcome:
        """Takes the outcome of the first attempt, waits for the hedged attempt to end, and returns the winning outcome."""
        self._settle(first)
        await self._join()
        return self._winner or first

    def abandon(self) -> None:
        """Ends all attempts without waiting, because the caller was canceled or interrupted."""
        with current_process().lock:
            self._has_first_ended = True
            winner, self._winner = self._winner, Outcome(self._first)
            for attempt in self._attempts:
                attempt.interrupt()
        if winner and winner.response:
            winner.response.close()

    def _settle(self, outcome: Outcome) -> None:
        with current_process().lock:
            self._attempts.remove(outcome.attempt)
            self._has_first_ended |= outcome.attempt is self._first
            if self._winner is None and outcome.is_decisive:
                self._winner = outcome
                for loser in self._attempts:
                    loser.interrupt()
                return
        if outcome.response:
            outcome.response.close()

    def _is_needed(self) -> bool:
        # Stop hedging once the first attempt has ended. The call's normal retries then take over, because they also try the first node.
        return self._winner is None and not self._has_first_ended and time.monotonic() < self._deadline

    async def _run(self) -> None:
        for node in itertools.cycle(self._others):
            attempt = Attempt(node, self._first.path, self._first.headers, self._first.body, self._deadline, self._first.is_stream, slow_at=0.0)
            with current_process().lock:
                if not self._is_needed():
                    return
                self._attempts.append(attempt)

            outcome = await self._perform(attempt)
            self._settle(outcome)

            delay = self._backoff() if node is self._others[-1] else 0.0
            if (error := outcome.error) and error.reason:
                self.last_rejection = error
                if error.reason == "RATE_LIMIT_EXCEEDED":
                    delay += error.retry_delay or 0.0

            end = time.monotonic() + delay
            while self._is_needed() and time.monotonic() < end:
                await self._io.sleep(POLL_INTERVAL)
