"""An ended runtime is settled only when none of its claims can still appear."""

import pytest

from awa.core.db.errors import RuntimeGone
from awa.core.engine.working import runtimes
from tests.concurrency.stage import Actor, Stage

HOUR_S = 3600.0
DAYS_LATER_S = 72 * HOUR_S


async def settled(leader: Actor, worker: Actor) -> bool:
    """Return whether the rescue has stopped checking this runtime."""
    (seen,) = await leader.fetch(
        "SELECT settled FROM awa.runtimes WHERE id = %s", worker.runtime_id
    )
    return bool(seen)


async def end(leader: Actor, worker: Actor) -> None:
    """End the worker's runtime, and run rescues that could settle it."""
    await runtimes.stop(leader.conn, worker.runtime_id)
    for later_s in (0.0, DAYS_LATER_S, DAYS_LATER_S):
        await leader.rescue(stale_after_s=2 * DAYS_LATER_S, now=await leader.now(later_s=later_s))


async def test_ended_runtime_is_settled_at_once_if_no_transaction_is_open(stage: Stage) -> None:
    worker, leader = await stage.actors(2)
    await worker.enqueue()
    await worker.finish(await worker.claim())
    await runtimes.stop(leader.conn, worker.runtime_id)
    await leader.rescue(stale_after_s=HOUR_S)
    assert await settled(leader, worker)


async def test_claim_committed_days_after_its_runtime_ended_is_rescued(stage: Stage) -> None:
    worker, leader = await stage.actors(2)
    (job,) = await worker.enqueue()
    async with worker.conn.transaction():
        assert await worker.claim_ids() == [job]
        await end(leader, worker)
        assert not await settled(leader, worker)
    rescued = await leader.rescue(stale_after_s=HOUR_S)
    assert rescued.attempts_rescued == 1
    assert await leader.state(job) == "retryable"
    await leader.rescue(stale_after_s=HOUR_S)
    assert await settled(leader, worker)


async def test_claim_that_started_before_its_runtime_ended_is_rejected(
    stage: Stage,
) -> None:
    worker, leader = await stage.actors(2)
    (job,) = await worker.enqueue()

    async def refused() -> None:
        with pytest.raises(RuntimeGone):
            await worker.claim()

    async with worker.stopped_at("claim.before_snapshot", refused()):
        await end(leader, worker)
        assert await settled(leader, worker)
    assert await leader.state(job) == "available"


async def test_rescue_waits_for_a_claim_whose_transaction_id_is_beyond_its_snapshot(
    stage: Stage,
) -> None:
    """A snapshot's xmax is one past the newest finished transaction. The claim is still open, so
    its id is at or beyond xmax.
    """
    worker, leader, ender = await stage.actors(3)
    (job,) = await worker.enqueue()
    async with stage.until_end() as claiming:
        async with ender.conn.transaction():
            await ender.fetch("SELECT pg_current_xact_id()")  # older than the claim's id
            await claiming.enter_async_context(worker.conn.transaction())
            assert await worker.claim_ids() == [job]
            await runtimes.stop(ender.conn, worker.runtime_id)
        await leader.rescue(stale_after_s=HOUR_S)
        await leader.rescue(stale_after_s=HOUR_S)
        assert not await settled(leader, worker)
    assert (await leader.rescue(stale_after_s=HOUR_S)).attempts_rescued == 1
    assert await leader.state(job) == "retryable"
