"""Run everything that is due in this process, one job after the other.

This uses the worker's code without its loops, so retries, metadata and errors are the same as in
production.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import datetime
from time import monotonic
from typing import Final
from uuid import uuid4

from awa.apps.client.client import AsyncClient
from awa.apps.worker.attempt import RETURNED, Attempt, HeldAttempts
from awa.apps.worker.callbacks import CallbackClient
from awa.apps.worker.finisher import Finisher
from awa.apps.worker.threads import Threads
from awa.apps.worker.workflows import journals_in
from awa.core.checks import QUEUE_DEFAULT, check_queue
from awa.core.engine import runtimes
from awa.core.engine.claim import claim
from awa.core.engine.duties import promote
from awa.core.options import check_run_at
from awa.testing.running import Ran, attempted, build_result
from awa.workflows.duties import do_chores
from awa.workflows.service import advance_unread

JOBS_MAX: Final = 1_000


class DrainedTooMany(AssertionError):
    """There are more than `max_jobs` jobs. `ran` contains those that were run."""

    def __init__(self, ran: list[Ran]) -> None:
        super().__init__(
            f"{len(ran)} jobs were run and more are due: a handler may insert or snooze jobs "
            "endlessly. If so many jobs are expected, raise max_jobs."
        )
        self.ran = ran


async def drain(
    client: AsyncClient,
    queue: str | None = None,
    *,
    now: datetime | None = None,
    max_jobs: int = JOBS_MAX,
    reraise: bool = False,
) -> list[Ran]:
    """Run the jobs of a queue that are due, and those that they insert, until there are no more.
    Returns each result.

    The default queues are those of the client's tasks, and "default". Jobs run by priority, then in
    order. `now`, an aware datetime, replaces the current time for scheduled jobs, retries and the
    timers of workflows. Workflows replay after every step, to find code that isn't deterministic.
    `reraise` raises a handler's error after storing the result. Raises DrainedTooMany after
    `max_jobs`.
    """
    queues = _queues(client) if queue is None else [check_queue(queue)]
    if now is not None:
        check_run_at(now, field="now")
    ran: list[Ran] = []
    async with _runtime(client, queues, now) as drainer:
        while (attempt := await drainer.next(queues, now)) is not None:
            if len(ran) >= max_jobs:
                await drainer.hand_back(attempt)
                raise DrainedTooMany(ran)
            ran.append(await drainer.run(attempt))
            if reraise and (problem := ran[-1].exception) is not None:
                raise problem
    return ran


class _Drainer:
    def __init__(self, client: AsyncClient, ledger: HeldAttempts, threads: Threads) -> None:
        self._client = client
        self._ledger = ledger
        self._threads = threads
        self._finisher = Finisher(client.pool, lambda: None)
        self._finisher.stop()  # so that its run() ends when everything is sent

    async def next(self, queues: list[str], now: datetime | None) -> Attempt | None:
        """Claim a job from the first queue that has one."""
        async with self._client.connection() as conn:
            while await do_chores(conn, now, settings=self._client.settings):
                pass
            await advance_unread(conn, now)
            await promote(conn, now=now)
            for queue in queues:
                more = True
                while more:
                    claimed = await claim(conn, queue, 1, self._ledger.runtime_id)
                    if claimed.jobs:
                        return Attempt(claimed.jobs[0], self._ledger, monotonic())
                    more = claimed.more
        return None

    async def run(self, attempt: Attempt) -> Ran:
        """Run a job, store its end, and return its new state."""
        ending, busy_s, kept = await attempted(attempt, self._client.tasks, self._threads)
        self._finisher.end(attempt, ending, busy_s)
        await self._finisher.run()
        job = await self._client.get_job(attempt.row.job_id, large_args=True)
        return build_result(attempt, job, ending, kept)

    async def hand_back(self, attempt: Attempt) -> None:
        """Hand a job back. This doesn't count as an attempt."""
        self._finisher.end(attempt, RETURNED, 0.0)
        await self._finisher.run()


@asynccontextmanager
async def _runtime(
    client: AsyncClient, queues: list[str], now: datetime | None
) -> AsyncIterator[_Drainer]:
    """Register a runtime for the duration of the block."""
    runtime_id, threads = uuid4(), Threads()

    async def flush(attempt: Attempt) -> None:
        row = attempt.row
        place = (row.lane_id, row.claim_no, row.lane_seq)
        async with client.connection() as conn:
            await runtimes.heartbeat(
                conn,
                runtime_id,
                None,
                [place],
                progress=[attempt.progress],
                metadata=[attempt.changes],
            )

    async with client.connection() as conn:
        db_now = await runtimes.register(conn, runtime_id, ("worker",), dict.fromkeys(queues, 1))
    try:
        callbacks = CallbackClient(client.pool, client.settings)
        ledger = HeldAttempts(runtime_id, db_now, flush, callbacks)
        ledger.journals = journals_in(client.pool, client.tasks, now=now, verifies=True)
        yield _Drainer(client, ledger, threads)
    finally:
        threads.stop()
        async with client.connection() as conn:
            await runtimes.stop(conn, runtime_id)


def _queues(client: AsyncClient) -> list[str]:
    named = client.tasks.queues()
    return sorted(named | {QUEUE_DEFAULT})
