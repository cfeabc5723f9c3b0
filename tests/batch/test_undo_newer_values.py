"""An undo never overwrites a value that was set after its operation, and its preview agrees."""

from importlib.resources import files

import pytest

from tests.batch.kit import WORK, add_jobs, add_scheduled, operate, pictures
from tests.batch.undoing import SPECS, apply, undo

MIGRATION = files("awa") / "core/schema/migrations/0031_stuck_places.sql"
UNIQUE = {"unique_opts": {"key": "own", "on_conflict": "replace"}}


@pytest.mark.parametrize("add", [add_jobs, add_scheduled])
@pytest.mark.parametrize("kind", ["reschedule", "set_priority", "add_tags", "edit_args"])
async def test_undo_skips_a_job_that_was_replaced_even_with_equal_values(conn, runner, kind, add):
    await add_scheduled(conn, 1, **UNIQUE)
    first = await operate(conn, runner, kind, SPECS.get(kind, {"set": {"n": 1}}), WORK)
    await add(conn, 1, args={"n": 1}, priority=1 if kind == "set_priority" else 2, **UNIQUE)
    replaced = await pictures(conn)
    await undo(conn, runner, first, changed_since=1)
    assert await pictures(conn) == replaced


@pytest.mark.parametrize("by", ["retry", "reschedule", "snooze"])
async def test_undo_skips_a_job_that_got_another_time_and_entered_its_lane(world, runner, by):
    conn = world.conn
    (job,) = await add_scheduled(conn, 1)
    first = await apply(conn, runner, "reschedule")
    if by == "retry":
        await world.retry([job])
    elif by == "reschedule":
        await operate(conn, runner, by, {"run_at": "2020-01-01T00:00:00Z"}, WORK)
    else:
        await world.promote(await world.now(later_s=2 * 86_400))
        await world.finish(await world.claim(), "snoozed", delay_s=0.0)
        await world.promote()
    await undo(conn, runner, first, changed_since=1)


async def test_undo_of_a_retry_keeps_a_newer_maximum_of_attempts(world, runner):
    await add_jobs(world.conn, 1, max_attempts=1)
    await world.finish(await world.claim(), "failed")
    first = await apply(world.conn, runner, "retry")
    await apply(world.conn, runner, "set_max_attempts")
    await undo(world.conn, runner, first, changed_since=1)


async def test_concurrency_key_goes_on_after_an_undo_for_jobs_that_have_become_due(world, runner):
    jobs = await world.enqueue_keyed(2, kind="work")
    first = await apply(world.conn, runner, "reschedule")
    await world.promote(await world.now(later_s=3600))
    await undo(world.conn, runner, first)
    for job in jobs:
        assert await world.finish(await world.claim()) == {job: "completed"}


async def test_migration_frees_the_permit_of_a_parked_job(world):
    _, parked = await world.enqueue_keyed(2)
    stuck = "INSERT INTO awa.concurrency_admissions (key, place, job_id) VALUES ('k', 2, %s)"
    await world.conn.execute(stuck, [parked])
    freed = await world.conn.execute(MIGRATION.read_text())
    assert freed.rowcount == 1


@pytest.mark.parametrize("add", [add_jobs, add_scheduled])
@pytest.mark.parametrize("queue", ["default", "esc"])
async def test_undo_of_a_move_takes_a_replaced_job_back(conn, runner, add, queue):
    await add(conn, 1, **UNIQUE)
    first = await apply(conn, runner, "move_queue")
    await add(conn, 1, queue=queue, **UNIQUE)
    await undo(conn, runner, first)
    assert [(job["queue"], job["priority"]) for job in await pictures(conn)] == [("default", 2)]
