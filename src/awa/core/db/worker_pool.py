"""The pool of a worker, which takes as little of the server's connection limit as it can."""

import asyncio
import math
from time import monotonic
from typing import Any, Final

from psycopg_pool import AsyncConnectionPool

from awa.core.db.own_pool import Chore, OwnPool
from awa.core.db.run import Connection
from awa.core.db.source import Source

# Unless it expects work, the pool only grows for a caller that has waited this long.
GROW_AFTER_S: Final = 0.5
EXPECTS_WORK_S: Final = 10.0
# While it expects work, the pool keeps as many connections as were in use at once in this time.
# A new session has no plans, so its first claim takes ten times as long.
NEEDED_FOR_S: Final = 60.0
# After a refusal, the pool doesn't grow for this long.
REFUSED_PAUSE_S: Final = 30.0


class WorkerPool(OwnPool):
    """A pool that grows only for work, so that polls and starts open no connections."""

    _lowered_size = 1
    _lowered_until_s = _expects_work_until_s = -math.inf

    def __init__(self, source: Source, **options: Any) -> None:
        super().__init__(source, **options)
        self._needed_s: dict[int, float] = {}  # when so many connections were last in use

    def expect_work(self) -> None:
        """For a while, grow as soon as a caller has to wait, and keep the needed connections."""
        self._expects_work_until_s = monotonic() + EXPECTS_WORK_S

    async def getconn(self, timeout: float | None = None) -> Connection:  # noqa: ASYNC109
        """Borrow the connection that was returned last, whose session has the warmest caches.

        psycopg's pool lends the one that was returned first, so the others go to the back.
        """
        for _ in range(self.get_stats()["pool_available"] - 1):
            await super().putconn(await AsyncConnectionPool.getconn(self, timeout))
        return await super().getconn(timeout)

    async def putconn(self, conn: Connection) -> None:
        """Return a borrowed connection."""
        self._needed_s[len(self._borrowed)] = monotonic()
        await super().putconn(conn)

    async def _run_chore(self, task: Chore) -> None:
        """Set the minimum first, because the chore may be to close an unused connection."""
        if (kept := self._kept_size()) != self.min_size:
            await AsyncConnectionPool.resize(self, kept, self.allowed_size())
        await task.run()

    def _kept_size(self) -> int:
        now_s = monotonic()
        if now_s >= self._expects_work_until_s:
            return 1
        needed = [size for size, at_s in self._needed_s.items() if at_s > now_s - NEEDED_FOR_S]
        # A minimum above the pool's size would open connections.
        held = min(len(self.connections()), self.get_stats()["pool_size"], self.allowed_size())
        return max(min(max(needed, default=1), held), 1)

    def allowed_size(self) -> int:
        """Return how many connections the pool may hold now."""
        counted = self.get_stats()["pool_size"]
        if monotonic() < self._lowered_until_s:
            # psycopg's pool also counts attempts, and would close working connections for them.
            attempts = max(counted - len(self.connections()), 0)
            return min(self._lowered_size + attempts, self.max_size)
        if monotonic() < self._expects_work_until_s:
            return self.max_size
        return min(counted or 1, self.max_size)

    async def _wait_in_line(self, timeout_s: float) -> Connection:
        """A long wait counts as work."""
        if monotonic() < self._expects_work_until_s:
            return await super()._wait_in_line(timeout_s)
        timer = asyncio.get_running_loop().call_later(GROW_AFTER_S, self._grow)
        try:
            return await super()._wait_in_line(timeout_s)
        finally:
            timer.cancel()

    def _grow(self) -> None:
        self.expect_work()
        self._restart_waits()

    async def _refused(self, problem: Exception) -> None:
        """Give up a connection, so that a process without any can start."""
        await super()._refused(problem)
        if monotonic() >= self._lowered_until_s:
            self._lowered_until_s = monotonic() + REFUSED_PAUSE_S
            self._lowered_size = max(len(self.connections()) - 1, 1)
        await self._apply_allowed_size()
