"""A callback is resolved once, whether a response, a timeout, a cancel or a rescue comes first."""

from uuid import UUID

import pytest

from awa.callbacks import service as callbacks
from awa.core.engine.working.claim import ClaimedJob
from tests.concurrency.stage import Actor, Stage
from tests.fixtures.engine import new_job

GONE_S = -1.0  # negative, so that every runtime counts as dead at once


async def registered(actor: Actor, timeout_s: float = 60.0) -> tuple[ClaimedJob, UUID]:
    """Return a running attempt and its callback."""
    await actor.enqueue()
    (job,) = await actor.claim()
    return job, await actor.register(job, timeout_s)


async def resolution_of(actor: Actor, callback: UUID) -> str | None:
    """Return how the callback was resolved."""
    found = await callbacks.get(actor.conn, callback)
    return None if found["resolution"] is None else str(found["resolution"])


async def test_time_out_skips_a_callback_that_is_being_resolved(stage: Stage) -> None:
    worker, bank, leader = await stage.actors(3)
    job, callback = await worker.waiting()
    late = await leader.now(later_s=3600)
    async with bank.stopped_at(
        "callback.after_lock", bank.respond(callback, "complete")
    ) as response:
        assert await leader.time_out(late) == 0
    assert response.result().outcome == "applied"
    assert await leader.time_out(late) == 0
    assert await worker.state(job) == "completed"


async def test_response_after_a_committed_time_out_changes_nothing(stage: Stage) -> None:
    worker, bank, leader = await stage.actors(3)
    job, callback = await worker.waiting()
    late = await leader.now(later_s=3600)
    async with stage.until_end() as go_on, leader.conn.transaction():
        assert await leader.time_out(late) == 1
        response = await go_on.enter_async_context(bank.blocked(bank.respond(callback, "complete")))
    came = response.result()
    assert (came.outcome, came.resolution, came.job_state) == ("resolved", "time_out", "retryable")
    assert await worker.state(job) == "retryable"


@pytest.mark.parametrize("first", ["complete", "fail", "retry", "resume"])
@pytest.mark.parametrize("second", ["complete", "resume"])
async def test_second_response_waits_for_the_first_and_changes_nothing(
    stage: Stage, first: callbacks.Resolution, second: callbacks.Resolution
) -> None:
    worker, bank, late_caller = await stage.actors(3)
    job, callback = await worker.waiting()
    async with stage.until_end() as go_on, bank.conn.transaction():
        assert (await bank.respond(callback, first)).outcome == "applied"
        late = await go_on.enter_async_context(
            late_caller.blocked(late_caller.respond(callback, second))
        )
    came = late.result()
    assert (came.outcome, came.resolution) == ("resolved", first)
    state = {"complete": "completed", "fail": "failed", "retry": "retryable", "resume": "available"}
    assert await worker.state(job) == state[first]
    assert await worker.claim_ids() == ([job] if first == "resume" else [])


async def two_responses(stage: Stage) -> None:
    """Resolve one callback twice; the mutations use this as their test."""
    await test_second_response_waits_for_the_first_and_changes_nothing(stage, "complete", "resume")


async def test_second_response_counts_if_the_first_rolls_back(stage: Stage) -> None:
    worker, bank, other = await stage.actors(3)
    job, callback = await worker.waiting()
    async with stage.until_end() as go_on, bank.rolled_back():
        await bank.respond(callback, "complete")
        late = await go_on.enter_async_context(other.blocked(other.respond(callback, "resume")))
    assert late.result().outcome == "applied"
    assert await worker.claim_ids() == [job]


async def test_response_after_a_cancel_changes_nothing(stage: Stage) -> None:
    worker, bank, operator = await stage.actors(3)
    job, callback = await worker.waiting()
    async with stage.until_end() as go_on, operator.conn.transaction():
        assert await operator.cancel([job]) == [job]
        late = await go_on.enter_async_context(bank.blocked(bank.respond(callback, "complete")))
    came = late.result()
    assert (came.outcome, came.job_state, came.resolution) == ("over", "cancelled", None)
    assert await worker.state(job) == "cancelled"


async def test_response_counts_if_the_cancel_rolls_back(stage: Stage) -> None:
    worker, bank, operator = await stage.actors(3)
    job, callback = await worker.waiting()
    async with stage.until_end() as go_on, operator.rolled_back():
        await operator.cancel([job])
        late = await go_on.enter_async_context(bank.blocked(bank.respond(callback, "complete")))
    assert late.result().outcome == "applied"
    assert await worker.state(job) == "completed"


async def test_cancel_skips_a_job_whose_callback_is_being_resolved(stage: Stage) -> None:
    worker, bank, operator = await stage.actors(3)
    job, callback = await worker.waiting()
    async with bank.stopped_at(
        "callback.after_job", bank.respond(callback, "complete")
    ) as response:
        assert await operator.cancel([job]) == []
        assert await operator.explain([job]) == {job: "locked"}
    assert response.result().outcome == "applied"
    assert await worker.state(job) == "completed"


async def test_attempt_continues_at_once_if_its_callback_is_already_resolved(stage: Stage) -> None:
    worker, bank = await stage.actors(2)
    job, callback = await registered(worker)
    async with stage.until_end() as go_on, bank.conn.transaction():
        assert (await bank.respond(callback, "complete")).outcome == "recorded"
        waits = await go_on.enter_async_context(worker.blocked(worker.wait(job, callback)))
    assert waits.result() == {job.job_id: "completed"}
    assert await worker.state(job.job_id) == "completed"


async def test_response_resumes_an_attempt_that_was_just_starting_to_wait(stage: Stage) -> None:
    worker, bank = await stage.actors(2)
    job, callback = await registered(worker)
    async with stage.until_end() as go_on, worker.conn.transaction():
        assert await worker.wait(job, callback) == {job.job_id: "waiting_external"}
        response = await go_on.enter_async_context(bank.blocked(bank.respond(callback, "complete")))
    assert response.result().outcome == "applied"
    assert await worker.state(job.job_id) == "completed"


async def test_response_is_recorded_if_the_end_of_the_attempt_rolls_back(stage: Stage) -> None:
    worker, bank = await stage.actors(2)
    job, callback = await registered(worker)
    async with stage.until_end() as go_on, worker.rolled_back():
        await worker.wait(job, callback)
        response = await go_on.enter_async_context(bank.blocked(bank.respond(callback, "resume")))
    assert response.result().outcome == "recorded"
    assert await worker.wait(job, callback) == {job.job_id: "available"}
    assert await worker.claim_ids() == [job.job_id]


async def test_rescued_attempt_cannot_start_to_wait_for_its_callback(stage: Stage) -> None:
    worker, leader, bank = await stage.actors(3)
    job, callback = await registered(worker)
    async with stage.until_end() as go_on, leader.conn.transaction():
        assert (await leader.rescue(stale_after_s=GONE_S)).attempts_rescued == 1
        late = await go_on.enter_async_context(worker.blocked(worker.wait(job, callback)))
    assert late.result() == {}
    assert await worker.state(job.job_id) == "retryable"
    assert (await bank.respond(callback, "complete")).outcome == "over"
    assert await worker.state(job.job_id) == "retryable"


async def test_rescue_ignores_an_attempt_that_waits_for_a_callback(stage: Stage) -> None:
    worker, leader = await stage.actors(2)
    job, callback = await registered(worker)
    rescue = leader.rescue(stale_after_s=GONE_S)
    async with leader.stopped_at("rescue.before_finish", rescue) as rescuing:
        assert await worker.wait(job, callback) == {job.job_id: "waiting_external"}
    assert rescuing.result().attempts_rescued == 0
    assert await worker.state(job.job_id) == "waiting_external"


async def test_uncommitted_callback_heartbeat_prevents_the_time_out(stage: Stage) -> None:
    worker, bank, leader = await stage.actors(3)
    job, callback = await worker.waiting()
    late = await leader.now(later_s=120)
    beat = bank.respond(callback, "heartbeat", timeout_s=3600.0)
    async with bank.stopped_at("callback.after_lock", beat):
        assert await leader.time_out(late) == 0
    assert await leader.time_out(late) == 0
    assert await worker.state(job) == "waiting_external"


async def test_response_that_waited_for_a_lock_until_after_the_time_out_is_late(
    stage: Stage,
) -> None:
    """The statement began in time, but the clock is read after the callback is locked."""
    worker, bank, other = await stage.actors(3)
    job, callback = await worker.waiting()
    async with stage.until_end() as go_on, other.conn.transaction():
        came = await other.respond(callback, "heartbeat", timeout_s=0.001)
        assert came.expires_at is not None
        late = await go_on.enter_async_context(bank.blocked(bank.respond(callback, "complete")))
        while await other.now() < came.expires_at:
            pass
    assert late.result().outcome == "late"
    assert await worker.state(job) == "waiting_external"
    assert await resolution_of(worker, callback) is None


async def test_follow_ups_of_a_response_are_inserted_and_rolled_back_with_it(stage: Stage) -> None:
    worker, bank, other = await stage.actors(3)
    job, callback = await worker.waiting()
    note = [new_job("note", "{}", "notes")]
    await callbacks.keep_follow_ups(worker.conn, {callback: (note, [])})
    followed = "SELECT count(*) FROM awa.jobs WHERE kind = 'note'"
    async with stage.until_end() as go_on, bank.rolled_back():
        await bank.respond(callback, "complete")
        assert await bank.fetch(followed) == (1,)
        second = await go_on.enter_async_context(other.blocked(other.respond(callback, "complete")))
    assert second.result().outcome == "applied"
    assert (await bank.respond(callback, "complete")).outcome == "resolved"
    assert await worker.state(job) == "completed"
    assert await worker.fetch(followed) == (1,)


async def test_callback_heartbeat_extends_the_wait_of_an_attempt_that_starts_to_wait(
    stage: Stage,
) -> None:
    worker, bank = await stage.actors(2)
    job, callback = await registered(worker)
    async with stage.until_end() as go_on, bank.conn.transaction():
        came = await bank.respond(callback, "heartbeat", timeout_s=7200.0)
        waits = await go_on.enter_async_context(worker.blocked(worker.wait(job, callback)))
    assert waits.result() == {job.job_id: "waiting_external"}
    assert (await worker.job(job.job_id))["run_at"] == came.expires_at


async def test_time_out_skips_a_job_that_is_being_cancelled(stage: Stage) -> None:
    worker, operator, leader = await stage.actors(3)
    job, callback = await worker.waiting()
    late = await leader.now(later_s=3600)
    async with operator.rolled_back():
        await operator.cancel([job])
        assert await leader.time_out(late) == 0
    assert await leader.time_out(late) == 1
    assert await worker.state(job) == "retryable"
    assert await resolution_of(worker, callback) == "time_out"


async def test_time_out_after_a_cancel_changes_nothing(stage: Stage) -> None:
    worker, operator, leader = await stage.actors(3)
    job, callback = await worker.waiting()
    late = await leader.now(later_s=3600)
    async with leader.stopped_at("callbacks.after_locks", leader.time_out(late)):
        assert await operator.cancel([job]) == [job]
    assert await worker.state(job) == "cancelled"
    assert await resolution_of(worker, callback) == "abandoned"


async def test_attempt_that_starts_to_wait_after_its_time_out_is_retried(
    stage: Stage,
) -> None:
    worker, leader = await stage.actors(2)
    job, callback = await registered(worker, timeout_s=600.0)
    late = await leader.now(later_s=3600)
    async with stage.until_end() as go_on, leader.conn.transaction():
        assert await leader.time_out(late) == 1
        waits = await go_on.enter_async_context(worker.blocked(worker.wait(job, callback)))
    assert waits.result() == {job.job_id: "retryable"}
    errors = (await worker.job(job.job_id))["errors"]
    assert [error["kind"] for error in errors] == ["CallbackTimeout"]


async def test_time_out_skips_an_attempt_that_is_just_starting_to_wait(stage: Stage) -> None:
    worker, leader = await stage.actors(2)
    job, callback = await registered(worker, timeout_s=600.0)
    late = await leader.now(later_s=3600)
    async with worker.stopped_at("finish.after_locks", worker.wait(job, callback)) as waits:
        assert await leader.time_out(late) == 0
    assert waits.result() == {job.job_id: "waiting_external"}
    assert await leader.time_out(late) == 1
    assert await worker.state(job.job_id) == "retryable"


async def test_older_callback_does_not_resume_a_job_that_waits_for_another_one(
    stage: Stage,
) -> None:
    worker, bank = await stage.actors(2)
    job_id, old = await worker.waiting()
    await worker.cancel([job_id])
    await worker.retry([job_id])
    (job,) = await worker.claim()
    await worker.wait(job, await worker.register(job))
    assert (await bank.respond(old, "complete")).outcome == "over"
    assert await worker.state(job_id) == "waiting_external"


async def test_only_a_response_or_a_cancel_ends_the_wait_for_a_callback(stage: Stage) -> None:
    worker, leader = await stage.actors(2)
    job, _ = await worker.waiting()
    assert await leader.promote(await leader.now(later_s=3600)) == 0
    assert await leader.retry([job]) == []
    assert await leader.move([job], "other", 1) == {job: "waiting_external"}
    assert (await worker.job(job))["queue"] == "default"
    assert await worker.state(job) == "waiting_external"
