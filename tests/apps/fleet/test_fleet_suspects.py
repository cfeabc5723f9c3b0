"""A job that must run alone waits for the jobs of all databases."""

import asyncio
from datetime import UTC, datetime

from psycopg.types.json import Jsonb

from awa.apps.worker.crashes import suspects
from awa.core.engine.maintaining.maintenance_tasks import promote


async def test_job_runs_alone_in_the_whole_process(fleet, monkeypatch):
    monkeypatch.setattr(suspects, "REPLACE_AFTER_S", 0.2)
    running, waits, ran, steps = asyncio.Event(), asyncio.Event(), asyncio.Event(), []

    @fleet.task(dict, kind="neighbour")
    async def neighbour(job):
        running.set()
        await waits.wait()
        steps.append("neighbour ended")

    @fleet.task(dict, kind="suspect")
    async def suspect(job):
        steps.append("suspect started")
        ran.set()

    now = datetime.now(UTC)
    await fleet["us"].insert({}, kind="neighbour")
    await fleet["eu"].insert({}, kind="suspect", run_at=now.replace(year=2999))
    await fleet.start([("default", 4)], roles=["worker"])
    async with asyncio.timeout(60), fleet["eu"].connection() as conn:
        await running.wait()
        fleet._node._shared.probation.ask_for_replacement = lambda _: waits.set()
        await conn.execute(
            "UPDATE awa.deferred_jobs SET errors = %s, run_at = now()",
            [Jsonb([{"crashes": 3, "at": now.isoformat()}])],
        )
        await promote(conn)
        await ran.wait()
    assert steps == ["neighbour ended", "suspect started"]
