"""The page of an operation shows what became of its jobs."""

import re

import pytest

from awa.batch.request.records import later_outcomes
from awa.batch.run.runner import Runner
from awa.core.units.formatting import Count
from tests.batch.kinds.states import fail
from tests.batch.kit import WORK, Conn, add_jobs, operate
from tests.fixtures.engine import World
from tests.fixtures.pages import Visitor


async def test_retried_jobs_are_counted_by_state_and_new_cause(
    conn: Conn, runner: Runner, console: Visitor
) -> None:
    world = await World.on(conn)
    await add_jobs(conn, 10)
    await world.finish(await world.claim(10), "failed", error={"error": "old", "kind": "E"})
    done = await operate(conn, runner, "retry", {}, WORK)
    jobs = await world.claim(6)
    await world.finish(jobs[:2], "completed")
    await world.finish(jobs[2:4], "failed", error={"error": "refused", "kind": "E"})
    await world.finish(jobs[4:5], "retried", delay_s=600, error={"error": "slow", "kind": "E"})
    for part in ("", "?part=since"):
        page = await console.get(f"/operations/{done['id']}{part}")
        text = "".join(table.text for table in page.all("table"))
        expected = "Waiting 4 Running 1 Completed 2 Failed again 3 2 jobs: refused 1 job: slow"
        assert re.search(expected.replace(" ", r"\s*"), text)


async def test_rare_failures_are_exact_although_many_jobs_are_estimated(
    conn: Conn, runner: Runner, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(later_outcomes, "SAMPLE_MAX_JOBS", 4)
    world = await World.on(conn)
    await fail(conn, 30)
    done = await operate(conn, runner, "retry", {}, WORK)
    await world.finish(await world.claim(1), "failed")
    jobs = (await later_outcomes.since(conn, done["id"])).jobs
    assert (jobs["waiting"], jobs["failed"]) == (Count(29, "about"), Count(1))


async def test_running_jobs_are_exact_and_within_the_slots(
    conn: Conn, runner: Runner, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(later_outcomes, "SAMPLE_MAX_JOBS", 4)
    world = await World.on(conn)
    await fail(conn, 30)
    done = await operate(conn, runner, "retry", {}, WORK)
    await conn.execute("""UPDATE awa.runtimes SET queues = '{"default": 3}'""")
    await world.claim(5)
    jobs = (await later_outcomes.since(conn, done["id"])).jobs
    assert (jobs["waiting"], jobs["running"]) == (Count(27, "about"), Count(3))
