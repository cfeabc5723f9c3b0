"""Cancel against move: a waiting job is cancelled or moved, in either order."""

from tests.concurrency.scenes import make_late, make_pending
from tests.concurrency.stage import Stage


async def test_cancelled_job_is_not_moved(stage: Stage) -> None:
    canceller, mover = await stage.actors(2)
    (job,) = await canceller.enqueue()
    async with canceller.stopped_at("change.after_locks", canceller.cancel([job])) as cancelling:
        assert await mover.move([job], "other") == {}
    assert cancelling.result() == [job]
    assert await mover.move([job], "other") == {}
    assert await mover.state(job) == "cancelled"


async def test_moved_job_is_cancelled_in_its_new_queue(stage: Stage) -> None:
    canceller, mover = await stage.actors(2)
    (job,) = await canceller.enqueue()
    async with mover.stopped_at("change.after_locks", mover.move([job], "other")) as moving:
        assert await canceller.cancel([job]) == []
    assert moving.result() == {job: "moved"}
    assert await canceller.cancel([job]) == [job]
    assert await mover.claim_ids(queue="other") == []
    assert await mover.state(job) == "cancelled"


async def test_cancel_wins_between_the_snapshot_and_the_lock_of_a_move(stage: Stage) -> None:
    canceller, mover = await stage.actors(2)
    (job,) = await canceller.enqueue()
    await stage.open_inner_point("change.in_locks")
    async with mover.stopped_at("change.in_locks", mover.move([job], "other")) as moving:
        assert await canceller.cancel([job]) == [job]
    assert moving.result() == {}
    assert await mover.state(job) == "cancelled"


async def test_move_wins_between_the_snapshot_and_the_lock_of_a_cancel(stage: Stage) -> None:
    canceller, mover = await stage.actors(2)
    (job,) = await canceller.enqueue()
    await stage.open_inner_point("change.in_locks")
    async with canceller.stopped_at("change.in_locks", canceller.cancel([job])) as cancelling:
        assert await mover.move([job], "other") == {job: "moved"}
    assert cancelling.result() == []
    assert await mover.state(job) == "available"
    assert await canceller.cancel([job]) == [job]


async def test_job_with_a_pending_position_can_be_cancelled(stage: Stage) -> None:
    """The cursor has passed the job, but it still waits.

    If the cancel were rejected as too late, the job would run.
    """
    claimer, canceller = await stage.actors(2)
    (job,) = await make_pending(claimer, canceller)
    assert await canceller.cancel([job]) == [job]
    assert await claimer.claim_ids() == []
    assert await claimer.state(job) == "cancelled"


async def test_late_job_can_be_cancelled(stage: Stage) -> None:
    claimer, canceller, producer = await stage.actors(3)
    (job,) = await make_late(claimer, producer)
    assert await canceller.cancel([job]) == [job]
    assert await claimer.claim_ids() == []
    assert await claimer.state(job) == "cancelled"


async def test_job_waits_on_if_its_cancel_rolls_back(stage: Stage) -> None:
    claimer, canceller = await stage.actors(2)
    (job,) = await claimer.enqueue()
    async with canceller.rolled_back():
        assert await canceller.cancel([job]) == [job]
    assert await claimer.state(job) == "available"
    assert await claimer.claim_ids() == [job]
