"""A call that is ignored in a transaction keeps the waiting job from starting until it ends."""

import pytest

from awa.batch.submit.submit import submit
from awa.core.engine.inserting.enqueue import enqueue_many, enqueue_one
from tests.concurrency.stage import Actor, Stage
from tests.fixtures.engine import new_job

WHILE_WAITING = {"by_states": ["scheduled", "available", "retryable"]}
SIZES = pytest.mark.parametrize("size", [1, 3])


async def call(actor: Actor, size: int = 1, opts: dict | None = None, **options) -> list[int]:
    unique = {"on_conflict": "ignore", **(opts or {})}
    jobs = [new_job("k", f'{{"n": {n}}}', unique_opts=unique, **options) for n in range(size)]
    return [job.job_id for job in await enqueue_many(actor.conn, jobs)]


async def start(worker: Actor) -> list[int]:
    await worker.promote(await worker.now(later_s=3600))
    await worker.admit()
    return sorted(await worker.claim_ids())


async def age(actor: Actor) -> None:
    """Make all jobs overdue, in a queue that has workers."""
    await actor.conn.execute("""UPDATE awa.runtimes SET queues = '{"default": {}}'""")
    for table in ("ready_entries", "deferred_jobs"):
        await actor.conn.execute(
            f"UPDATE awa.{table} SET created_at = created_at - interval '1 hour',"
            " run_at = run_at - interval '1 hour'"
        )


@SIZES
@pytest.mark.parametrize("later_s", [-1, 60])
async def test_job_waits_for_every_transaction_that_was_ignored(stage: Stage, size, later_s):
    worker, first, second = await stage.actors(3)
    jobs = await call(worker, size, run_at=await worker.now(later_s=later_s))
    await first.conn.execute("BEGIN")
    assert await call(first, size) == jobs
    assert await start(worker) == []
    async with second.rolled_back():
        assert await call(second, size) == jobs
        await first.conn.execute("COMMIT")
        assert await start(worker) == []
    assert await start(worker) == jobs


async def test_job_waits_although_its_concurrency_key_becomes_free(stage: Stage):
    worker, producer = await stage.actors(2)
    await worker.enqueue_keyed(key="k")
    running = await worker.claim()
    jobs = await call(worker, concurrency_key="k")
    await age(worker)
    async with producer.conn.transaction():
        assert await call(producer, concurrency_key="k") == jobs
        await worker.finish(running)
        assert await start(worker) == []
    assert await start(worker) == jobs


async def test_running_job_ends_without_waiting_for_the_transaction(stage: Stage):
    worker, producer = await stage.actors(2)
    jobs = await call(worker)
    running = await worker.claim()
    await worker.conn.execute("SET lock_timeout = '1s'")
    async with producer.conn.transaction():
        assert await call(producer) == jobs
        await worker.finish(running)
    assert await worker.states(jobs) == ["completed"]


@SIZES
async def test_call_takes_the_key_that_a_claim_has_just_released(stage: Stage, size):
    worker, producer = await stage.actors(2)
    jobs = await call(worker, size, WHILE_WAITING)
    ignoring = call(producer, size, WHILE_WAITING)
    async with producer.stopped_at("ignored.before_lock", ignoring) as called:
        assert await start(worker) == jobs
    assert await start(worker) == called.result()
    assert not set(jobs) & set(called.result())


async def test_call_takes_the_key_of_a_job_that_was_just_cancelled(stage: Stage):
    worker, producer = await stage.actors(2)
    jobs = await call(worker)
    duplicate = new_job("k", '{"n": 0}', unique_opts={"on_conflict": "ignore"})
    calling = enqueue_one(producer.conn, duplicate, alone=True)
    async with producer.stopped_at("supersede.before_search", calling) as called:
        await worker.cancel(jobs)
    assert await start(worker) == [called.result().job_id]


async def test_sets_that_each_lock_one_superseded_job_do_not_deadlock(stage: Stage):
    first, second, other = await stage.actors(3)
    old = await call(other, 2)
    await submit(other.conn, "cancel", {"kind": "k"}, {})
    async with second.stopped_at("supersede.before_search", call(second, 2)) as later:
        await other.conn.execute("BEGIN")
        await other.lock(old[1:])
        async with first.stopped_at("supersede.after_cancel", call(first, 2)) as earlier:
            await other.conn.execute("ROLLBACK")
            await stage.let_go("supersede.before_search")
            await stage.until_stopped(second, later, None)
    assert later.result() == earlier.result()
    assert not set(old) & set(later.result())


@SIZES
async def test_job_that_has_just_moved_is_kept_at_its_new_position(stage: Stage, size):
    worker, producer = await stage.actors(2)
    jobs = await call(worker, size)
    async with producer.conn.transaction():
        async with producer.stopped_at("ignored.before_lock", call(producer, size)):
            await worker.move(jobs, priority=1)
        assert await start(worker) == []
    assert await start(worker) == jobs


@pytest.mark.parametrize("later_s", [-1, 60])
async def test_overlapping_transactions_do_not_keep_a_job_for_ever(stage: Stage, later_s):
    worker, first, second = await stage.actors(3)
    jobs = await call(worker, run_at=await worker.now(later_s=later_s))
    if later_s < 0:  # an update would give the row in the lane a new version, without a lock
        await age(worker)
    await first.conn.execute("BEGIN")
    await call(first)
    assert await start(worker) == []
    if later_s > 0:
        await age(worker)
    async with second.conn.transaction():
        assert await call(second) == jobs
        await first.conn.execute("COMMIT")
        assert await start(worker) == jobs


async def test_old_job_in_a_backlog_is_kept(stage: Stage):
    worker, producer = await stage.actors(2)
    ahead = await worker.enqueue()
    jobs = await call(worker)
    await age(worker)
    async with producer.conn.transaction():
        assert await call(producer) == jobs
        assert await start(worker) == ahead
    assert await start(worker) == jobs
