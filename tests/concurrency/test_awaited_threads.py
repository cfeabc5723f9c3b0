"""A handler that has timed out beside its own thread keeps its permit, and delays its retry."""

import pytest

TIMED_OUT = {"error": "late", "kind": "TimeoutError", "still_running": True, "awaits_thread": True}


async def time_out(worker, outcome="retried"):
    """End the first job as a worker does whose handler goes on, and return its claim."""
    await worker.conn.execute("UPDATE awa.runtimes SET releases_turns = true")
    (job,) = await worker.claim(limit=1)
    await worker.finish([job], outcome, error=TIMED_OUT, delay_s=0)
    return job


async def end_thread(worker, job):
    await worker.fetch("SELECT awa.release_turns(%s, %s)", worker.runtime_id, [job.lane_seq])


async def next_ids(worker):
    """Return the jobs that can be claimed after the leader has done its work."""
    await worker.promote(now=await worker.now(later_s=60))
    await worker.admit()
    return await worker.claim_ids()


@pytest.mark.parametrize("key", [{}, {"concurrency_key": "k", "concurrency_limit": 3}])
@pytest.mark.parametrize("outcome", ["retried", "failed"])
async def test_retry_waits_for_the_thread_also_if_an_operator_asks_for_it(stage, key, outcome):
    worker, other = await stage.actors(2)
    ids = await worker.enqueue(**key)
    job = await time_out(worker, outcome)
    assert "awaits_thread" not in (await other.job(job.job_id))["errors"][-1]
    assert await next_ids(other) == []
    assert await other.retry(ids) == ids
    assert await next_ids(other) == []
    await end_thread(worker, job)
    assert await next_ids(other) == ids
    await stage.audit()


@pytest.mark.parametrize("limit", [1, 2, 3])
@pytest.mark.parametrize("is_enqueued_later", [False, True])
async def test_thread_keeps_one_permit_of_its_key(stage, limit, is_enqueued_later):
    worker = await stage.actor()
    await worker.enqueue_keyed(limit=limit)
    others = [] if is_enqueued_later else await worker.enqueue_keyed(limit, limit=limit)
    job = await time_out(worker, "failed")
    others = others or await worker.enqueue_keyed(limit, limit=limit)
    assert await next_ids(worker) == others[:-1]
    await end_thread(worker, job)
    assert await worker.claim_ids() == others[-1:]


async def test_overlapping_admissions_do_not_take_the_permit_of_the_thread(stage):
    slow, worker = await stage.actors(2)
    await worker.enqueue_keyed(limit=2)
    async with slow.conn.transaction():
        second = await slow.enqueue_keyed(limit=2)
        await worker.enqueue_keyed(limit=2)
        await time_out(worker, "failed")
    assert await next_ids(worker) == second


async def test_cancelling_the_retry_does_not_free_the_permit(stage):
    worker = await stage.actor()
    first, _ = await worker.enqueue_keyed(2)
    await time_out(worker)
    assert await worker.cancel([first]) == [first]
    assert await next_ids(worker) == []


async def test_nothing_waits_for_the_thread_of_a_dead_worker(stage):
    dying, worker = await stage.actors(2)
    ids = await worker.enqueue() + await worker.enqueue_keyed(2)
    await time_out(dying)
    await time_out(dying, "failed")
    assert await next_ids(worker) == []
    silence = "UPDATE awa.runtimes SET heartbeat_at = '2000-01-01' WHERE id = %s"
    await worker.conn.execute(silence, [dying.runtime_id])
    await worker.rescue()
    assert sorted(await next_ids(worker)) == [ids[0], ids[2]]
