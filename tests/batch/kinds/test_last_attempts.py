"""A job that runs during its cancellation may finish its attempt, but gets no other."""

import asyncio
from datetime import timedelta

import pytest

from awa.batch.preview.preview import preview
from awa.batch.request import wording
from awa.batch.run import retention, scan
from awa.batch.submit import control
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import preview_undo
from tests.batch.kit import (
    WORK,
    add_jobs,
    add_scheduled,
    check_sums,
    jobs_by,
    operate,
    run_to_end,
    undone,
    value,
)
from tests.fixtures.engine import World

pytestmark = pytest.mark.storage

STATE_AFTER = {
    "retried": "retryable",
    "snoozed": "scheduled",
    "returned": "available",
    "waiting": "waiting_external",
}


@pytest.fixture
async def world(conn):
    return await World.on(conn)


async def end(world, job, outcome):
    if outcome == "waiting":
        return await world.wait(job, await world.register(job))
    return await world.finish([job], outcome, delay_s=60.0)


async def step_until_decided(conn, runner):
    while not await value(conn, "SELECT count(*) FROM awa.last_attempts"):
        assert await runner.step()


@pytest.mark.parametrize("outcome", STATE_AFTER)
@pytest.mark.parametrize("is_guarded", [False, True], ids=["plain", "hold and plan"])
async def test_job_is_cancelled_instead_of_waiting_again_and_an_undo_restores_it(
    conn, runner, world, outcome, is_guarded
):
    await add_jobs(conn, 2)
    (job,) = await world.claim(limit=1)
    spec = {"reason": "outage"}
    seen = await preview(conn, "cancel", WORK, spec)
    options = {"hold_jobs": is_guarded, "plan_token": seen["plan_token"] if is_guarded else None}
    done = await operate(conn, runner, "cancel", spec, WORK, **options)
    assert (seen["total_matched"], done["processed"], done["still_running"]) == (2, 2, 1)
    assert (done["state"], done["remaining"]) == ("completed", {})
    assert "No other attempt follows" in " ".join(wording.not_changed(done))
    assert await world.state(job.job_id) == "running"

    assert await end(world, job, outcome) == {job.job_id: "cancelled"}
    assert (await world.job(job.job_id))["errors"][-1]["error"] == "outage"
    assert await world.claim() == []
    await world.audit()

    assert (await preview_undo(conn, done["id"]))["total_matched"] == 2
    assert (await undone(conn, runner, done))["totals"] == {"processed": {"changed": 2}}
    assert await world.state(job.job_id) == STATE_AFTER[outcome]


async def test_job_of_a_crashed_worker_is_cancelled_by_its_rescue(conn, runner, world):
    await add_jobs(conn, 1)
    await world.claim()
    await operate(conn, runner, "cancel", {}, WORK)
    await world.rescue(now=await world.now(later_s=3600))
    assert await jobs_by(conn, "state") == {"cancelled": 1}


@pytest.mark.parametrize("outcome", ["returned", "retried"])
async def test_cancelled_job_releases_its_concurrency_key(conn, runner, world, outcome):
    first, second = await world.enqueue_keyed(2)
    (job,) = await world.claim()
    await operate(conn, runner, "cancel", {}, {"ids": [first]})
    assert await end(world, job, outcome) == {first: "cancelled"}
    assert await world.claim_ids() == [second]
    await world.audit()


@pytest.mark.parametrize("outcome", ["completed", "failed"])
async def test_final_outcome_stays_and_the_undo_leaves_it(conn, runner, world, outcome):
    await add_jobs(conn, 1)
    (job,) = await world.claim()
    done = await operate(conn, runner, "cancel", {}, WORK)
    assert await world.finish([job], outcome) == {job.job_id: outcome}
    seen = await preview_undo(conn, done["id"])
    assert (seen["total_matched"], seen["ineligible"]) == (0, {"finished": 1})
    assert (await undone(conn, runner, done))["totals"] == {"skipped": {"finished": 1}}


async def test_short_attempts_are_counted_by_their_result(conn, runner, world):
    await add_jobs(conn, 2)
    completes, fails = await world.claim()
    operation = await submit(conn, "cancel", WORK, {})
    await step_until_decided(conn, runner)
    await world.finish([completes])
    assert await end(world, fails, "retried") == {fails.job_id: "cancelled"}
    await run_to_end(runner)
    done = await check_sums(conn, operation["id"])
    assert done["totals"] == {"processed": {"changed": 1}, "skipped": {"finished": 1}}
    assert (done["still_running"], done["reselected"]) == (0, 0)
    assert (await undone(conn, runner, done))["processed"] == 1
    assert await jobs_by(conn, "state") == {"completed": 1, "retryable": 1}


async def test_stopped_cancellation_counts_the_attempts_that_it_has_decided(conn, runner, world):
    await add_jobs(conn, 3)
    completes, fails, runs = await world.claim()
    operation = await submit(conn, "cancel", WORK, {})
    await step_until_decided(conn, runner)
    await world.finish([completes])
    await end(world, fails, "retried")
    await control.cancel(conn, operation["id"], actor="ada")
    await run_to_end(runner)
    done = await check_sums(conn, operation["id"])
    assert (done["state"], done["processed"], done["still_running"]) == ("cancelled", 2, 1)
    assert await end(world, runs, "retried") == {runs.job_id: "cancelled"}
    assert (await undone(conn, runner, done))["totals"] == {"processed": {"changed": 2}}


async def test_undo_during_the_attempt_lifts_the_decision(conn, runner, world):
    await add_jobs(conn, 1)
    (job,) = await world.claim()
    done = await operate(conn, runner, "cancel", {}, WORK)
    seen = await preview_undo(conn, done["id"])
    assert (seen["total_matched"], seen["breakdown"]["state"]) == (1, {"running": 1})
    back = await undone(conn, runner, done, plan_token=seen["plan_token"])
    assert back["totals"] == {"processed": {"changed": 1}}
    assert await end(world, job, "retried") == {job.job_id: "retryable"}


async def test_listed_job_that_starts_is_still_meant_by_a_search_for_its_state(conn, runner, world):
    await add_jobs(conn, 1)
    operation = await submit(conn, "cancel", WORK | {"state": "available"}, {}, hold_jobs=False)
    while (await check_sums(conn, operation["id"]))["state"] != "running":
        assert await runner.step()
    (job,) = await world.claim()
    await run_to_end(runner)
    assert await end(world, job, "retried") == {job.job_id: "cancelled"}


async def test_limit_takes_waiting_jobs_before_running_ones(conn, runner, world):
    await add_jobs(conn, 3)
    await world.claim(limit=1)
    done = await operate(conn, runner, "cancel", {}, WORK, max_jobs=2)
    assert (done["processed"], done["still_running"]) == (2, 0)


async def test_scan_finds_a_job_that_fails_behind_it(conn, runner, world, monkeypatch):
    monkeypatch.setattr(scan, "UNSTEADY_WALK_ROWS", 2)
    await add_scheduled(conn, 5)
    await add_jobs(conn, 1)
    claimed = await world.claim()
    moved = scan.Scan._moved

    async def fail_first(self, cursor):
        await world.finish(claimed, "retried", delay_s=60.0)
        return await moved(self, cursor)

    monkeypatch.setattr(scan.Scan, "_moved", fail_first)
    await operate(conn, runner, "cancel", {}, WORK, hold_jobs=False)
    assert await jobs_by(conn, "state") == {"cancelled": 6}


async def test_decision_outlasts_a_purge_and_is_deleted_after_the_attempt(conn, runner, world):
    await add_jobs(conn, 1)
    (job,) = await world.claim()
    done = await operate(conn, runner, "cancel", {}, WORK)
    after = done["finalized_at"] + timedelta(seconds=1)
    assert await retention.purge(conn, after, now=after) == 1
    await retention.delete_expired(conn)
    assert await end(world, job, "retried") == {job.job_id: "cancelled"}
    await retention.delete_expired(conn)
    assert await value(conn, "SELECT count(*) FROM awa.last_attempts") == 0


async def test_report_shows_a_long_attempt_that_has_completed(conn, runner, world, awa, console):
    await add_jobs(conn, 3)
    running = await world.claim(limit=1)
    done = await operate(conn, runner, "cancel", {}, WORK, hold_jobs=False)
    await world.finish(running)
    report = (await asyncio.to_thread(awa, "bulk", "show", str(done["id"]))).out
    assert "1 completed" in report
    assert "2 cancelled" in report
    assert (await console.get(f"/operations/{done['id']}")).says("Completed 1")
