"""A job that an operator runs again isn't cancelled by an `expires` that has passed."""

import pytest

from awa.batch.preview.preview import preview
from tests.batch.kit import WORK, add_jobs, operate, pictures, undone

PAST = {"_awa_expires": "2020-01-01T00:00:00+00:00"}
FUTURE = {"_awa_expires": 3600}
INTERRUPTED = {"_awa_interruptions": 1, "_awa_resumes": True}


async def limits(conn):
    return [job["metadata"].get("_awa_expires") for job in await pictures(conn)]


async def add_ended(world, outcome):
    for metadata in (PAST, FUTURE):
        await add_jobs(world.conn, 1, metadata=metadata)
    return await world.finish(await world.claim(), outcome, delay_s=60.0)


@pytest.mark.parametrize("outcome", ["failed", "cancelled", "retried"])
async def test_retry_removes_only_a_limit_that_has_passed(world, outcome):
    await world.retry(await add_ended(world, outcome))
    assert await limits(world.conn) == [None, 3600]


@pytest.mark.parametrize(
    ("kind", "outcome"), [("retry", "failed"), ("retry", "retried"), ("retry_from_dlq", "failed")]
)
async def test_undo_restores_the_limit_that_a_retry_has_removed(world, runner, kind, outcome):
    await add_ended(world, outcome)
    if kind == "retry_from_dlq":
        await operate(world.conn, runner, "move_to_dlq", {}, WORK)
    before = await pictures(world.conn)
    retry = await operate(world.conn, runner, kind, {}, WORK)
    assert await limits(world.conn) == [None, 3600]
    undo = await undone(world.conn, runner, retry)
    assert await pictures(world.conn) == before
    await undone(world.conn, runner, undo)
    assert await limits(world.conn) == [None, 3600]


async def test_retry_removes_a_limit_that_passes_before_the_job_is_due(world, runner):
    await add_ended(world, "failed")
    await operate(world.conn, runner, "retry", {"spread_seconds": 86_400}, WORK)
    assert await limits(world.conn) == [None, None]


async def test_copy_of_a_rerun_has_no_limit_that_has_passed(world, runner):
    await add_ended(world, "completed")
    await operate(world.conn, runner, "rerun", {}, WORK)
    assert (await limits(world.conn))[2:] == [None, 3600]


async def test_undo_of_a_cancellation_keeps_the_limit(world, runner):
    await add_jobs(world.conn, 1, metadata=PAST)
    await undone(world.conn, runner, await operate(world.conn, runner, "cancel", {}, WORK))
    assert await limits(world.conn) == [PAST["_awa_expires"]]


async def test_preview_of_a_retry_counts_the_expired_jobs(world):
    for metadata in (PAST, FUTURE):
        await add_jobs(world.conn, 1, metadata=metadata)
    await world.finish(await world.claim(), "failed", error={"error": "down"})
    (warning,) = (await preview(world.conn, "retry", WORK, {}))["warnings"]
    assert "has passed for 1 job." in warning


@pytest.mark.parametrize(
    ("kind", "spec", "count"),
    [("retry", {}, 1), ("retry", {"spread_seconds": 86_400}, 2), ("rerun", {}, 1)],
)
async def test_preview_counts_the_interrupted_jobs_that_lose_their_limit(
    world, runner, kind, spec, count
):
    for metadata in (PAST, FUTURE, {}):
        await add_jobs(world.conn, 1, metadata=metadata | INTERRUPTED)
    if kind == "retry":
        await operate(world.conn, runner, "cancel", {}, WORK)
    else:
        await world.finish(await world.claim(), "completed")
    where = {"state": "cancelled" if kind == "retry" else "completed"}
    seen = await preview(world.conn, kind, where, spec)
    assert [each["jobs"] for each in seen["consequences"] if "`expires`" in each["text"]] == [count]
    await operate(world.conn, runner, kind, spec, where)
    assert (await limits(world.conn))[-3:-1].count(None) == count


@pytest.mark.parametrize(("shift_s", "count"), [(60, "1 job"), (7200, "2 jobs")])
async def test_preview_of_a_reschedule_counts_the_jobs_that_expire_first(world, shift_s, count):
    for metadata in (PAST, FUTURE, None):
        await add_jobs(world.conn, 1, metadata=metadata)
    seen = await preview(world.conn, "reschedule", WORK, {"shift_seconds": shift_s})
    assert [warning.split(" will expire")[0] for warning in seen["warnings"]] == [count]
