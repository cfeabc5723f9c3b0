"""Stop attempts because of deadlines, timeouts, and decisions of the database."""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Iterable
from contextvars import Context
from time import monotonic
from typing import Any

import orjson

from awa.apps.worker.attempts.attempt import Attempt, StopReason


def drop(attempts: Iterable[Attempt], why: StopReason, grace_s: float) -> int:
    """Stop and forget attempts that the database has ended or given to others. Returns how many."""
    return sum(attempt.drop(why, grace_s) for attempt in attempts)


def read_control(message: str) -> dict[str, Any]:
    """Return a control message as a dict, which is empty if it can't be parsed."""
    try:
        read = orjson.loads(message)
    except orjson.JSONDecodeError:
        return {}
    return read if isinstance(read, dict) else {}


def start_timer(limit: asyncio.Timeout, seconds: float | None) -> None:
    """Set the delay of an `asyncio.timeout(None)` that has already been entered.

    asyncio keeps cancelled timers for a while. With the current context, each timer would keep its
    job in memory.
    """
    if seconds is not None:
        Context().run(limit.reschedule, asyncio.get_running_loop().time() + seconds)


class Deadlines:
    """Calls `on_deadline(attempt)` for each attempt that is still running at its deadline.

    One timer per queue is enough, because deadlines follow the order of the claims.
    """

    def __init__(self, on_deadline: Callable[[Attempt], None]) -> None:
        self._on_deadline = on_deadline
        self._due_s: OrderedDict[Attempt, float] = OrderedDict()
        self._timer: asyncio.TimerHandle | None = None

    def __len__(self) -> int:
        """Return the number of stored attempts."""
        return len(self._due_s)

    def add(self, attempts: list[Attempt], seconds: float) -> None:
        """Add attempts that were just claimed and have this many seconds."""
        self._due_s.update((attempt, attempt.claimed_s + seconds) for attempt in attempts)
        if self._timer is None:
            self._wait()

    def forget(self, attempt: Attempt) -> None:
        """Forget an attempt that has ended, so that its arguments don't stay in memory."""
        self._due_s.pop(attempt, None)

    def _wait(self) -> None:
        self._timer = None
        if self._due_s:
            delay_s = max(next(iter(self._due_s.values())) - monotonic(), 0.0)
            self._timer = asyncio.get_running_loop().call_later(delay_s, self._ring)

    def _ring(self) -> None:
        now_s = monotonic()
        while self._due_s and next(iter(self._due_s.values())) <= now_s:
            attempt, _ = self._due_s.popitem(last=False)
            if not attempt.ended:
                self._on_deadline(attempt)
        self._wait()
