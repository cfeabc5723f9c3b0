"""Concurrency keys: two concurrent actions never exceed the limit or forget a waiting job."""

import pytest

from awa.core.engine.working.finish import complete
from tests.concurrency.stage import Actor, Stage

PLACES = """
    SELECT count(*), count(DISTINCT a.job_id),
        count(*) FILTER (WHERE j.state NOT IN ('available', 'running'))
      FROM awa.concurrency_admissions a LEFT JOIN awa.jobs j ON j.id = a.job_id
"""


async def settled(stage: Stage, actor: Actor, *, left: list[int], limit: int = 1) -> None:
    """Check that the remaining jobs are claimed once, within the limit."""
    await stage.audit()
    served: list[int] = []
    while True:
        await actor.admit()
        used, jobs, wrong = await stage.fetch(PLACES)
        assert used == jobs <= limit
        assert wrong == 0
        batch = await actor.claim()
        if not batch:
            break
        assert len(batch) <= limit
        served += [job.job_id for job in batch]
        await actor.finish(batch)
    assert sorted(served) == sorted(left)
    assert await stage.fetch(PLACES) == (0, 0, 0)
    await stage.audit()


async def test_second_of_two_concurrent_enqueues_waits_for_its_concurrency_key(
    stage: Stage,
) -> None:
    first, second = await stage.actors(2)
    async with first.stopped_at("admit.before_lock", first.enqueue_keyed()) as enqueueing:
        (quick,) = await second.enqueue_keyed()
    assert await second.claim_ids() == [quick]
    (slow,) = enqueueing.result()
    assert await first.claim_ids() == []
    await second.cancel_running([quick])
    await settled(stage, first, left=[slow])


async def test_open_enqueue_uses_one_permit_of_its_key_and_delays_no_other_job(
    stage: Stage,
) -> None:
    slow, quick = await stage.actors(2)
    await quick.conn.execute("SET lock_timeout = '10s'")
    async with slow.conn.transaction():
        (first,) = await slow.enqueue_keyed(limit=2)
        second, third = await quick.enqueue_keyed(2, limit=2)
        jobs = await quick.claim()
        assert [job.job_id for job in jobs] == [second]
        await quick.finish(jobs)
        jobs = await quick.claim()
        assert [job.job_id for job in jobs] == [third]
        await quick.finish(jobs)
    await settled(stage, quick, left=[first], limit=2)


async def test_open_enqueue_does_not_lock_a_permit_that_is_in_use(stage: Stage) -> None:
    slow, quick = await stage.actors(2)
    await quick.enqueue_keyed(limit=2)
    async with slow.conn.transaction():
        await slow.enqueue_keyed(limit=2)
        await quick.finish(await quick.claim())
        later = await quick.enqueue_keyed(limit=2)
        assert await quick.claim_ids() == later


async def test_permit_is_free_again_if_the_admission_rolls_back(stage: Stage) -> None:
    first, second = await stage.actors(2)
    async with first.rolled_back():
        await first.enqueue_keyed()
        (job,) = await second.enqueue_keyed()
        assert await second.claim_ids() == []
    assert await second.admit() == 1
    await settled(stage, second, left=[job])


async def test_job_enqueued_while_a_permit_becomes_free_is_admitted(stage: Stage) -> None:
    """The ending attempt saw no waiting job, and the enqueue saw no free place."""
    worker, producer = await stage.actors(2)
    await worker.enqueue_keyed()
    jobs = await worker.claim()
    async with worker.stopped_at("release.before_end", worker.finish(jobs)):
        (job,) = await producer.enqueue_keyed()
    assert await producer.claim_ids() == []
    assert await producer.admit() == 1
    await settled(stage, producer, left=[job])


async def test_ending_attempt_admits_a_job_that_was_committed_before_it_looked(
    stage: Stage,
) -> None:
    worker, producer = await stage.actors(2)
    await worker.enqueue_keyed()
    jobs = await worker.claim()
    async with worker.stopped_at("finish.after_locks", worker.finish(jobs)):
        (job,) = await producer.enqueue_keyed()
    assert await producer.claim_ids() == [job]
    await producer.cancel_running([job])
    await settled(stage, producer, left=[])


async def test_job_enqueued_after_an_attempt_has_ended_is_available_at_once(stage: Stage) -> None:
    worker, producer = await stage.actors(2)
    await worker.enqueue_keyed()
    jobs = await worker.claim()
    async with producer.stopped_at(
        "enqueue.before_admission", producer.enqueue_keyed()
    ) as enqueueing:
        await worker.finish(jobs)
    assert await worker.claim_ids() == enqueueing.result()
    await worker.cancel_running(enqueueing.result())
    await settled(stage, worker, left=[])


async def test_two_ending_attempts_admit_a_waiting_job_once(stage: Stage) -> None:
    first, second, producer = await stage.actors(3)
    *_, job = await producer.enqueue_keyed(3, limit=2)
    one, other = await first.claim(limit=1), await second.claim(limit=1)
    async with first.stopped_at("release.after_parked", first.finish(one)):
        await second.finish(other)
    assert await stage.fetch(PLACES) == (1, 1, 0)
    await settled(stage, producer, left=[job], limit=2)


async def test_admission_maintenance_task_and_an_enqueue_admit_a_waiting_job_once(
    stage: Stage,
) -> None:
    """No job has a place at that time, as after a rollback."""
    maintenance_task, producer = await stage.actors(2)
    async with maintenance_task.rolled_back():
        for _ in range(3):
            await maintenance_task.enqueue_keyed(limit=3)
        (parked,) = await producer.enqueue_keyed(limit=3)
    async with maintenance_task.stopped_at("admit.after_parked", maintenance_task.admit()):
        (late,) = await producer.enqueue_keyed(limit=3)
    assert await stage.fetch(PLACES) == (2, 2, 0)
    await settled(stage, producer, left=[parked, late], limit=3)


async def test_promoted_job_waits_for_its_concurrency_key(stage: Stage) -> None:
    leader, producer = await stage.actors(2)
    (later,) = await producer.enqueue_keyed(run_at=await producer.now(later_s=3600))
    soon = await producer.now(later_s=3601)
    async with leader.stopped_at("promote.after_locks", leader.promote(soon)) as promoting:
        (now,) = await producer.enqueue_keyed()
    assert promoting.result() == 1
    assert await producer.claim_ids() == [now]
    assert await leader.promote(soon) == 0
    assert await producer.claim_ids() == []
    await producer.cancel_running([now])
    await settled(stage, producer, left=[later])


async def test_job_promoted_first_gets_the_permit_of_its_concurrency_key(stage: Stage) -> None:
    leader, producer = await stage.actors(2)
    (later,) = await producer.enqueue_keyed(run_at=await producer.now(later_s=3600))
    soon = await producer.now(later_s=3601)
    async with producer.stopped_at("admit.before_lock", producer.enqueue_keyed()) as enqueueing:
        assert await leader.promote(soon) == 1
    assert await producer.claim_ids() == [later]
    assert await leader.retry(enqueueing.result()) == []
    assert await producer.claim_ids() == []
    await producer.cancel_running([later])
    await settled(stage, producer, left=enqueueing.result())


async def test_cancelled_job_hands_its_permit_to_the_next_when_the_cancel_commits(
    stage: Stage,
) -> None:
    canceller, claimer = await stage.actors(2)
    first, second = await claimer.enqueue_keyed(2)
    async with canceller.conn.transaction():
        assert await canceller.cancel([first]) == [first]
        assert await claimer.claim_ids() == []
    assert await claimer.claim_ids() == [second]
    await claimer.cancel_running([second])
    await settled(stage, claimer, left=[])


async def test_permit_is_not_handed_to_a_job_that_is_cancelled_too(stage: Stage) -> None:
    (actor,) = await stage.actors(1)
    *cancelled, third = await actor.enqueue_keyed(3)
    assert await actor.cancel(cancelled) == cancelled
    assert await actor.claim_ids() == [third]
    await actor.cancel_running([third])
    await settled(stage, actor, left=[])


async def test_permits_do_not_change_if_a_cancel_rolls_back(stage: Stage) -> None:
    canceller, claimer = await stage.actors(2)
    first, second = await claimer.enqueue_keyed(2)
    async with canceller.rolled_back():
        assert await canceller.cancel([first]) == [first]
    await settled(stage, claimer, left=[first, second])


async def test_attempt_keeps_its_permit_if_its_end_rolls_back(stage: Stage) -> None:
    worker, other = await stage.actors(2)
    first, second = await worker.enqueue_keyed(2)
    jobs = await worker.claim()
    async with worker.rolled_back():
        await worker.finish(jobs)
        assert await other.admit() == 0
        assert await other.claim_ids() == []
    assert await other.claim_ids() == []
    await worker.finish(jobs)
    assert await other.state(first) == "completed"
    await settled(stage, other, left=[second])


async def test_rescue_and_finish_of_one_attempt_free_its_permit_once(stage: Stage) -> None:
    worker, leader, other = await stage.actors(3)
    *_, second, third = await worker.enqueue_keyed(3)
    jobs = await worker.claim()
    await worker.conn.execute(
        "UPDATE awa.runtimes SET heartbeat_at = '2000-01-01' WHERE id = %s", [worker.runtime_id]
    )
    async with leader.stopped_at("rescue.before_finish", leader.rescue()):
        await worker.finish(jobs)
    assert await stage.fetch(PLACES) == (1, 1, 0)
    await settled(stage, other, left=[second, third])


async def test_jobs_cancelled_in_one_call_do_not_admit_each_other(stage: Stage) -> None:
    actor = await stage.actor()
    ids = await actor.enqueue_keyed(4)
    assert await actor.cancel(ids[:3]) == ids[:3]
    await settled(stage, actor, left=ids[3:])


async def test_job_handed_back_at_shutdown_keeps_its_permit(stage: Stage) -> None:
    actor = await stage.actor()
    first, second = await actor.enqueue_keyed(2)
    await actor.finish(await actor.claim(), "returned")
    assert await actor.claim_ids() == [first]
    await actor.cancel_running([first])
    await settled(stage, actor, left=[second])


async def test_completed_job_hands_its_permit_to_the_next(stage: Stage) -> None:
    actor = await stage.actor()
    _first, second = await actor.enqueue_keyed(2)
    (job,) = await actor.claim()
    await complete(actor.conn, actor.runtime_id, [job.lane_id], [job.claim_no], [job.lane_seq])
    assert await actor.claim_ids() == [second]
    await actor.cancel_running([second])
    await settled(stage, actor, left=[])


async def test_set_of_completions_frees_one_permit_and_hands_on_another(stage: Stage) -> None:
    actor = await stage.actor()
    await actor.enqueue_keyed(key="idle")
    _first, second = await actor.enqueue_keyed(2, key="busy")
    await actor.finish(await actor.claim())
    assert await actor.claim_ids() == [second]
    assert await stage.fetch(PLACES) == (1, 1, 0)


async def test_repeated_completion_does_not_free_the_permit_of_a_later_attempt(
    stage: Stage,
) -> None:
    actor = await stage.actor()
    (job,) = await actor.enqueue_keyed()
    first_attempt = await actor.claim()
    await actor.finish(first_attempt, "returned")
    assert await actor.claim_ids() == [job]
    assert await actor.finish(first_attempt) == {}
    await actor.enqueue_keyed()
    assert await actor.claim_ids() == []


async def test_job_with_a_lower_limit_waits_until_fewer_jobs_of_its_key_run(stage: Stage) -> None:
    actor = await stage.actor()
    await actor.enqueue_keyed(3, limit=3)
    (strict,) = await actor.enqueue_keyed(1, limit=1)
    first, second, third = await actor.claim()
    await actor.finish([third])
    await actor.finish([first])
    assert await actor.claim_ids() == []
    await actor.finish([second])
    assert await actor.claim_ids() == [strict]
    await actor.cancel_running([strict])
    await settled(stage, actor, left=[])


@pytest.mark.lanes
async def test_running_job_keeps_its_permit_when_its_slot_is_pruned(stage: Stage) -> None:
    worker, leader = await stage.actors(2)
    _first, second = await worker.enqueue_keyed(2)
    jobs = await worker.claim()
    assert await leader.rotate() == "rotated"
    assert await leader.prune() == "pruned"
    assert await leader.admit() == 0
    await complete(
        worker.conn, worker.runtime_id, [jobs[0].lane_id], [jobs[0].claim_no], [jobs[0].lane_seq]
    )
    await settled(stage, leader, left=[second])


async def test_new_job_leaves_a_free_permit_to_a_parked_job(stage: Stage) -> None:
    first, second = await stage.actors(2)
    async with first.rolled_back():
        await first.enqueue_keyed()
        parked = await second.enqueue_keyed()
    await second.enqueue_keyed()
    assert await second.claim_ids() == parked


async def test_new_job_with_a_lower_limit_waits_although_its_permit_is_free(stage: Stage) -> None:
    actor = await stage.actor()
    await actor.enqueue_keyed(2, limit=2)
    first, _ = await actor.claim()
    await actor.finish([first])
    await actor.enqueue_keyed(limit=1)
    assert await actor.claim_ids() == []


@pytest.mark.lanes
async def test_jobs_of_two_slots_hand_on_their_permits(stage: Stage) -> None:
    actor = await stage.actor()
    await actor.enqueue_keyed(limit=2)
    assert await actor.rotate() == "rotated"
    _, *parked = await actor.enqueue_keyed(3, limit=2)
    await actor.finish(await actor.claim())
    assert await actor.claim_ids() == parked
