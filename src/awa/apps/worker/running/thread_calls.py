"""The calls that async handlers run in threads, such as with `asyncio.to_thread`.

Cancelling such a call only ends the wait for it. The call is then *abandoned*: its thread goes on,
perhaps forever. A call that a handler has started without awaiting it isn't abandoned.
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import Executor
from threading import get_ident
from time import monotonic
from typing import Any, Final

from awa.apps.worker.attempts.attempt import Attempt

# A call that has gone on by itself for this long counts as hung. A younger one may only be slow.
HUNG_AFTER_S: Final = 60.0

# The running calls of this process, by thread.
_running: Final[dict[int, ThreadCall]] = {}


class ThreadCall:
    """A call of an attempt. `pool` is its executor, if that has a limited number of threads."""

    __slots__ = (
        "abandoned_s",
        "attempt",
        "began_s",
        "blocks_pool",
        "function",
        "is_reported",
        "pool",
        "thread_id",
    )

    def __init__(
        self, attempt: Attempt, function: Callable[[], Any], pool: Executor | None = None
    ) -> None:
        self.attempt = attempt
        self.function = function
        self.pool = pool
        self.thread_id: int | None = None  # once it has started
        self.began_s = 0.0  # monotonic clock, once it has started
        self.abandoned_s: float | None = None  # monotonic clock
        self.blocks_pool = False  # another job has waited in vain for its thread
        self.is_reported = False

    def run(self) -> Any:
        """Call the function in the current thread."""
        self.thread_id = thread_id = get_ident()
        self.began_s = monotonic()
        _running[thread_id] = self
        try:
            return self.function()
        finally:
            del _running[thread_id]
            if self.blocks_pool:  # the pool has a free thread again
                for call in _running.copy().values():
                    call.blocks_pool &= call.pool is not self.pool

    @property
    def age_s(self) -> float:
        """The time since it was abandoned, or otherwise since it began."""
        return monotonic() - (self.abandoned_s or self.began_s)

    def abandon(self) -> None:
        """Record that nobody waits for the call any more."""
        self.abandoned_s = monotonic()
        if self.pool is not None and self.thread_id is None:
            self._blame_pool()

    def abandon_if_cancelled(self, future: asyncio.Future[Any]) -> None:
        """Abandon the call if its future, which is done, was cancelled."""
        if future.cancelled():
            self.abandon()

    def _blame_pool(self) -> None:
        """Mark the calls that have kept this one from starting, if all of them are abandoned."""
        ahead = [call for call in _running.copy().values() if call.pool is self.pool]
        if all(call.abandoned_s is not None for call in ahead):
            for call in ahead:
                call.blocks_pool |= call.attempt is not self.attempt


def attempts_with_calls() -> set[Attempt]:
    """Return the attempts that have a running call. Any thread may call it."""
    return {call.attempt for call in _running.copy().values()}


def has_young_calls() -> bool:
    """Return whether a call is running that doesn't count as hung yet, abandoned or not."""
    return any(call.age_s < HUNG_AFTER_S for call in _running.copy().values())


def abandoned_calls(min_s: float) -> list[ThreadCall]:
    """Return the calls that were abandoned at least this long ago. Any thread may call it."""
    latest_s = monotonic() - min_s
    return [
        call
        for call in _running.copy().values()
        if call.abandoned_s is not None and call.abandoned_s <= latest_s
    ]
