"""Unfinished jobs leave a closed slot early, whatever happens to them meanwhile."""

import pytest

from tests.concurrency.stage import Actor, Stage

pytestmark = pytest.mark.lanes

KEEP_S = 3600
SLOT_OF = "SELECT slot FROM awa.ready_entries WHERE job_id = %s"


async def close_young_slot(actor: Actor) -> None:
    await actor.enqueue(queue="other")
    await actor.finish(await actor.claim(queue="other"))
    assert await actor.rotate() == "rotated"


async def test_jobs_that_change_before_the_lock_keep_their_new_state(stage: Stage) -> None:
    worker, leader = await stage.actors(2)
    jobs = await worker.enqueue(4)
    await close_young_slot(worker)
    async with leader.stopped_at("clear.before_lock", leader.prune(keep_s=KEEP_S)):
        completed, running = await worker.claim(2)
        await worker.finish([completed])
        await worker.cancel([jobs[2]])
    assert await worker.states(jobs) == ["completed", "running", "cancelled", "available"]
    assert [await worker.fetch(SLOT_OF, job) for job in jobs] == [(0,), (1,), (0,), (1,)]
    assert await worker.finish([running]) == {jobs[1]: "completed"}


async def test_job_is_not_carried_while_its_attempt_ends(stage: Stage) -> None:
    worker, leader = await stage.actors(2)
    (job,) = await worker.enqueue()
    claimed = await worker.claim()
    await close_young_slot(worker)
    async with worker.stopped_at("finish.after_locks", worker.finish(claimed)):
        assert await leader.prune(keep_s=KEEP_S) == "busy"
    assert await worker.state(job) == "completed"


async def test_job_is_not_carried_during_a_claim(stage: Stage) -> None:
    worker, leader = await stage.actors(2)
    jobs = await worker.enqueue()
    await close_young_slot(worker)
    async with worker.stopped_at("claim.after_snapshot", worker.claim_ids()) as claiming:
        assert await leader.prune(keep_s=KEEP_S) == "busy"
    assert claiming.result() == jobs


async def test_job_committed_after_the_search_is_carried_in_the_next_round(stage: Stage) -> None:
    producer, leader = await stage.actors(2)
    async with producer.conn.transaction():
        (job,) = await producer.enqueue()
        await close_young_slot(leader)
        assert await leader.prune(keep_s=KEEP_S) == "young"
    assert await leader.prune(keep_s=KEEP_S) == "young"
    assert await leader.fetch(SLOT_OF, job) == (1,)


async def test_claim_of_two_slots_counts_its_running_jobs_after_a_carry(stage: Stage) -> None:
    worker = await stage.actor()
    await worker.limit(max_running=3)
    await worker.enqueue_unique()
    await close_young_slot(worker)
    await worker.enqueue(10)
    unique, *_ = await worker.claim()
    assert await worker.prune() == "pruned"
    assert await worker.finish([unique]) == {unique.job_id: "completed"}
    assert len(await worker.claim()) == 1
    await stage.audit()
