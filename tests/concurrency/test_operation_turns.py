"""Short operations pass long ones of the same priority, and long ones still end."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from awa.batch.request.candidates import Candidates
from awa.batch.run import step_sizes, time_shares
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import undo
from awa.core.errors import TooSlow
from tests.batch.kit import add_jobs, operate, value
from tests.concurrency.runners import leading

SMALL_JOBS = 20
LONG_JOBS = 300
PAGE_ROWS = 30
# The long operations need about 100 steps, and over 200 if a busy machine makes their chunks small.
STEPS_MAX = 400


def too_slow(*_, **__):
    raise TooSlow("counting these jobs would take too long")


@asynccontextmanager
async def two_long_scans(stage, places=2):
    """Yield a leader with two long operations, whose scans have taken all places.

    Each step counts as the time of one chunk, and every count of the runner is too slow.
    """
    took = time_shares.TimeShares.took
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time_shares, "SMALL_MAX_JOBS", SMALL_JOBS)
        patch.setattr(
            time_shares.TimeShares, "took", lambda self, key, _, **how: took(self, key, 0.1, **how)
        )
        patch.setattr(step_sizes, "PAGE_AIM", 0.0)  # one page per step
        for name in ("PAGE_START_ROWS", "PAGE_MIN_ROWS", "PAGE_MAX_ROWS", "CHUNK_MAX_ROWS"):
            patch.setattr(step_sizes, name, PAGE_ROWS)
        async with leading(stage, batch_concurrency=places, batch_chunk_ms=100) as leader:
            await add_jobs(leader.conn, 3, queue="done")
            leader.done = await operate(leader.conn, leader.runner, "cancel", {}, {"queue": "done"})
            for queue in "ab":
                await add_jobs(leader.conn, LONG_JOBS, queue=queue)
                await submit(leader.conn, "cancel", {"queue": queue}, {})
            while await progress(leader) < 3 * PAGE_ROWS * places:
                await step(leader)
            yield leader


async def step(leader):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Candidates, "read", too_slow)
        assert await leader.runner.guarded_step(asyncio.Event())


async def progress(leader):
    """Return how far the two long operations are."""
    return await value(
        leader.conn,
        "SELECT coalesce(sum(total_matched + processed), 0) FROM awa.batch_operations"
        " WHERE filter ->> 'queue' IN ('a', 'b')",
    )


async def long_ones_left(leader):
    return await value(
        leader.conn,
        "SELECT count(*) FROM awa.batch_operations"
        " WHERE filter ->> 'queue' IN ('a', 'b') AND finalized_at IS NULL",
    )


async def passes(leader, operation):
    """Return whether the operation ends while both long ones are active."""
    while (await leader.sums(operation))["finalized_at"] is None:
        if await long_ones_left(leader) < 2:
            return False
        await step(leader)
    return True


async def submit_for(leader, jobs, queue="c", **options):
    await add_jobs(leader.conn, jobs, queue=queue)
    return await submit(leader.conn, "cancel", {"queue": queue}, {}, **options)


async def test_short_operation_passes_long_ones_without_counting_jobs(stage):
    async with two_long_scans(stage) as leader:
        assert await passes(leader, await submit_for(leader, SMALL_JOBS))
        assert await passes(leader, await undo(leader.conn, leader.done["id"]))
        assert await passes(leader, await submit_for(leader, 50, max_jobs=5))


async def test_stream_of_short_operations_does_not_starve_long_ones(stage):
    async with two_long_scans(stage) as leader:
        for number in range(STEPS_MAX):  # three times as many as can end
            await submit_for(leader, 1, queue=f"short {number}")
            await step(leader)
            if not await long_ones_left(leader):
                return
        raise AssertionError("the long operations didn't end")


async def test_large_operation_changes_no_job_before_it_has_a_place(stage):
    async with two_long_scans(stage) as leader:
        large = await submit_for(leader, LONG_JOBS)
        while await long_ones_left(leader) == 2:
            assert (await leader.sums(large))["processed"] == 0
            await step(leader)


async def test_less_urgent_operation_waits_for_its_turn(stage):
    async with two_long_scans(stage) as leader:
        assert not await passes(leader, await submit_for(leader, 1, priority=3))


async def test_invalid_operation_that_passes_fails_and_stops_no_other(stage):
    async with two_long_scans(stage) as leader:
        statement = """SELECT awa.submit_batch_operation('set_priority', '{"queue": "a"}', '{}')"""
        invalid = {"id": await value(leader.conn, statement)}
        await step(leader)
        assert (await leader.sums(invalid))["state"] == "failed"
        assert await long_ones_left(leader) == 2


async def test_operations_keep_their_order_if_only_one_may_run(stage):
    async with two_long_scans(stage, places=1) as leader:
        operation = await submit_for(leader, 1)
        while await long_ones_left(leader):
            assert (await leader.sums(operation))["state"] == "pending"
            await step(leader)
