"""Pass a job whose kind this worker doesn't know to the next idle worker, without its delay."""

import asyncio
from collections import deque
from typing import Final

from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.support.pacing import Rate
from awa.core.db.pool import Pool, connection
from awa.core.engine.maintaining import maintenance_tasks
from awa.core.errors import AwaError
from awa.core.logs import Log

# A job that keeps coming back waits for its delay, because the workers that know its kind are busy.
JOB_MAX_HANDOVERS: Final = 3
# The same goes for a backlog of such jobs, which would keep this worker from running its own jobs.
HANDOVERS_PER_S: Final = 100
REMEMBERED_HANDOVERS: Final = 1_000

log = Log("awa.worker")


class Handover:
    """Puts the returned jobs of one queue back into their lanes, if some worker knows the kind."""

    def __init__(self, pool: Pool) -> None:
        self._pool = pool
        self._rate = Rate(HANDOVERS_PER_S)
        self._recent: deque[int] = deque(maxlen=REMEMBERED_HANDOVERS)
        self._returning: list[Attempt] = []
        self._task: asyncio.Task[None] | None = None

    def add(self, attempt: Attempt) -> None:
        """Hand over this job once its return is stored."""
        if self._rate.room() > 0 and self._recent.count(attempt.row.job_id) < JOB_MAX_HANDOVERS:
            self._rate.took(1)
            self._recent.append(attempt.row.job_id)
            self._returning.append(attempt)

    def attempts_ended(self) -> None:
        """Hand over the jobs whose return is stored now."""
        if self._returning and (self._task is None or self._task.done()):
            self._task = asyncio.create_task(self._promote())

    async def _promote(self) -> None:
        while stored := sum(not attempt.is_open() for attempt in self._returning):
            self._returning = [attempt for attempt in self._returning if attempt.is_open()]
            try:
                async with connection(self._pool) as conn:
                    await maintenance_tasks.promote_known(conn, max_jobs=stored)
            except AwaError as problem:
                log.debug("jobs of unknown kinds wait for their delay: %s", problem)
