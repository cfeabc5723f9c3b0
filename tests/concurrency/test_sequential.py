"""Sequential jobs keep their order when transactions overlap."""

STRICT = {"metadata": {"_awa_sequential": True}}


async def test_late_commit_does_not_interrupt_a_job_that_has_started(stage):
    slow, worker = await stage.actors(2)
    await worker.enqueue_keyed(**STRICT)
    async with slow.conn.transaction():
        (late,) = await slow.enqueue_keyed(**STRICT)
        started, last = await worker.enqueue_keyed(2, **STRICT)
        await worker.finish(await worker.claim())
    await worker.finish(await worker.claim(), "snoozed", delay_s=0)
    await worker.promote()
    for job in (started, late, last):
        assert await worker.finish(await worker.claim()) == {job: "completed"}


async def test_admission_notices_a_job_that_has_had_the_permit_meanwhile(stage):
    slow, worker = await stage.actors(2)
    async with slow.stopped_at("admit.before_lock", slow.enqueue_keyed(**STRICT)):
        (quick,) = await worker.enqueue_keyed(**STRICT)
        assert await worker.finish(await worker.claim(), "retried") == {quick: "retryable"}
    assert await worker.claim_ids() == []
    await worker.retry([quick])
    assert await worker.claim_ids() == [quick]


async def test_line_that_appears_during_an_admission_is_not_sorted_by_priority(stage):
    slow, worker = await stage.actors(2)
    async with slow.stopped_at("admit.without_line", slow.enqueue_keyed(2)) as plain:
        await worker.enqueue_keyed(2, priority=1, **STRICT)
        await worker.finish(await worker.claim(), "failed")
    assert await worker.claim_ids() == plain.result()[:1]


async def test_new_job_without_the_option_waits_for_a_sequential_retry(stage):
    worker = await stage.actor()
    await worker.enqueue_keyed(**STRICT)
    await worker.finish(await worker.claim(), "retried")
    await worker.enqueue_keyed()
    assert await worker.claim_ids() == []


async def test_locked_job_is_not_overtaken(stage):
    operator, worker = await stage.actors(2)
    _, second, _ = await worker.enqueue_keyed(3, **STRICT)
    async with operator.conn.transaction():
        await operator.lock([second])
        await worker.finish(await worker.claim())
        assert (await worker.admit(), await worker.claim_ids()) == (0, [])
    assert (await worker.admit(), await worker.claim_ids()) == (1, [second])


async def cancel_while_running(worker):
    """Cancel the admitted job while a worker of this release runs it."""
    await worker.conn.execute("UPDATE awa.runtimes SET releases_turns = true")
    (job,) = await worker.claim()
    await worker.cancel_running([job.job_id])
    return job


async def test_key_waits_until_the_worker_has_seen_the_handler_stop(stage):
    (worker,) = await stage.actors(1)
    _, second = await worker.enqueue_keyed(2, **STRICT)
    job = await cancel_while_running(worker)
    assert (await worker.admit(), await worker.claim_ids()) == (0, [])
    await worker.fetch("SELECT awa.release_turns(%s, %s)", worker.runtime_id, [job.lane_seq])
    assert await worker.claim_ids() == [second]


async def test_admission_notices_a_handler_that_has_had_the_permit_meanwhile(stage):
    slow, worker = await stage.actors(2)
    async with slow.stopped_at("admit.before_lock", slow.enqueue_keyed(**STRICT)):
        await worker.enqueue_keyed(**STRICT)
        await cancel_while_running(worker)
    assert await worker.claim_ids() == []


async def test_key_does_not_wait_for_a_dead_worker(stage):
    dying, worker = await stage.actors(2)
    _, second = await worker.enqueue_keyed(2, **STRICT)
    await cancel_while_running(dying)
    silence = "UPDATE awa.runtimes SET heartbeat_at = '2000-01-01' WHERE id = %s"
    await worker.conn.execute(silence, [dying.runtime_id])
    await worker.rescue()
    assert (await worker.admit(), await worker.claim_ids()) == (1, [second])
    assert await worker.fetch("SELECT count(*) FROM awa.stopping_handlers") == (0,)


async def test_key_does_not_wait_for_a_worker_that_would_never_release_it(stage):
    (older,) = await stage.actors(1)
    _, second = await older.enqueue_keyed(2, **STRICT)
    await older.cancel_running(await older.claim_ids())
    assert await older.claim_ids() == [second]
