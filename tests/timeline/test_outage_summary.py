"""The summary of an outage counts what has become of its jobs."""

import pytest

from tests.batch.kit import new_runner, operate
from tests.rules.kit import create, story

PAST = "2020-01-01T00:00:00+00:00"


@pytest.fixture
async def outage(world):
    await create(world, "breaker", kind="k")
    await world.conn.execute(
        """INSERT INTO awa.rule_values (rule_id, value_key, state, due_at)
           SELECT id, awa.value_key(NULL), 'open', 'tomorrow' FROM awa.rules"""
    )


async def held(world, jobs, **details):
    ids = await world.enqueue(jobs, **details)
    assert await world.claim() == []
    return ids


async def release(world, ids):
    await world.conn.execute("SELECT awa.admit_jobs(id, %s, true) FROM awa.rules", [ids])


async def summary(world):
    await world.conn.execute("UPDATE awa.rule_values SET state = 'closed'")
    return (await story(world))[-1]["description"].partition("UTC: ")[2]


async def test_each_job_is_counted_by_its_fate(world, conn, pool, outage):
    completed, failed, expired, running = [await held(world, jobs) for jobs in (6, 2, 1, 1)]
    await held(world, 3)
    await held(world, 4, metadata={"_awa_expires": PAST})
    await held(world, 2, metadata={"celery": {"expires": PAST}})
    late = await held(world, 1, metadata={"_awa_expires": PAST})
    await world.cancel(await held(world, 5))
    await held(world, 1, args_json='{"to": "ada"}')
    await operate(conn, await new_runner(conn, pool), "erase", {}, {"args_contains": {"to": "ada"}})
    for ids, outcome, error in (
        (completed, "completed", None),
        (failed, "failed", {"kind": "TerminalError"}),
        (expired, "cancelled", {"kind": "Expired"}),
    ):
        await release(world, ids)
        await world.finish(await world.claim(), outcome, error=error)
    await release(world, running)
    assert await world.claim_ids() == running
    await release(world, late)
    line = await summary(world)
    assert line.startswith("10 jobs delayed, 2 failed, 8 expired, 5 cancelled, 1 deleted")
    details = (await story(world))[-1]["details"]
    assert (details["completed"], details["waiting"]) == (6, 4)


async def test_summary_is_short_if_all_jobs_have_completed(world, outage):
    await release(world, await held(world, 3))
    await world.finish(await world.claim())
    assert await summary(world) == "3 jobs delayed, none failed"
