"""Decide which jobs of the process pool may work.

A handler that waits for another job doesn't count towards the size of the pool, because that job
may need a process too. Awaited jobs go first, so that few processes are started just to wait.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager


class Permit:
    """A job that has or wants a process."""

    def __init__(self, job_id: int, on_wait: Callable[[], None]) -> None:
        self.job_id = job_id
        self.begun = asyncio.Event()
        self.awaited: Counter[int] = Counter()
        self._on_wait = on_wait

    def note_wait(self, job_id: int, begins: bool) -> None:
        """Record that the handler begins or ceases to wait for a job."""
        if begins:
            self.awaited[job_id] += 1
            self._on_wait()
        else:
            self.awaited -= Counter([job_id])


class Permits:
    """Lets `size` jobs work at once. A job that resumes after a wait may exceed the limit."""

    def __init__(self, size: int) -> None:
        self.size = size
        self._queued: list[Permit] = []
        self._begun: set[Permit] = set()

    @asynccontextmanager
    async def take(self, job_id: int) -> AsyncIterator[Permit]:
        """Wait until a job may work. Its permit lasts until the end of the block."""
        permit = Permit(job_id, self._admit)
        self._queued.append(permit)
        try:
            self._admit()
            await permit.begun.wait()
            yield permit
        finally:
            (self._begun if permit.begun.is_set() else self._queued).remove(permit)
            self._admit()

    def _admit(self) -> None:
        while self._queued and sum(not active.awaited for active in self._begun) < self.size:
            awaited = {job_id for active in self._begun for job_id in active.awaited}
            urgent = (queued for queued in self._queued if queued.job_id in awaited)
            permit = next(urgent, self._queued[0])
            self._queued.remove(permit)
            self._begun.add(permit)
            permit.begun.set()
