"""Unique keys are never held twice, and sessions that want them never deadlock."""

import pytest

from awa.core.engine.inserting.enqueue import Inserted, enqueue_many, enqueue_one
from tests.concurrency.stage import Actor, Stage
from tests.concurrency.unique_keys import NEVER_WAIT, insert, only_holder
from tests.fixtures.engine import new_job

WAITS_ONLY = ["scheduled", "available", "retryable"]
IN_ORDER = "SELECT awa.held_key(awa.unique_recipe('k', %s, '{}', now()), 'default')"


async def test_insert_waits_for_the_completion_of_the_holder_and_gets_the_key(stage: Stage) -> None:
    worker, producer = await stage.actors(2)
    job = await producer.enqueue_unique()
    attempts = await worker.claim()
    async with stage.until_end() as inserting, worker.conn.transaction():
        assert await worker.finish(attempts) == {job: "completed"}
        new = await inserting.enter_async_context(producer.blocked(insert(producer)))
    assert new.result() not in (job, f"job {job} has it")
    await only_holder(producer, int(new.result()))


async def test_insert_is_rejected_if_the_completion_of_the_holder_rolls_back(
    stage: Stage,
) -> None:
    worker, producer = await stage.actors(2)
    job = await producer.enqueue_unique()
    attempts = await worker.claim()
    async with stage.until_end() as inserting, worker.rolled_back():
        await worker.finish(attempts)
        new = await inserting.enter_async_context(producer.blocked(insert(producer)))
    assert new.result() == f"job {job} has it"
    await only_holder(producer, job)


async def test_insert_before_the_completion_of_the_holder_is_rejected(stage: Stage) -> None:
    worker, producer = await stage.actors(2)
    job = await producer.enqueue_unique()
    attempts = await worker.claim()
    assert await insert(producer) == f"job {job} has it"
    assert await worker.finish(attempts) == {job: "completed"}
    await only_holder(producer, None)


async def test_insert_tries_again_if_the_holder_completes_before_it_is_read(stage: Stage) -> None:
    worker, producer = await stage.actors(2)
    job = await producer.enqueue_unique()
    attempts = await worker.claim()
    async with producer.stopped_at("unique.after_take", insert(producer)) as new:
        assert await worker.finish(attempts) == {job: "completed"}
    await only_holder(producer, int(new.result()))


async def test_insert_of_several_jobs_tries_again_if_a_holder_completes_before_it_is_read(
    stage: Stage,
) -> None:
    worker, producer = await stage.actors(2)
    job = await producer.enqueue_unique()
    attempts = await worker.claim()
    jobs = [new_job("k", text, unique_opts={}) for text in ("{}", '{"a": 1}')]
    action = enqueue_many(producer.conn, jobs)
    async with producer.stopped_at("unique.after_take", action) as inserting:
        assert await worker.finish(attempts) == {job: "completed"}
    first, second = (done.job_id for done in inserting.result())
    await only_holder(producer, first)
    await only_holder(producer, second, args={"a": 1})


async def test_insert_waits_for_the_cancel_of_the_holder_and_gets_the_key(stage: Stage) -> None:
    operator, producer = await stage.actors(2)
    job = await producer.enqueue_unique()
    async with stage.until_end() as inserting, operator.conn.transaction():
        assert await operator.cancel([job]) == [job]
        new = await inserting.enter_async_context(producer.blocked(insert(producer)))
    await only_holder(producer, int(new.result()))


async def test_cancel_after_a_rejected_insert_releases_the_key(stage: Stage) -> None:
    operator, producer = await stage.actors(2)
    job = await producer.enqueue_unique()
    async with producer.conn.transaction():
        assert await insert(producer) == f"job {job} has it"
        assert await operator.cancel([job]) == [job]
    await only_holder(producer, None)


@pytest.mark.parametrize("commit", [True, False])
async def test_second_of_two_concurrent_inserts_waits_for_the_first(
    stage: Stage, commit: bool
) -> None:
    first, second = await stage.actors(2)
    ending = first.conn.transaction() if commit else first.rolled_back()
    async with stage.until_end() as inserting, ending:
        job = await first.enqueue_unique()
        new = await inserting.enter_async_context(second.blocked(insert(second)))
    if commit:
        assert new.result() == f"job {job} has it"
        await only_holder(second, job)
    else:
        await only_holder(second, int(new.result()))


async def texts_in_order_of_keys(actor: Actor) -> list[str]:
    """Return the arguments of three jobs in the order in which their keys are taken."""
    texts = [f'{{"n": {n}}}' for n in range(3)]
    keys = {text: (await actor.fetch(IN_ORDER, text))[0] for text in texts}
    return sorted(texts, key=lambda text: bytes(keys[text]))


async def test_inserts_of_the_same_keys_in_opposite_order_do_not_deadlock(stage: Stage) -> None:
    """A third transaction holds the second key, so both inserts wait after taking their first."""
    one, other, middle = await stage.actors(3)
    texts = await texts_in_order_of_keys(one)
    opts = {"on_conflict": "ignore"}

    async def insert_all(actor: Actor, order: list[str]) -> list[Inserted]:
        jobs = [new_job("k", text, unique_opts=opts) for text in order]
        return await enqueue_many(actor.conn, jobs)

    async with stage.until_end() as waiting, middle.rolled_back():
        await enqueue_one(middle.conn, new_job("k", texts[1], unique_opts=opts))
        forwards = await waiting.enter_async_context(one.blocked(insert_all(one, texts)))
        backwards = await waiting.enter_async_context(other.blocked(insert_all(other, texts[::-1])))
    assert [done.insertion for done in forwards.result()] == ["inserted"] * 3
    assert [done.insertion for done in backwards.result()] == ["ignored"] * 3
    assert len(await one.audit()) == 3


@pytest.mark.parametrize("commit", [True, False])
async def test_insert_waits_for_a_claim_that_releases_the_key(stage: Stage, commit: bool) -> None:
    worker, producer = await stage.actors(2)
    opts = {"by_states": WAITS_ONLY}
    job = await producer.enqueue_unique(None, "default", **opts)
    ending = worker.conn.transaction() if commit else worker.rolled_back()
    async with stage.until_end() as inserting, ending:
        assert await worker.claim_ids() == [job]
        new = await inserting.enter_async_context(producer.blocked(insert(producer, **opts)))
    if commit:
        await only_holder(producer, int(new.result()))
    else:
        assert new.result() == f"job {job} has it"
        await only_holder(producer, job)


async def test_insert_before_a_claim_that_releases_the_key_is_rejected(stage: Stage) -> None:
    worker, producer = await stage.actors(2)
    opts = {"by_states": WAITS_ONLY}
    job = await producer.enqueue_unique(None, "default", **opts)
    assert await insert(producer, **opts) == f"job {job} has it"
    assert await worker.claim_ids() == [job]
    await only_holder(producer, None)


async def test_finish_does_not_wait_for_an_insert_of_the_same_unique_key(stage: Stage) -> None:
    """The program's transaction may stay open for hours. The job continues without its key."""
    worker, producer = await stage.actors(2)
    opts = {"by_states": WAITS_ONLY}
    jobs = [await producer.enqueue_unique({"n": n}, "default", **opts) for n in range(4)]
    attempts = await worker.claim()
    await worker.conn.execute(NEVER_WAIT)
    async with producer.conn.transaction():
        new = await producer.enqueue_unique({"n": 2}, "default", **opts)
        ended = await worker.finish(attempts, "returned")
    assert ended == dict.fromkeys(jobs, "available")
    holders = [await worker.holder({"n": n}) for n in range(4)]
    assert holders == [jobs[0], jobs[1], new, jobs[3]]
    await worker.audit()


async def move(actor: Actor, job: int) -> str:
    """Move the job to the other queue and return the outcome."""
    return (await actor.move([job], "other"))[job]


@pytest.mark.parametrize("commit", [True, False])
async def test_insert_waits_for_a_move_of_the_same_key_into_its_queue(
    stage: Stage, commit: bool
) -> None:
    mover, producer = await stage.actors(2)
    job = await producer.enqueue_unique(by_queue=True)
    ending = mover.conn.transaction() if commit else mover.rolled_back()
    async with stage.until_end() as inserting, ending:
        assert await move(mover, job) == "moved"
        action = insert(producer, queue="other", by_queue=True)
        new = await inserting.enter_async_context(producer.blocked(action))
    if commit:
        assert new.result() == f"job {job} has it"
        await only_holder(producer, job, queue="other", by_queue=True)
    else:
        await only_holder(producer, int(new.result()), queue="other", by_queue=True)
        await only_holder(producer, job, by_queue=True)


async def test_insert_gets_the_key_of_a_job_that_is_moved_to_another_queue(
    stage: Stage,
) -> None:
    mover, producer = await stage.actors(2)
    job = await producer.enqueue_unique(by_queue=True)
    async with stage.until_end() as inserting, mover.conn.transaction():
        assert await move(mover, job) == "moved"
        new = await inserting.enter_async_context(producer.blocked(insert(producer, by_queue=True)))
    await only_holder(producer, int(new.result()), by_queue=True)
    await only_holder(producer, job, queue="other", by_queue=True)


@pytest.mark.parametrize("commit", [True, False])
async def test_move_reports_a_key_that_is_being_inserted_as_locked(
    stage: Stage, commit: bool
) -> None:
    """Until the insert commits or rolls back, the holder of the key is unknown.

    The move can be repeated.
    """
    mover, producer = await stage.actors(2)
    job = await producer.enqueue_unique(by_queue=True)
    await mover.conn.execute(NEVER_WAIT)
    async with producer.conn.transaction() if commit else producer.rolled_back():
        new = await producer.enqueue_unique(queue="other", by_queue=True)
        assert await move(mover, job) == "locked"
    assert await move(mover, job) == ("unique_conflict" if commit else "moved")
    await only_holder(mover, new if commit else job, queue="other", by_queue=True)
    await only_holder(mover, job if commit else None, by_queue=True)


async def test_late_finish_after_a_rescue_does_not_release_the_key_again(stage: Stage) -> None:
    worker, leader, producer = await stage.actors(3)
    opts = {"by_states": ["available", "running"]}
    job = await producer.enqueue_unique(None, "default", **opts)
    attempts = await worker.claim()
    async with stage.until_end() as finishing, leader.conn.transaction():
        assert (await leader.rescue(stale_after_s=-1.0)).attempts_rescued == 1
        late = await finishing.enter_async_context(worker.blocked(worker.finish(attempts)))
    assert late.result() == {}
    new = await producer.enqueue_unique(None, "default", **opts)
    assert await worker.finish(attempts) == {}
    assert await leader.state(job) == "retryable"
    await only_holder(producer, new, **opts)


async def test_rescue_after_a_finish_does_not_release_the_key_again(stage: Stage) -> None:
    worker, leader, producer = await stage.actors(3)
    job = await producer.enqueue_unique()
    attempts = await worker.claim()
    async with leader.stopped_at("rescue.before_finish", leader.rescue(stale_after_s=-1.0)):
        assert await worker.finish(attempts) == {job: "completed"}
        new = await producer.enqueue_unique()
    assert await leader.states([job, new]) == ["completed", "available"]
    await only_holder(producer, new)


async def test_cancelling_a_job_that_lost_its_key_does_not_release_the_new_holders_key(
    stage: Stage,
) -> None:
    worker, producer = await stage.actors(2)
    opts = {"by_states": WAITS_ONLY}
    job = await producer.enqueue_unique(None, "default", **opts)
    attempts = await worker.claim()
    new = await producer.enqueue_unique(None, "default", **opts)
    await worker.finish(attempts, "returned")
    assert await worker.cancel([job]) == [job]
    await only_holder(producer, new)


async def test_completion_releases_the_keys_recorded_by_the_claim(stage: Stage) -> None:
    worker, producer = await stage.actors(2)
    job = await producer.enqueue_unique()
    await producer.enqueue(2)
    await worker.finish(await worker.claim())
    assert await worker.state(job) == "completed"
    await only_holder(producer, None)


@pytest.mark.lanes
async def test_completion_releases_the_key_of_a_carried_job(stage: Stage) -> None:
    worker, producer = await stage.actors(2)
    await producer.enqueue_unique()
    attempts = await worker.claim()
    assert await worker.rotate() == "rotated"
    assert await worker.prune() == "pruned"
    await worker.finish(attempts)
    await only_holder(producer, None)


@pytest.mark.lanes
async def test_key_held_after_completion_outlives_the_slot_of_its_job(stage: Stage) -> None:
    worker, producer = await stage.actors(2)
    job = await producer.enqueue_unique(by_period=999_999_999)
    await worker.finish(await worker.claim())
    assert await worker.rotate() == "rotated"
    assert await worker.prune() == "pruned"
    await only_holder(producer, job, by_period=999_999_999)
