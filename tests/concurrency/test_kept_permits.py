"""A handler that outlives its attempt keeps the permit of its concurrency key."""

import pytest

from awa.jobs.cli import live_status
from awa.monitoring.diagnosing.diagnosis import examine

ERRORS = {
    "timeout": {"error": "late", "kind": "TimeoutError", "still_running": True},
    "deadline": {"error": "late", "kind": "DeadlineExceeded"},
    "thread": {"error": "gave up", "kind": "OSError", "keeps_key": True},
}


async def interrupt(worker, how="cancellation"):
    """End the attempt of the first job while its handler goes on, and return its claim."""
    await worker.conn.execute("UPDATE awa.runtimes SET releases_turns = true")
    (job,) = await worker.claim(limit=1, deadline_s=3_600)
    if how == "cancellation":
        await worker.cancel_running([job.job_id])
    elif how == "rescue":
        await worker.rescue(stale_after_s=1e6, now=await worker.now(later_s=7_200))
    else:
        await worker.finish([job], "retried", error=ERRORS[how], delay_s=0)
    return job


async def end_handler(worker, job):
    await worker.fetch("SELECT awa.release_turns(%s, %s)", worker.runtime_id, [job.lane_seq])


async def next_ids(worker):
    await worker.promote(now=await worker.now(later_s=86_400))
    await worker.admit()
    return await worker.claim_ids()


@pytest.mark.parametrize("how", [*ERRORS, "cancellation", "rescue"])
@pytest.mark.parametrize("limit", [1, 2])
async def test_handler_keeps_one_permit(stage, how, limit):
    worker = await stage.actor()
    await worker.enqueue_keyed(limit=limit, max_attempts=1)
    *others, last = await worker.enqueue_keyed(limit, limit=limit)
    job = await interrupt(worker, how)
    assert "keeps_key" not in (await worker.job(job.job_id))["errors"][-1]
    assert await next_ids(worker) == others
    await end_handler(worker, job)
    assert await worker.claim_ids() == [last]
    await stage.audit()


@pytest.mark.parametrize("how", [*ERRORS, "cancellation", "rescue"])
async def test_retry_does_not_run_beside_its_handler_with_another_permit(stage, how):
    worker = await stage.actor()
    ids = await worker.enqueue_keyed(limit=3)
    job = await interrupt(worker, how)
    assert await worker.retry(ids) == ids
    assert await next_ids(worker) == []
    situation = await live_status.read(worker.conn, job.job_id, with_stack=False)
    assert "until that handler stops" in live_status.about_line(job.job_id, situation)
    await end_handler(worker, job)
    assert await next_ids(worker) == ids


@pytest.mark.parametrize("how", [*ERRORS, "rescue"])
async def test_retry_of_a_job_without_a_key_does_not_wait(stage, how):
    worker = await stage.actor()
    ids = await worker.enqueue()
    await interrupt(worker, how)
    assert await next_ids(worker) == ids


async def test_dead_worker_frees_the_permit(stage):
    dying, worker = await stage.actors(2)
    _, second = await worker.enqueue_keyed(2)
    await interrupt(dying)
    assert await next_ids(worker) == []
    silence = "UPDATE awa.runtimes SET heartbeat_at = '2000-01-01' WHERE id = %s"
    await worker.conn.execute(silence, [dying.runtime_id])
    await worker.rescue()
    assert await next_ids(worker) == [second]


async def test_enqueue_notices_a_handler_that_has_had_the_permit_meanwhile(stage):
    slow, worker = await stage.actors(2)
    async with slow.stopped_at("admit.before_lock", slow.enqueue_keyed()):
        await worker.enqueue_keyed()
        await interrupt(worker)
    assert await worker.claim_ids() == []


async def test_operators_see_the_handler_that_jobs_wait_for(stage):
    worker = await stage.actor()
    first, second, _ = await worker.enqueue_keyed(3)
    await interrupt(worker)
    situation = await live_status.read(worker.conn, second, with_stack=False)
    assert f"waits for job {first}" in live_status.about_line(second, situation)
    await worker.conn.execute("UPDATE awa.stopping_handlers SET ended_at = '2000-01-01'")
    findings = await examine(worker.conn, stale_after_s=600)
    (finding,) = (one for one in findings if one.code == "key_awaits_handler")
    assert (finding.job_id, "with 2 jobs waiting" in finding.title) == (first, True)
    assert "sequential" not in finding.detail
