"""An attempt ends once: finish against finish, rescue, cancel and heartbeat, in both orders."""

from awa.core.engine.maintaining.maintenance_tasks import record_on_failed_kinds, take_pending_hooks
from awa.core.engine.working.claim import ClaimedJob
from awa.core.engine.working.finish import complete
from tests.concurrency.stage import Actor, Stage

OPEN_ATTEMPTS = "SELECT count(*) FROM awa.attempts"
GONE_S = -1.0  # negative, so that every runtime counts as dead at once


async def running(actor: Actor) -> ClaimedJob:
    """Return a job that the actor has claimed."""
    await actor.enqueue()
    (job,) = await actor.claim()
    return job


async def test_second_finish_of_an_attempt_waits_and_changes_nothing(stage: Stage) -> None:
    worker, again = await stage.actors(2)
    again.runtime_id = worker.runtime_id
    job = await running(worker)
    async with stage.until_end() as go_on, worker.conn.transaction():
        assert await worker.finish([job]) == {job.job_id: "completed"}
        late = await go_on.enter_async_context(again.blocked(again.finish([job], "failed")))
    assert late.result() == {}
    assert await worker.state(job.job_id) == "completed"


async def completes(actor: Actor, job: ClaimedJob) -> bool:
    """Complete one attempt as a worker does, and return whether it was still the actor's."""
    attempt = [job.lane_id], [job.claim_no], [job.lane_seq]
    return not await complete(actor.conn, actor.runtime_id, *attempt)


async def test_single_completion_waits_for_a_rescue_and_changes_nothing(stage: Stage) -> None:
    worker, leader = await stage.actors(2)
    job = await running(worker)
    async with stage.until_end() as go_on, leader.conn.transaction():
        assert (await leader.rescue(stale_after_s=GONE_S)).attempts_rescued == 1
        late = await go_on.enter_async_context(worker.blocked(completes(worker, job)))
    assert not late.result()
    await stage.audit()


async def test_finish_waits_for_a_single_completion_and_changes_nothing(stage: Stage) -> None:
    worker, again = await stage.actors(2)
    job = await running(worker)
    await worker.heartbeat([job])
    assert not await completes(again, job)  # another runtime
    again.runtime_id = worker.runtime_id
    async with stage.until_end() as go_on, worker.conn.transaction():
        assert await completes(worker, job)
        assert await worker.fetch(OPEN_ATTEMPTS) == (0,)
        late = await go_on.enter_async_context(again.blocked(again.finish([job], "failed")))
    assert late.result() == {}
    await stage.audit()


async def test_single_completion_releases_a_unique_key(stage: Stage) -> None:
    (worker,) = await stage.actors(1)
    await worker.enqueue_unique()
    assert await completes(worker, *await worker.claim())
    assert await worker.fetch("SELECT count(*) FROM awa.unique_keys") == (0,)


async def test_second_finish_counts_if_the_first_rolls_back(stage: Stage) -> None:
    worker, again = await stage.actors(2)
    again.runtime_id = worker.runtime_id
    job = await running(worker)
    async with stage.until_end() as go_on, worker.rolled_back():
        assert await worker.finish([job]) == {job.job_id: "completed"}
        late = await go_on.enter_async_context(again.blocked(again.finish([job], "failed")))
    assert late.result() == {job.job_id: "failed"}
    assert await worker.state(job.job_id) == "failed"


async def test_finish_of_several_jobs_skips_only_those_that_have_already_ended(
    stage: Stage,
) -> None:
    worker, again = await stage.actors(2)
    again.runtime_id = worker.runtime_id
    await worker.enqueue(3)
    first, second, third = await worker.claim()
    async with stage.until_end() as go_on, worker.conn.transaction():
        await worker.finish([second], "failed")
        batch = again.finish([first, second, third], "retried")
        late = await go_on.enter_async_context(again.blocked(batch))
    assert late.result() == {first.job_id: "retryable", third.job_id: "retryable"}
    assert await worker.states([first.job_id, second.job_id]) == ["retryable", "failed"]


async def test_late_finish_of_a_rescued_attempt_changes_nothing(stage: Stage) -> None:
    worker, leader = await stage.actors(2)
    job = await running(worker)
    async with stage.until_end() as go_on, leader.conn.transaction():
        assert (await leader.rescue(stale_after_s=GONE_S)).attempts_rescued == 1
        late = await go_on.enter_async_context(worker.blocked(worker.finish([job])))
    assert late.result() == {}
    row = await worker.job(job.job_id)
    assert (row["state"], row["attempt"], len(row["errors"])) == ("retryable", 1, 1)
    await stage.audit()


async def test_rescue_ignores_an_attempt_that_has_just_finished(stage: Stage) -> None:
    worker, leader = await stage.actors(2)
    job = await running(worker)
    rescue = leader.rescue(stale_after_s=GONE_S)
    async with leader.stopped_at("rescue.before_finish", rescue) as rescuing:
        assert await worker.finish([job]) == {job.job_id: "completed"}
    assert rescuing.result().attempts_rescued == 0
    row = await worker.job(job.job_id)
    assert (row["state"], row["errors"]) == ("completed", [])
    await stage.audit()


async def test_job_failed_by_its_worker_leaves_no_pending_follow_up(stage: Stage) -> None:
    """The worker inserts the follow-ups in the transaction that ends the attempt."""
    worker, leader = await stage.actors(2)
    await record_on_failed_kinds(worker.conn, worker.runtime_id, ["k"])
    await worker.enqueue(2, max_attempts=1)
    first, second = await worker.claim()
    rescue = leader.rescue(stale_after_s=GONE_S)
    async with leader.stopped_at("rescue.before_finish", rescue):
        assert await worker.finish([first], "failed") == {first.job_id: "failed"}
    owed = await take_pending_hooks(leader.conn, ["k"], max_rows=9)
    assert [row["id"] for row in owed] == [second.job_id]
    await stage.audit()


async def test_two_concurrent_rescues_end_an_attempt_once(stage: Stage) -> None:
    worker, leader, old_leader = await stage.actors(3)
    job = await running(worker)
    old_rescue = old_leader.rescue(stale_after_s=GONE_S)
    async with old_leader.stopped_at("rescue.before_finish", old_rescue) as late:
        pass
    assert late.result().attempts_rescued == 1
    assert (await leader.rescue(stale_after_s=GONE_S)).attempts_rescued == 0
    row = await worker.job(job.job_id)
    assert (row["state"], row["attempt"], len(row["errors"])) == ("retryable", 1, 1)


async def test_finish_after_a_cancel_changes_nothing(stage: Stage) -> None:
    worker, operator = await stage.actors(2)
    job = await running(worker)
    async with stage.until_end() as go_on, operator.conn.transaction():
        assert await operator.cancel_running([job.job_id]) == [job.job_id]
        late = await go_on.enter_async_context(worker.blocked(worker.finish([job])))
    assert late.result() == {}
    assert await worker.state(job.job_id) == "cancelled"


async def test_cancel_after_a_finish_changes_nothing(stage: Stage) -> None:
    worker, operator = await stage.actors(2)
    job = await running(worker)
    async with stage.until_end() as go_on, worker.conn.transaction():
        await worker.finish([job])
        cancel = operator.blocked(operator.cancel_running([job.job_id]))
        late = await go_on.enter_async_context(cancel)
    assert late.result() == []
    assert await worker.state(job.job_id) == "completed"


async def test_heartbeat_does_not_record_an_attempt_that_is_ending(stage: Stage) -> None:
    worker, sender = await stage.actors(2)
    sender.runtime_id = worker.runtime_id
    job = await running(worker)
    async with stage.until_end() as go_on, worker.conn.transaction():
        await worker.finish([job])
        beating = await go_on.enter_async_context(sender.blocked(sender.heartbeat([job])))
    assert beating.result().lost == [job.lane_seq]
    assert await sender.fetch(OPEN_ATTEMPTS) == (0,)


async def test_finish_removes_what_a_heartbeat_has_just_recorded(stage: Stage) -> None:
    worker, sender = await stage.actors(2)
    sender.runtime_id = worker.runtime_id
    job = await running(worker)
    async with stage.until_end() as go_on, sender.conn.transaction():
        assert (await sender.heartbeat([job])).lost == []
        ending = await go_on.enter_async_context(worker.blocked(worker.finish([job])))
    assert ending.result() == {job.job_id: "completed"}
    assert await sender.fetch(OPEN_ATTEMPTS) == (0,)


async def test_heartbeat_during_a_rescue_reports_that_the_runtime_is_dead(stage: Stage) -> None:
    worker, leader = await stage.actors(2)
    job = await running(worker)
    async with stage.until_end() as go_on, leader.conn.transaction():
        assert (await leader.rescue(stale_after_s=GONE_S)).runtimes_declared_dead == 2
        beating = await go_on.enter_async_context(worker.blocked(worker.heartbeat([job])))
    assert not beating.result().alive


async def test_rescue_does_not_declare_a_runtime_dead_after_its_heartbeat(stage: Stage) -> None:
    worker, leader = await stage.actors(2)
    job = await running(worker)
    long_after = await leader.now(later_s=3600)
    async with worker.rolled_back():
        assert (await worker.heartbeat([job])).alive
        rescued = await leader.rescue(stale_after_s=60.0, now=long_after)
        assert rescued.attempts_rescued == 0
    assert await worker.finish([job]) == {job.job_id: "completed"}


async def test_claim_committed_after_its_runtime_was_declared_dead_is_rescued(
    stage: Stage,
) -> None:
    worker, leader = await stage.actors(2)
    (job,) = await worker.enqueue()
    async with worker.conn.transaction():
        (claimed,) = await worker.claim()
        assert await leader.rescue(stale_after_s=GONE_S) == (2, 0, 0)
    assert (await leader.rescue(stale_after_s=GONE_S)).attempts_rescued == 1
    assert await worker.finish([claimed]) == {}
    assert await worker.state(job) == "retryable"
