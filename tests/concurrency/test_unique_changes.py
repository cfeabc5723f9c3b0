"""Unique keys when a waiting job is replaced, retried, or taken out of the dead letters."""

from typing import Any

import pytest

from awa.core.engine.change import Retried
from awa.core.engine.inserting.enqueue import enqueue_one
from awa.core.errors import UniqueConflict
from awa.dead_letters import service as dead_letters
from tests.batch.kit import delete_ended, letter_ids
from tests.concurrency.stage import Actor, Stage
from tests.concurrency.unique_keys import NEVER_WAIT, insert, only_holder
from tests.fixtures.engine import new_job


async def replace(actor: Actor, **opts: Any) -> str:
    """Insert a job that replaces the holder of its key, and describe the result."""
    new = new_job(
        "k", '{"new": 1}', unique_opts={"by_args": False, "on_conflict": "replace", **opts}
    )
    try:
        done = await enqueue_one(actor.conn, new)
    except UniqueConflict as conflict:
        return f"job {conflict.job_id} has it"
    return f"{done.insertion} {done.job_id}"


async def test_job_claimed_before_the_replacement_locks_it_is_not_replaced(stage: Stage) -> None:
    worker, producer = await stage.actors(2)
    job = await producer.enqueue_unique(by_args=False)
    async with producer.stopped_at("unique.before_lock", replace(producer)) as replacing:
        (claimed,) = await worker.claim()
    assert replacing.result() == f"job {job} has it"
    assert claimed.args == "{}"
    await only_holder(producer, job, by_args=False)


async def test_job_claimed_after_the_replacement_has_found_it_is_not_replaced(stage: Stage) -> None:
    worker, producer = await stage.actors(2)
    job = await producer.enqueue_unique(by_args=False)
    async with producer.stopped_at("holder.before_lock", replace(producer)) as replacing:
        assert await worker.claim_ids() == [job]
    assert replacing.result() == f"job {job} has it"
    await only_holder(producer, job, by_args=False)


async def test_job_moved_after_the_replacement_has_found_it_is_replaced_once(stage: Stage) -> None:
    operator, producer = await stage.actors(2)
    job = await producer.enqueue_unique(by_args=False)
    async with producer.stopped_at("holder.before_lock", replace(producer)) as replacing:
        assert await operator.move([job], priority=1) == {job: "moved"}
    assert replacing.result() == f"replaced {job}"
    assert await operator.claim_ids() == [job]


async def test_replaced_job_is_claimed_with_its_new_arguments(stage: Stage) -> None:
    worker, producer = await stage.actors(2)
    job = await producer.enqueue_unique(by_args=False)
    async with producer.conn.transaction():
        assert await replace(producer) == f"replaced {job}"
        assert await worker.claim_ids() == []
    (claimed,) = await worker.claim()
    assert (claimed.job_id, claimed.args) == (job, '{"new": 1}')
    await only_holder(producer, job, by_args=False)


async def test_replacement_inserts_a_new_job_if_the_holder_was_just_moved_away(
    stage: Stage,
) -> None:
    """The key of the old queue is free then. The moved job keeps its arguments."""
    mover, producer = await stage.actors(2)
    job = await producer.enqueue_unique(by_args=False, by_queue=True)
    action = replace(producer, by_queue=True)
    async with producer.stopped_at("unique.before_lock", action) as replacing:
        assert await mover.move([job], "other") == {job: "moved"}
    outcome, _, new = replacing.result().partition(" ")
    assert outcome == "inserted"
    assert (await producer.job(job))["args"] == {}
    await only_holder(producer, int(new), by_args=False, by_queue=True)
    await only_holder(producer, job, queue="other", by_args=False, by_queue=True)


async def test_replacement_inserts_a_new_job_if_the_holder_was_just_cancelled(stage: Stage) -> None:
    operator, producer = await stage.actors(2)
    job = await producer.enqueue_unique(by_args=False)
    async with producer.stopped_at("unique.before_lock", replace(producer)) as replacing:
        assert await operator.cancel([job]) == [job]
    outcome, _, new = replacing.result().partition(" ")
    assert outcome == "inserted"
    await only_holder(producer, int(new), by_args=False)


async def test_two_replacements_of_one_job_run_one_after_the_other(stage: Stage) -> None:
    first, second = await stage.actors(2)
    job = await first.enqueue_unique(by_args=False)
    async with second.stopped_at("unique.before_replace", replace(second)) as replacing:
        pass
    assert replacing.result() == f"replaced {job}"
    async with first.conn.transaction():
        assert await replace(first) == f"replaced {job}"
    assert await first.claim_ids() == [job]
    await first.audit()


async def test_move_waits_for_a_vacuum_of_the_table_of_unique_keys(
    stage: Stage,
) -> None:
    """Otherwise the move would report the key as locked by another session."""
    vacuum, mover = await stage.actors(2)
    job = await mover.enqueue_unique(by_queue=True)
    await vacuum.conn.execute("BEGIN")
    await vacuum.conn.execute("LOCK TABLE awa.unique_keys IN ACCESS EXCLUSIVE MODE")
    async with mover.blocked(mover.move([job], "other")) as move:
        # Longer than the time limit for a locked key, measured by the server's clock.
        await vacuum.conn.execute("SELECT pg_sleep(0.1)")
        await vacuum.conn.execute("COMMIT")
    assert move.result() == {job: "moved"}
    await only_holder(mover, job, queue="other", by_queue=True)


async def dead_letter(actor: Actor, **opts: Any) -> int:
    """Create a unique job that failed and became a dead letter."""
    await dead_letters.enable(actor.conn, "default", True)
    job = await actor.enqueue_unique(**opts)
    await actor.finish(await actor.claim(), "failed", error={"error": "boom"})
    return job


async def test_retry_of_a_purged_dead_letter_does_not_take_its_unique_key(stage: Stage) -> None:
    purger, retrier = await stage.actors(2)
    job = await dead_letter(purger)
    async with stage.until_end() as retrying, purger.conn.transaction():
        assert await delete_ended(purger.conn, [job]) == 1
        retry = await retrying.enter_async_context(
            retrier.blocked(dead_letters.retry_letters(retrier.conn, [job]))
        )
    assert retry.result() == []
    assert await retrier.audit() == {}
    await only_holder(retrier, None)


async def test_purge_of_a_retried_dead_letter_does_not_release_its_unique_key(stage: Stage) -> None:
    purger, retrier = await stage.actors(2)
    job = await dead_letter(purger)
    async with stage.until_end() as purging, retrier.conn.transaction():
        assert await dead_letters.retry_letters(retrier.conn, [job]) == [
            Retried(job, "moved", None)
        ]
        purge = await purging.enter_async_context(purger.blocked(delete_ended(purger.conn, [job])))
    assert purge.result() == 0
    assert await retrier.state(job) == "available"
    await only_holder(retrier, job)


@pytest.mark.parametrize("commit", [True, False])
async def test_retry_of_a_dead_letter_does_not_wait_for_an_insert_of_its_unique_key(
    stage: Stage, commit: bool
) -> None:
    retrier, producer = await stage.actors(2)
    job = await dead_letter(retrier)
    await retrier.conn.execute(NEVER_WAIT)
    before = len(await retrier.audit())
    async with producer.conn.transaction() if commit else producer.rolled_back():
        new = await producer.enqueue_unique()
        assert await dead_letters.retry_letters(retrier.conn, [job]) == [
            Retried(job, "locked", None)
        ]
        assert len(await retrier.audit()) == before
    (again,) = await dead_letters.retry_letters(retrier.conn, [job])
    assert again == Retried(job, *(("unique_conflict", new) if commit else ("moved", None)))
    assert len(await retrier.audit()) == before + commit
    assert await letter_ids(retrier.conn) == ([job] if commit else [])
    await only_holder(retrier, new if commit else job)


@pytest.mark.parametrize("commit", [True, False])
async def test_insert_waits_for_the_retry_of_a_dead_letter_with_the_same_unique_key(
    stage: Stage, commit: bool
) -> None:
    retrier, producer = await stage.actors(2)
    job = await dead_letter(retrier)
    ending = retrier.conn.transaction() if commit else retrier.rolled_back()
    async with stage.until_end() as inserting, ending:
        await dead_letters.retry_letters(retrier.conn, [job])
        new = await inserting.enter_async_context(producer.blocked(insert(producer)))
    if commit:
        assert new.result() == f"job {job} has it"
        await only_holder(producer, job)
    else:
        await only_holder(producer, int(new.result()))


async def test_retry_of_a_purged_failed_job_does_not_take_its_unique_key(
    stage: Stage,
) -> None:
    purger, retrier = await stage.actors(2)
    job = await dead_letter(purger)
    async with stage.until_end() as retrying, purger.conn.transaction():
        assert await delete_ended(purger.conn, [job]) == 1
        retry = await retrying.enter_async_context(retrier.blocked(retrier.retry([job])))
    assert retry.result() == []
    await only_holder(retrier, None)
