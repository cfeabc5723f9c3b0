"""Decide when a queue claims again: limits, retries and rates."""

import asyncio
import random
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from time import monotonic
from typing import Final

from awa.core.db.errors import is_lost_connection, is_read_only, is_transient
from awa.core.db.pool import Pool, connection, is_exhausted
from awa.core.db.run import Connection
from awa.core.engine.observing import metrics
from awa.core.engine.working.claim import ClaimThrottle
from awa.core.errors import AwaError
from awa.core.support.waiting import Backoff, wait

EMPTYING_TIMEOUT_S: Final = 5.0


class ClaimBarrier:
    """Blocks new claims when asked to, and waits for the running ones to end.

    `async with barrier:` surrounds a call. `async with barrier.emptied():` keeps new ones out.
    """

    __slots__ = ("_empty", "_inside", "_open")

    def __init__(self) -> None:
        self._inside = 0
        self._open = asyncio.Event()
        self._open.set()
        self._empty = asyncio.Event()
        self._empty.set()

    async def __aenter__(self) -> None:
        while not self._open.is_set():
            await self._open.wait()
        self._inside += 1
        self._empty.clear()

    async def __aexit__(self, *_: object) -> None:
        self._inside -= 1
        if self._inside == 0:
            self._empty.set()

    @asynccontextmanager
    async def emptied(self) -> AsyncIterator[bool]:
        """Keep new calls out. Yields False if the running ones didn't end in time."""
        self._open.clear()
        await wait(self._empty, EMPTYING_TIMEOUT_S)
        try:
            yield self._inside == 0
        finally:
            self._open.set()


# A queue at its limit waits until the rate limit allows more jobs, or until an attempt ends in this
# process.
# Attempts that end elsewhere aren't announced, so the loop also polls, at growing intervals.

# The limit may have been changed meanwhile.
LONGEST_S: Final = 5.0


class LimitWait:
    """Waits until a queue is below its limit again, or until `stopping` is set."""

    __slots__ = ("_poll", "_released", "_stopping")

    def __init__(self, poll_min_s: float, poll_max_s: float, stopping: asyncio.Event) -> None:
        self._poll = Backoff(poll_min_s, poll_max_s)
        self._released = asyncio.Event()
        self._stopping = stopping

    def begin_claim(self) -> None:
        """Record that a claim begins. Attempts that end from now on end the next wait."""
        self._released.clear()

    def release(self) -> None:
        """End the wait, because attempts of the queue have ended."""
        self._released.set()

    async def wait(self, throttle: ClaimThrottle, *, served: bool) -> None:
        """Wait until another claim is worthwhile."""
        if throttle.again_s is not None:
            await self.rest(throttle.again_s * random.uniform(1.0, 1.1))
            return
        if served:
            self._poll.reset()
        if await wait(self._released, self._poll.advance() * random.uniform(0.7, 1.0)):
            self._poll.reset()

    async def rest(self, seconds: float) -> None:
        """Wait this long, or until `stopping`."""
        await wait(self._stopping, min(seconds, LONGEST_S))


# The time between claim and start varies a little.
MARGIN_S: Final = 0.01


class Rate:
    """Limits how many jobs this worker starts within a period. 0.5 per second means one in two
    seconds.
    """

    __slots__ = ("_begun", "_jobs", "_used", "_window_s")

    def __init__(self, per_s: float) -> None:
        self._jobs = max(1, int(per_s))
        self._window_s = self._jobs / per_s + MARGIN_S
        self._begun: deque[tuple[float, int]] = deque()
        self._used = 0

    def room(self) -> int:
        """Return how many jobs may start now."""
        over_s = monotonic() - self._window_s
        while self._begun and self._begun[0][0] <= over_s:
            self._used -= self._begun.popleft()[1]
        return self._jobs - self._used

    def took(self, jobs: int) -> None:
        """Count jobs that start now."""
        if jobs:
            self._begun.append((monotonic(), jobs))
            self._used += jobs

    def wait_s(self) -> float:
        """Return the seconds until another job may start."""
        if not self._begun:
            return 0.0
        return max(0.0, self._begun[0][0] + self._window_s - monotonic())


# Retries of database calls wait longer each time, with jitter.

FIRST_S: Final = 0.05


class Retry:
    """The backoff between the retries of one call."""

    __slots__ = ("_backoff", "_call")

    def __init__(self, call: str) -> None:
        self._call = call
        self._backoff = Backoff(FIRST_S, LONGEST_S)

    async def after(self, problem: BaseException, stop: asyncio.Event | None = None) -> None:
        """Report the error and wait. Setting `stop` ends the wait."""
        wait_s = self._backoff.advance() * random.uniform(0.5, 1.0)
        metrics.trouble(self._call, problem, wait_s)
        await wait(stop or asyncio.Event(), wait_s)

    @property
    def keeps_failing(self) -> bool:
        """Return whether the call has failed so often that the wait is at its longest."""
        return self._backoff.next_s >= LONGEST_S

    def succeeded(self) -> None:
        """Start with the shortest wait again."""
        if self._backoff.reset():
            metrics.recovered()


# How long a handler's call to its worker is repeated before the error costs an attempt.
PATIENCE_MAX_S: Final = 60.0


async def patiently[T](pool: Pool, call: Callable[[Connection], Awaitable[T]]) -> T:
    """Run an idempotent call of a handler on a connection of the pool, with `repeat_while_busy`."""

    async def borrowing() -> T:
        async with connection(pool) as conn:
            return await call(conn)

    return await repeat_while_busy(pool, borrowing, is_idempotent=True)


async def repeat_while_busy[T](
    pool: Pool, call: Callable[[], Awaitable[T]], *, is_idempotent: bool = False
) -> T:
    """Run a call of a handler, and repeat it if it only failed because the database was busy.

    It may wait for its own worker's lock on the claim, for longer than the role's `lock_timeout`,
    or for a connection of a small pool. Neither has changed anything. A call that `is_idempotent`
    is also repeated after a lost response or a failover.
    """
    pause = Backoff(FIRST_S, LONGEST_S)
    until_s = monotonic() + PATIENCE_MAX_S
    while True:
        try:
            return await call()
        except AwaError as problem:
            is_busy = is_transient(problem) or is_exhausted(pool, problem)
            is_cut_off = is_lost_connection(problem) or is_read_only(problem)
            if not (is_busy or (is_idempotent and is_cut_off)) or monotonic() > until_s:
                raise
        await asyncio.sleep(pause.advance() * random.uniform(0.5, 1.0))
