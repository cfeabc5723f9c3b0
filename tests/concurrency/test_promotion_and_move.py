"""Promotion against move and cancel: a job that becomes due is found wherever it is."""

from datetime import timedelta

from tests.concurrency.scenes import served_once
from tests.concurrency.stage import Actor, Stage

SOON_S = 3600.0


async def schedule(actor: Actor) -> int:
    """Enqueue a job for later."""
    (job,) = await actor.enqueue(run_at=await actor.now(later_s=SOON_S / 2))
    return job


async def promote(actor: Actor) -> int:
    """Promote as if the job were due."""
    return await actor.promote(now=await actor.now(later_s=SOON_S))


async def test_move_skips_a_job_during_its_promotion_and_moves_it_afterwards(stage: Stage) -> None:
    promoter, mover = await stage.actors(2)
    job = await schedule(promoter)
    async with promoter.stopped_at("promote.after_locks", promote(promoter)) as promoting:
        assert await mover.move([job], "other") == {}
    assert promoting.result() == 1
    assert await mover.move([job], "other") == {job: "moved"}
    await served_once(job, mover, queues=("default", "other"))
    await stage.audit()


async def test_moved_job_is_promoted_in_its_new_queue(stage: Stage) -> None:
    promoter, mover = await stage.actors(2)
    job = await schedule(promoter)
    async with mover.stopped_at("change.after_deferred", mover.move([job], "other", 1)) as moving:
        assert await promote(promoter) == 0
    assert moving.result() == {job: "moved"}
    assert await promote(promoter) == 1
    assert (await mover.job(job))["priority"] == 1
    await served_once(job, mover, queues=("default", "other"))
    await stage.audit()


async def test_move_finds_a_job_that_was_promoted_while_it_searched(stage: Stage) -> None:
    promoter, mover = await stage.actors(2)
    job = await schedule(promoter)
    async with stage.until_end() as go_on, promoter.conn.transaction():
        assert await promote(promoter) == 1
        stopped_move = mover.stopped_at("change.after_deferred", mover.move([job], "other"))
        moving = await go_on.enter_async_context(stopped_move)
    assert moving.result() == {job: "moved"}
    await served_once(job, mover, queues=("default", "other"))
    await stage.audit()


async def test_cancel_during_a_promotion_reports_the_job_as_locked(stage: Stage) -> None:
    promoter, canceller = await stage.actors(2)
    job = await schedule(promoter)
    async with promoter.stopped_at("promote.after_locks", promote(promoter)):
        assert await canceller.cancel([job]) == []
        assert await canceller.explain([job]) == {job: "locked"}
    assert await canceller.cancel([job]) == [job]
    assert await canceller.claim_ids() == []
    assert await canceller.state(job) == "cancelled"


async def test_cancelled_job_is_not_promoted(stage: Stage) -> None:
    promoter, canceller = await stage.actors(2)
    job = await schedule(promoter)
    async with canceller.stopped_at("change.after_deferred", canceller.cancel([job])):
        assert await promote(promoter) == 0
    assert await promote(promoter) == 0
    assert await canceller.state(job) == "cancelled"


async def test_two_concurrent_promotions_promote_a_job_once(stage: Stage) -> None:
    first, second = await stage.actors(2)
    job = await schedule(first)
    async with first.stopped_at("promote.after_locks", promote(first)) as promoting:
        assert await promote(second) == 0
    assert promoting.result() == 1
    assert await promote(second) == 0
    await served_once(job, first, queues=("default",))
    await stage.audit()


async def test_job_is_promoted_again_if_its_promotion_rolls_back(stage: Stage) -> None:
    promoter, other = await stage.actors(2)
    job = await schedule(promoter)
    async with promoter.rolled_back():
        assert await promote(promoter) == 1
        assert await other.state(job) == "scheduled"
    assert await promote(other) == 1
    await served_once(job, other, queues=("default",))
    await stage.audit()


async def test_retry_and_promotion_make_a_job_available_once(stage: Stage) -> None:
    promoter, operator = await stage.actors(2)
    job = await schedule(promoter)
    async with promoter.stopped_at("promote.after_locks", promote(promoter)):
        assert await operator.retry([job]) == []
    assert await operator.retry([job]) == []
    await served_once(job, promoter, queues=("default",))
    await stage.audit()


async def test_rescheduled_job_is_not_promoted_at_its_old_time(stage: Stage) -> None:
    """The promotion's snapshot shows a due job, but the row that it locks has a later time."""
    promoter, operator = await stage.actors(2)
    job = await schedule(promoter)
    later = await operator.now(later_s=2 * SOON_S)
    async with operator.conn.transaction():
        await operator.conn.execute(
            "UPDATE awa.deferred_jobs SET run_at = %s WHERE job_id = %s",
            [later + timedelta(seconds=1), job],
        )
        assert await promote(promoter) == 0
    assert await promote(promoter) == 0
    assert await operator.state(job) == "scheduled"
