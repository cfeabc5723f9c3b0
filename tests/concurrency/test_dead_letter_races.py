"""Dead letters: if a retry and a purge choose the same job, exactly one of them gets it."""

from awa.dead_letters import service as dead_letters
from tests.batch.kit import delete_ended, letter_ids
from tests.concurrency.stage import Actor, Stage
from tests.fixtures.engine import moved


async def dead_letter(actor: Actor) -> int:
    """Create a job that failed and became a dead letter."""
    await dead_letters.enable(actor.conn, "default", True)
    (job,) = await actor.enqueue()
    await actor.finish(await actor.claim(), "failed", error={"error": "boom"})
    return job


async def test_purged_dead_letter_is_not_retried(stage: Stage) -> None:
    purger, retrier = await stage.actors(2)
    job = await dead_letter(purger)
    async with stage.until_end() as retrying, purger.conn.transaction():
        assert await delete_ended(purger.conn, [job]) == 1
        retry = await retrying.enter_async_context(
            retrier.blocked(dead_letters.retry_letters(retrier.conn, [job]))
        )
    assert retry.result() == []
    assert await retrier.audit() == {}


async def test_retried_dead_letter_is_not_purged(stage: Stage) -> None:
    purger, retrier = await stage.actors(2)
    job = await dead_letter(purger)
    async with stage.until_end() as purging, retrier.conn.transaction():
        assert moved(await dead_letters.retry_letters(retrier.conn, [job])) == [job]
        purge = await purging.enter_async_context(purger.blocked(delete_ended(purger.conn, [job])))
    assert purge.result() == 0
    assert await retrier.claim_ids() == [job]
    await stage.audit()


async def test_two_retries_of_a_dead_letter_make_it_available_once(stage: Stage) -> None:
    first, second = await stage.actors(2)
    job = await dead_letter(first)
    async with stage.until_end() as waiting, first.conn.transaction():
        assert moved(await dead_letters.retry_letters(first.conn, [job])) == [job]
        again = await waiting.enter_async_context(
            second.blocked(dead_letters.retry_letters(second.conn, [job], queue="other"))
        )
    assert again.result() == []
    assert await first.claim_ids() == [job]
    assert await first.claim_ids(queue="other") == []
    await stage.audit()


async def test_failed_job_becomes_a_dead_letter_in_the_same_transaction(stage: Stage) -> None:
    """No other session sees the failed job without its dead letter, or the reverse."""
    worker, reader = await stage.actors(2)
    await dead_letters.enable(worker.conn, "default", True)
    (job,) = await worker.enqueue()
    claimed = await worker.claim()
    async with worker.rolled_back():
        await worker.finish(claimed, "failed", error={"error": "boom"})
        assert await letter_ids(reader.conn) == []
    assert await reader.state(job) == "running"
    await worker.finish(claimed, "failed", error={"error": "boom"})
    assert await letter_ids(reader.conn) == [job]
