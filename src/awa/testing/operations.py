"""Run bulk operations for `drain`, with the leader's steps but without its lease and its pauses."""

import asyncio
from collections.abc import Sequence
from functools import cache, partial
from typing import Final
from uuid import UUID, uuid4

from awa.apps.client.client import AsyncClient
from awa.batch.run.runner import Runner
from awa.core.db import run
from awa.core.db.run import Row
from awa.core.engine.maintaining.leases import LeaseGuard
from awa.core.errors import Conflict
from awa.rules.maintenance_tasks import STEP_MAX_JOBS
from awa.testing.clock import Clock

POLL_S: Final = 0.05
STALLED_MAX_POLLS: Final = 200


async def finish_operations(client: AsyncClient, clock: Clock) -> None:
    """Run operations until each has ended, or waits for a person, a time or its trial's jobs.

    Raises `Conflict` if an operation could run, but makes no progress.
    """
    async with client.connection() as conn:
        await clock.defer_early_jobs(conn)
        await run.count(conn, "testing/hurry_trials")
    await _run_steps(client, clock)
    async with client.connection() as conn:
        while await run.value(conn, "awa.release_held", {"limit": STEP_MAX_JOBS}):
            pass


async def _run_steps(client: AsyncClient, clock: Clock) -> None:
    runner_for = cache(partial(Runner, client.pool, LeaseGuard(uuid4(), None), client.settings))
    polls = 0
    while due := await _due_operations(client, clock):
        if await runner_for(only=_chosen(due)).step():
            continue
        polls += 1
        if polls > STALLED_MAX_POLLS:
            raise Conflict(
                f"drain can't finish the bulk operation {due[0]['id']}, which makes no progress",
                hint="end the transactions that lock its jobs, or pause it with client.bulk.pause",
            )
        await asyncio.sleep(POLL_S)


async def _due_operations(client: AsyncClient, clock: Clock) -> list[Row]:
    async with client.connection() as conn:
        await run.count(conn, "testing/skip_pacing")
        return await run.rows(conn, "testing/due_operations", {"now": clock.now})


def _chosen(due: Sequence[Row]) -> UUID | None:
    """Return the operation for the next step, or None to let the runner choose as a leader does.

    The runner reads the database's clock, so it can't choose if the test's clock disagrees.
    """
    return due[0]["id"] if due[0]["clocks_disagree"] else None
