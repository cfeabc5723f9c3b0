"""An operation with a hold also changes the jobs that workers hand back because of that hold."""

import asyncio

import pytest

from awa.batch.cli.preview import preview_text
from awa.batch.preview.preview import preview
from awa.batch.request import approval
from awa.batch.run import steps
from awa.batch.submit.drift import PlanDrifted
from awa.batch.submit.submit import submit
from awa.core.engine import confirm
from tests.batch.kit import WORK, add_jobs, check_sums, run_to_end, value
from tests.batch.ordering import confirmed
from tests.fixtures.waiting import eventually

pytestmark = pytest.mark.storage

SPECS = {"move_queue": {"queue": "slow"}, "edit_args": {"set": {"v": 1}}}
IS_CONFIRMING = """
    SELECT EXISTS (SELECT FROM pg_stat_activity
                    WHERE datname = current_database() AND wait_event = 'PgSleep')
"""


@pytest.fixture
async def claimed(conn, world, monkeypatch):
    """Two of five jobs, claimed by a worker for which a submission doesn't wait."""
    monkeypatch.setattr(confirm, "CONFIRM_MAX_S", 0.0)
    await add_jobs(conn, 5)
    return await world.claim(limit=2)


@pytest.mark.parametrize(("holds", "changed"), [(None, 4), (True, 4), (False, 3)])
async def test_returned_job_is_changed_only_with_a_hold(
    conn, world, runner, claimed, *, holds, changed
):
    operation = await confirmed(conn, "move_queue", WORK, SPECS["move_queue"], hold_jobs=holds)
    await world.finish(claimed[:1], "returned")
    await run_to_end(runner)
    operation = await check_sums(conn, operation["id"])
    assert (operation["total_matched"], operation["processed"]) == (changed, changed)
    assert operation["remaining"]["running"] == 1


@pytest.mark.parametrize("kind", ["cancel", "erase", *SPECS])
@pytest.mark.parametrize("term", [{"state": "available"}, {"state": "available", "attempt_lt": 1}])
async def test_search_for_available_jobs_covers_the_returned_ones(
    conn, world, runner, claimed, *, kind, term
):
    request = kind, WORK | term, SPECS.get(kind, {})
    seen = await preview(conn, *request)
    assert (seen["total_matched"], seen["prefetched"]) == (3, 2)
    assert "2 more jobs" in preview_text(seen)
    operation = await submit(conn, *request, plan_token=seen["plan_token"])
    await world.finish(claimed, "returned")
    assert await world.claim() == []
    await run_to_end(runner)
    assert (await check_sums(conn, operation["id"]))["processed"] == 5


async def test_scan_waits_for_the_jobs_to_return(conn, world, runner, claimed, monkeypatch):
    operation = await confirmed(conn, "cancel", WORK, {}, hold_jobs=True)
    monkeypatch.setattr(confirm, "CONFIRM_MAX_S", 60.0)
    monkeypatch.setattr(steps, "HAND_BACK_MAX_S", 60.0)
    running = asyncio.create_task(run_to_end(runner))

    async def waits_or_has_ended():
        return running.done() or await value(conn, IS_CONFIRMING)

    await eventually(waits_or_has_ended)
    await world.finish(claimed, "returned")
    await running
    assert (await check_sums(conn, operation["id"]))["processed"] == 5


@pytest.mark.parametrize(("threshold", "changed"), [(3, 3), (5, 5)])
async def test_returned_jobs_never_exceed_an_approval_policy(
    conn, world, runner, claimed, *, threshold, changed
):
    await approval.set_policy(conn, more_than=threshold)
    operation = await confirmed(conn, "move_queue", WORK, {"queue": "slow"})
    await world.finish(claimed, "returned")
    await run_to_end(runner)
    operation = await check_sums(conn, operation["id"])
    assert (operation["state"], operation["processed"]) == ("completed", changed)


@pytest.mark.parametrize("waiting", [0, 3])
async def test_announced_jobs_that_have_returned_are_not_drift(conn, world, runner, waiting):
    await add_jobs(conn, waiting, priority=3)
    await add_jobs(conn, 20, priority=1)
    claimed = await world.claim(limit=20)
    request = "cancel", WORK | {"state": "available"}, {}
    seen = await preview(conn, *request)
    await world.finish(claimed, "returned")
    operation = await submit(conn, *request, plan_token=seen["plan_token"])
    await run_to_end(runner)
    assert (await check_sums(conn, operation["id"]))["processed"] == 20 + waiting


async def test_announced_jobs_leave_no_room_for_others(conn, world):
    others = await add_jobs(conn, 10, queue="other")
    await add_jobs(conn, 21)
    await world.claim(limit=20)
    request = "cancel", {"queue": "default", "states": ["available", "scheduled"]}, {}
    seen = await preview(conn, *request)
    await world.move(others, "default")
    with pytest.raises(PlanDrifted):
        await submit(conn, *request, plan_token=seen["plan_token"])
