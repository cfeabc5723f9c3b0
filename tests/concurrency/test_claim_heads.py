"""The head of a lane is written by one claim at a time, which has locked the lane."""

import asyncio
import re

import pytest

from awa.queues import service as queues
from tests.concurrency.scenes import cursor_of, make_pending, move_cursor_past
from tests.concurrency.stage import Actor, Stage

pytestmark = pytest.mark.lanes

LOCK_LANE = "SELECT pg_advisory_xact_lock(awa.lane_lock(), lane_id) FROM awa.lanes"


async def claim_without_waiting(worker: Actor, jobs: list[int]) -> None:
    """Check that a claim returns these jobs, and never waits for another session."""
    with pytest.raises(AssertionError, match=f"did not stop .*{re.escape(str(jobs))}"):
        await worker.stage.until_stopped(worker, asyncio.create_task(worker.claim_ids()), None)


async def test_claim_skips_a_lane_that_another_claim_has_locked(stage: Stage) -> None:
    first, second = await stage.actors(2)
    (job,) = await first.enqueue()
    async with first.stopped_at("claim.after_snapshot", first.claim_ids()) as claiming:
        assert await second.claim_ids() == []
    assert claiming.result() == [job]
    assert await second.claim_ids() == []
    await stage.audit()


async def test_claim_waits_if_all_lanes_are_locked(stage: Stage) -> None:
    priorities = 1, 2
    first, second = await stage.actors(2)
    await stage.lift_lock_timeout("lock_any_lane")
    jobs = [job for priority in priorities for job in await first.enqueue(priority=priority)]
    async with stage.until_end() as stopped, first.conn.transaction():
        assert await first.claim_ids() == jobs
        jobs = [job for priority in priorities for job in await second.enqueue(priority=priority)]
        waiting = await stopped.enter_async_context(second.blocked(second.claim_ids()))
    assert waiting.result() == jobs
    await stage.audit()


async def test_claim_does_not_wait_if_a_lane_is_free(stage: Stage) -> None:
    """A stuck lane would slow the others down, and two claims could wait for each other."""
    first, second = await stage.actors(2)
    await stage.lift_lock_timeout("lock_any_lane")
    (urgent,) = await first.enqueue(priority=1)
    (normal,) = await first.enqueue(priority=2)
    async with first.conn.transaction():
        assert await first.claim_ids(limit=1) == [urgent]
        await claim_without_waiting(second, [normal])


async def test_claim_of_a_limited_queue_does_not_wait_for_a_lane(stage: Stage) -> None:
    """It has the queue's lock, so all claims of the queue would wait with it."""
    worker, other = await stage.actors(2)
    await stage.lift_lock_timeout("lock_any_lane")
    await worker.enqueue()
    await worker.limit(max_running=3)
    async with other.conn.transaction():
        await other.fetch(LOCK_LANE)
        await claim_without_waiting(worker, [])


async def test_claim_does_not_wait_for_a_lock_that_it_bypasses(stage: Stage) -> None:
    worker, foreigner = await stage.actors(2)
    await stage.lift_lock_timeout("lock_any_lane")
    jobs = await worker.enqueue()
    await worker.conn.execute(
        "INSERT INTO awa.bypassed_locks (class, key) SELECT awa.lane_lock(), lane_id FROM awa.lanes"
    )
    async with foreigner.conn.transaction():
        await foreigner.fetch(LOCK_LANE)
        await claim_without_waiting(worker, jobs)


async def test_claim_stops_waiting_for_a_stuck_lane(stage: Stage) -> None:
    worker, other = await stage.actors(2)
    await worker.enqueue()
    async with other.conn.transaction():
        await other.fetch(LOCK_LANE)
        await worker.conn.execute("SET statement_timeout = '5s'")  # ends an endless wait
        assert await worker.claim_ids() == []


async def test_claim_skips_a_lane_if_its_wait_would_deadlock(stage: Stage) -> None:
    """The server may look for deadlocks before the wait has timed out."""
    first, second = await stage.actors(2)
    await stage.lift_lock_timeout("lock_any_lane")
    await first.conn.execute("SET deadlock_timeout = '1h'")
    await second.conn.execute("SET deadlock_timeout = '1ms'")
    here = await first.enqueue(queue="here")
    there = await first.enqueue(queue="there")
    async with first.conn.transaction(), stage.until_end() as stopped, second.conn.transaction():
        assert await first.claim_ids(queue="here") == here
        assert await second.claim_ids(queue="there") == there
        await stopped.enter_async_context(first.blocked(first.claim_ids(queue="there")))
        assert await second.claim_ids(queue="here") == []
    await stage.audit()


async def test_lanes_lock_is_not_taken_for_a_foreign_one(stage: Stage) -> None:
    """The leader would switch the lane to a row lock, which a second claim could take."""
    first, second = await stage.actors(2)
    (job,) = await first.enqueue()
    async with first.stopped_at("claim.after_snapshot", first.claim_ids()) as claiming:
        await second.fetch("SELECT awa.bypass_foreign_locks()")
        assert await second.claim_ids() == []
    assert claiming.result() == [job]
    await stage.audit()


async def test_head_is_read_in_a_later_statement_than_the_lanes_lock(stage: Stage) -> None:
    """A statement that took its snapshot before the lock would read an outdated head."""
    first, second = await stage.actors(2)
    (job,) = await first.enqueue()
    async with first.stopped_at("claim.before_snapshot", first.claim_ids()) as claiming:
        assert await second.claim_ids() == []
    assert claiming.result() == [job]
    assert await second.claim_ids() == []
    await stage.audit()


async def test_claim_locks_its_lane_until_it_commits(stage: Stage) -> None:
    """The next head is based on this one, so no other claim may use the previous one."""
    first, second = await stage.actors(2)
    one, two = await first.enqueue(2)
    async with first.conn.transaction():
        assert await first.claim_ids(limit=1) == [one]
        assert await second.claim_ids() == []
    assert await second.claim_ids() == [two]
    await stage.audit()


async def test_claim_takes_jobs_from_other_lanes_if_one_is_locked(stage: Stage) -> None:
    first, second = await stage.actors(2)
    (urgent,) = await first.enqueue(priority=1)
    (normal,) = await first.enqueue(priority=2)
    async with first.rolled_back():
        assert await first.claim_ids(limit=1) == [urgent]
        assert await second.claim_ids() == [normal]
    assert await second.claim_ids() == [urgent]
    await stage.audit()


async def test_claims_of_the_same_lanes_in_opposite_order_do_not_deadlock(stage: Stage) -> None:
    """Each claim has locked one lane and tries the other's.

    Claims skip a lane that stays locked.
    """
    first, second = await stage.actors(2)
    (here,) = await first.enqueue(queue="here")
    (there,) = await first.enqueue(queue="there")
    async with first.conn.transaction(), second.conn.transaction():
        assert await first.claim_ids(queue="here") == [here]
        assert await second.claim_ids(queue="there") == [there]
        assert await first.claim_ids(queue="there") == []
        assert await second.claim_ids(queue="here") == []
    await stage.audit()


async def test_prune_does_not_carry_the_head_of_a_lane_during_a_claim(stage: Stage) -> None:
    claimer, leader = await stage.actors(2)
    await claimer.enqueue()
    await claimer.finish(await claimer.claim())
    assert await leader.rotate() == "rotated"
    async with claimer.stopped_at("claim.before_snapshot", claimer.claim_ids()):
        assert await leader.prune() == "busy"
    assert await leader.prune() == "pruned"
    (job,) = await claimer.enqueue()
    assert await claimer.claim_ids() == [job]
    assert await claimer.claim_ids() == []
    await stage.audit()


async def test_cursor_never_passes_positions_that_are_not_yet_assigned(stage: Stage) -> None:
    (claimer,) = await stage.actors(1)
    (job,) = await claimer.enqueue()
    assert await claimer.claim_ids() == [job]
    drawn, cursor = job, await cursor_of(claimer)
    assert cursor == drawn + 1
    (drawn,) = await claimer.fetch("SELECT setval('awa.job_positions', %s)", job + 6000)
    assert await claimer.claim_ids() == []
    assert await cursor_of(claimer) == drawn + 1


async def test_pause_does_not_affect_a_claim_that_has_begun(stage: Stage) -> None:
    claimer, operator = await stage.actors(2)
    (job,) = await claimer.enqueue()
    async with claimer.stopped_at("claim.after_snapshot", claimer.claim_ids()) as claiming:
        await operator.pause()
        (next_job,) = await operator.enqueue()
    assert claiming.result() == [job]
    assert await claimer.claim_ids() == []
    await queues.resume(operator.conn, "default")
    assert await claimer.claim_ids() == [next_job]
    await stage.audit()


async def test_claim_returns_the_jobs_of_two_slots(stage: Stage) -> None:
    (worker,) = await stage.actors(1)
    jobs = await worker.enqueue()
    await worker.rotate()
    jobs += await worker.enqueue()
    assert await worker.claim_ids() == jobs
    await stage.audit()


async def test_claim_returns_a_pending_job_and_a_new_one_of_another_slot(stage: Stage) -> None:
    worker, mover = await stage.actors(2)
    jobs = await make_pending(worker, mover)
    await worker.rotate()
    jobs += await worker.enqueue()
    assert await worker.claim_ids() == jobs
    await stage.audit()


async def test_cursor_stops_before_an_enqueue_that_has_not_committed(stage: Stage) -> None:
    worker, producer = await stage.actors(2)
    jobs = await worker.enqueue()
    async with producer.conn.transaction():
        (job,) = await producer.enqueue()
        assert await worker.claim_ids() == jobs
        assert await cursor_of(worker) == job
    assert await worker.claim_ids() == [job]


async def test_cursor_passes_moved_jobs_after_the_last_claimed_one(stage: Stage) -> None:
    (worker,) = await stage.actors(1)
    job, *moved = await worker.enqueue(30)
    await worker.move(moved, "other")
    assert await worker.claim_ids() == [job]
    assert await cursor_of(worker) > moved[-1]


async def test_cursor_passes_a_locked_job_after_the_last_claimed_one(stage: Stage) -> None:
    """A job that is both pending and new would be claimed twice."""
    worker, mover = await stage.actors(2)
    free, locked = await worker.enqueue(2)
    async with mover.rolled_back():
        await mover.lock([locked])
        assert await worker.claim_ids() == [free]
    assert await worker.claim_ids(limit=1) == [locked]
    assert await worker.claim_ids() == []


async def test_job_is_late_after_claims_with_and_without_a_gap(stage: Stage) -> None:
    worker, producer = await stage.actors(2)
    await move_cursor_past(worker)
    await worker.conn.execute("UPDATE awa.lane_claims SET alone = true")  # as on a quiet server
    async with producer.conn.transaction():
        jobs = await producer.enqueue()
        await move_cursor_past(worker)
        await move_cursor_past(worker)
    assert await worker.claim_ids() == jobs
