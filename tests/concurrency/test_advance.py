"""Moving a lane's cursor without a claim loses no job and returns none twice."""

import pytest

from tests.concurrency.scenes import cursor_of, make_late, make_pending, served_once
from tests.concurrency.stage import Stage

pytestmark = pytest.mark.lanes


async def test_cursor_of_a_lane_is_not_moved_during_a_claim(stage: Stage) -> None:
    claimer, leader = await stage.actors(2)
    gone, job = await claimer.enqueue(2)
    await claimer.cancel([gone])
    async with claimer.stopped_at("claim.after_snapshot", claimer.claim_ids()) as claiming:
        # The lane still begins with the cancelled job, so there is a reason to move the cursor.
        assert await leader.advance() == 0
    assert claiming.result() == [job]
    assert await claimer.claim_ids() == []
    await stage.audit()


async def test_claimers_skip_a_lane_while_its_cursor_is_moved(stage: Stage) -> None:
    claimer, leader = await stage.actors(2)
    gone, job = await claimer.enqueue(2)
    await claimer.cancel([gone])
    async with leader.stopped_at("advance.before_snapshot", leader.advance()) as advancing:
        assert await claimer.claim_ids() == []
    assert advancing.result() == 1
    await served_once(job, claimer, leader, queues=("default",))
    await stage.audit()


async def test_pending_positions_stay_pending_when_the_cursor_is_moved(stage: Stage) -> None:
    claimer, leader = await stage.actors(2)
    (job,) = await make_pending(claimer, leader)
    await claimer.cancel(await claimer.enqueue())
    assert await leader.advance() == 1
    await served_once(job, claimer, leader, queues=("default",))
    await stage.audit()


async def test_late_jobs_become_pending_when_the_cursor_is_moved(stage: Stage) -> None:
    """The snapshot of the new head shows the job, so it would no longer count as late."""
    claimer, leader = await stage.actors(2)
    (job,) = await make_late(claimer, leader)
    await claimer.cancel(await claimer.enqueue())
    assert await leader.advance() == 1
    await stage.audit()
    await served_once(job, claimer, leader, queues=("default",))
    await stage.audit()


async def test_job_committed_after_the_cursor_was_moved_is_late(stage: Stage) -> None:
    claimer, leader = await stage.actors(2)
    producer = await stage.actor()
    (before,) = await claimer.enqueue()
    async with stage.until_end() as end, producer.conn.transaction():
        (job,) = await producer.enqueue()
        (after,) = await claimer.enqueue()
        await claimer.cancel([before, after])
        advancing = await end.enter_async_context(
            leader.stopped_at("advance.after_walk", leader.advance())
        )
    assert advancing.result() == 1
    assert await cursor_of(leader) > job
    await stage.audit()
    await served_once(job, claimer, leader, queues=("default",))
    await stage.audit()


async def test_cursor_does_not_pass_a_job_whose_move_rolls_back(stage: Stage) -> None:
    claimer, mover = await stage.actors(2)
    leader = await stage.actor()
    gone, job = await claimer.enqueue(2)
    await claimer.cancel([gone])
    async with mover.rolled_back():
        assert await mover.relocate(await mover.lock([job]), "other")
        assert await leader.advance() == 1
        assert await cursor_of(leader) == job
    await served_once(job, claimer, leader, queues=("default", "other"))
    await stage.audit()


async def test_job_can_be_moved_while_its_lanes_cursor_is_moved(stage: Stage) -> None:
    """The move locks the row and then reads the head.

    The job is beyond the cursor or pending, as before.
    """
    claimer, leader = await stage.actors(2)
    (late,) = await make_late(claimer, leader)
    gone, job = await claimer.enqueue(2)
    await claimer.cancel([gone])
    mover = await stage.actor()
    async with mover.stopped_at("change.after_locks", mover.move([late, job], "other")) as move:
        assert await leader.advance() == 1
    assert move.result() == {late: "moved", job: "moved"}
    await stage.audit()
    assert await claimer.claim_ids() == []
    assert sorted(await claimer.claim_ids(queue="other")) == sorted([late, job])
