"""Claim against move: the session that locks the job's row first gets it."""

import pytest

from tests.concurrency.scenes import (
    cursor_of,
    make_late,
    make_pending,
    move_cursor_past,
    served_once,
)
from tests.concurrency.stage import Stage


@pytest.mark.lanes
async def test_claimed_job_is_not_moved(stage: Stage) -> None:
    claimer, mover = await stage.actors(2)
    (job,) = await claimer.enqueue()
    async with claimer.stopped_at("claim.before_tombstones", claimer.claim_ids()) as claiming:
        assert await mover.move([job], "other") == {}
    assert claiming.result() == [job]
    assert await mover.claim_ids(queue="other") == []
    await stage.audit()


async def test_moved_job_is_not_claimed_from_its_old_lane(stage: Stage) -> None:
    claimer, mover = await stage.actors(2)
    (job,) = await claimer.enqueue()
    async with mover.stopped_at("change.after_locks", mover.move([job], "other")) as moving:
        assert await claimer.claim_ids() == []
    assert moving.result() == {job: "moved"}
    await served_once(job, claimer, mover, queues=("default", "other"))
    await stage.audit()


async def test_job_locked_by_a_move_is_not_claimed(stage: Stage) -> None:
    claimer, mover = await stage.actors(2)
    (job,) = await claimer.enqueue()
    async with mover.conn.transaction():
        await mover.relocate(await mover.lock([job]), "other")
        assert await claimer.claim_ids() == []
    await served_once(job, claimer, mover, queues=("default", "other"))
    await stage.audit()


async def test_pending_job_locked_by_a_move_is_not_claimed(stage: Stage) -> None:
    claimer, mover = await stage.actors(2)
    (job,) = await make_pending(claimer, mover)
    async with mover.conn.transaction():
        await mover.relocate(await mover.lock([job]), "other")
        assert await claimer.claim_ids() == []
    await served_once(job, claimer, mover, queues=("default", "other"))
    await stage.audit()


@pytest.mark.lanes
async def test_move_wins_between_the_snapshot_and_the_lock_of_a_claim(
    stage: Stage,
) -> None:
    claimer, mover = await stage.actors(2)
    (job,) = await claimer.enqueue()
    await stage.open_inner_point("claim.in_window")
    async with claimer.stopped_at("claim.in_window", claimer.claim_ids()) as claiming:
        assert await mover.move([job], "other") == {job: "moved"}
    assert claiming.result() == []
    await served_once(job, claimer, mover, queues=("default", "other"))
    await stage.audit()


@pytest.mark.lanes
async def test_move_of_the_job_at_the_cursor_wins_against_a_claim(stage: Stage) -> None:
    claimer, mover = await stage.actors(2)
    assert await claimer.enqueue() == await claimer.claim_ids()
    (job,) = await claimer.enqueue()
    async with claimer.stopped_at("claim.after_snapshot", claimer.claim_ids()) as claiming:
        assert await mover.move([job], "other") == {job: "moved"}
    assert claiming.result() == []
    await stage.audit()


@pytest.mark.lanes
async def test_move_of_a_pending_job_wins_between_the_snapshot_and_the_lock_of_a_claim(
    stage: Stage,
) -> None:
    claimer, mover = await stage.actors(2)
    (job,) = await make_pending(claimer, mover)
    await stage.open_inner_point("claim.in_due")
    async with claimer.stopped_at("claim.in_due", claimer.claim_ids()) as claiming:
        assert await mover.move([job], "other") == {job: "moved"}
    assert claiming.result() == []
    await served_once(job, claimer, mover, queues=("default", "other"))
    await stage.audit()


@pytest.mark.lanes
async def test_move_of_a_late_job_wins_between_the_snapshot_and_the_lock_of_a_claim(
    stage: Stage,
) -> None:
    claimer, mover, producer = await stage.actors(3)
    (job,) = await make_late(claimer, producer)
    await stage.open_inner_point("claim.in_due")
    async with claimer.stopped_at("claim.in_due", claimer.claim_ids()) as claiming:
        assert await mover.move([job], "other") == {job: "moved"}
    assert claiming.result() == []
    await served_once(job, claimer, mover, queues=("default", "other"))
    await stage.audit()


async def test_claim_wins_between_the_snapshot_and_the_lock_of_a_move(
    stage: Stage,
) -> None:
    claimer, mover = await stage.actors(2)
    (job,) = await claimer.enqueue()
    await stage.open_inner_point("change.in_locks")
    async with mover.stopped_at("change.in_locks", mover.move([job], "other")) as moving:
        assert await claimer.claim_ids() == [job]
    assert moving.result() == {}
    assert await mover.claim_ids(queue="other") == []
    await stage.audit()


async def test_job_is_claimed_next_if_its_move_rolls_back(stage: Stage) -> None:
    claimer, mover = await stage.actors(2)
    job, next_job = await claimer.enqueue(2)
    async with mover.rolled_back():
        await mover.lock([job])
        assert await claimer.claim_ids() == [next_job]
    await served_once(job, claimer, queues=("default",))
    await stage.audit()


async def test_pending_job_that_is_locked_again_stays_pending(stage: Stage) -> None:
    claimer, mover = await stage.actors(2)
    (job,) = await make_pending(claimer, mover)
    async with mover.rolled_back():
        await mover.lock([job])
        await move_cursor_past(claimer)
    await served_once(job, claimer, queues=("default",))
    await stage.audit()


async def test_pending_job_beyond_the_claim_limit_stays_pending(stage: Stage) -> None:
    claimer, mover = await stage.actors(2)
    first, second = await make_pending(claimer, mover, jobs=2)
    assert await claimer.claim_ids(limit=1) == [first]
    await served_once(second, claimer, queues=("default",))
    await stage.audit()


@pytest.mark.lanes
async def test_locked_job_stays_pending_when_the_head_of_an_idle_lane_is_renewed(
    stage: Stage,
) -> None:
    """The head of an idle lane is renewed after many positions were used elsewhere."""
    claimer, mover = await stage.actors(2)
    (job,) = await claimer.enqueue()
    async with mover.rolled_back():
        await mover.lock([job])
        await claimer.enqueue(5_100, queue="elsewhere")
        assert await claimer.claim_ids() == []
        assert await cursor_of(claimer) > 5_000
    await served_once(job, claimer, queues=("default",))
    await stage.audit()


@pytest.mark.lanes
async def test_pending_job_is_shown_as_waiting(stage: Stage) -> None:
    claimer, mover = await stage.actors(2)
    (job,) = await make_pending(claimer, mover)
    assert await cursor_of(claimer) > job
    assert await claimer.state(job) == "available"
