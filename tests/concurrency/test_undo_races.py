"""Undo against claims, moves, retention and another undo.

Each race is replayed in both orders. The session that locks a job's row first gets the job. The
session that locks the operation's row first decides whether it can be undone: retention deletes
nothing that an undo needs, and an operation that is being deleted can't be undone.
"""

import asyncio
from collections.abc import Sequence
from typing import Any

import pytest

import awa
from awa.batch.request.records import read as batch
from awa.batch.run import retention
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import undo
from awa.core.errors import Conflict, NotFound
from awa.jobs import change
from tests.batch.kit import Row
from tests.concurrency.runners import AFTER_ENDED, Leader, leading
from tests.concurrency.scenes import served_once
from tests.concurrency.stage import Actor, Rewrite, Stage
from tests.fixtures.waiting import eventually

ELSEWHERE = "elsewhere"
IN_LOCK = "purge.in_lock"
# A pause point between the snapshot of a purge and its lock on the operation.
PURGE_STOPS = Rewrite(
    "run/expired",
    "\n ORDER BY",
    f"\n   AND (SELECT length(awa.pause_point('{IN_LOCK}')::text)) = 0\n ORDER BY",
)


async def moved(leader: Leader, jobs: Sequence[int]) -> Row:
    """Move these jobs into another queue and return the operation."""
    operation = await submit(leader.conn, "move_queue", {"ids": list(jobs)}, {"queue": "esc"})
    await leader.to_end()
    return await leader.sums(operation)


async def listed(leader: Leader, operation: Row) -> Row:
    """Start the undo of an operation, and stop it when its jobs are listed but none is changed."""
    begun = await undo(leader.conn, operation["id"])
    while begun["state"] != "running":
        assert await leader.runner.step()
        begun = await leader.sums(begun)
    return begun


async def ended(leader: Leader, begun: Row) -> Any:
    """Run the undo to its end and return its totals by outcome and reason."""
    await leader.to_end()
    return (await leader.sums(begun))["totals"]


async def purge(actor: Actor) -> int:
    """Run the retention maintenance task long after everything has ended."""
    return await retention.delete_expired(actor.conn, await actor.now(later_s=86_400.0 * 365))


async def items_of(actor: Actor, operation: Row) -> int:
    """Count the items of an operation."""
    (count,) = await actor.fetch(
        "SELECT count(*) FROM awa.batch_operation_items WHERE operation_id = %s", operation["id"]
    )
    return int(count)


async def two_undos(stage: Stage, operation: Row, one: Actor, other: Actor) -> None:
    """Undo an operation twice. The second undo starts before the first has committed."""
    async with stage.until_end() as end, one.conn.transaction():
        await undo(one.conn, operation["id"])
        await end.enter_async_context(other.blocked(undo(other.conn, operation["id"])))


async def behind_a_purge(stage: Stage, operation: Row, purger: Actor, actor: Actor) -> None:
    """Undo an operation while it is being deleted."""
    async with stage.until_end() as end, purger.conn.transaction():
        assert await purge(purger) > 0
        await end.enter_async_context(actor.blocked(undo(actor.conn, operation["id"])))


async def test_job_is_not_claimed_while_an_undo_restores_it(stage: Stage) -> None:
    async with leading(stage) as leader:
        claimer = await stage.actor()
        (job,) = await claimer.enqueue()
        begun = await listed(leader, await moved(leader, [job]))
        async with leader.in_a_chunk():
            assert await claimer.claim_ids(queue="esc") == []
        assert await ended(leader, begun) == {"processed": {"changed": 1}}
        await served_once(job, claimer, queues=("esc", "default"))
    await stage.audit()


@pytest.mark.lanes
async def test_undo_skips_a_job_that_was_claimed_first(stage: Stage) -> None:
    async with leading(stage) as leader:
        claimer = await stage.actor()
        (job,) = await claimer.enqueue()
        begun = await listed(leader, await moved(leader, [job]))
        claiming = claimer.stopped_at("claim.before_tombstones", claimer.claim_ids(queue="esc"))
        async with claiming as claim:
            assert await leader.runner.step()
            assert (await leader.sums(begun))["pending"] == 1
        assert claim.result() == [job]
        assert await ended(leader, begun) == {"skipped": {"claimed": 1}}
    await stage.audit()


async def test_undo_skips_a_job_that_was_moved_first(stage: Stage) -> None:
    async with leading(stage) as leader:
        mover = await stage.actor()
        (job,) = await mover.enqueue()
        begun = await listed(leader, await moved(leader, [job]))
        async with mover.conn.transaction():
            await mover.relocate(await mover.lock([job]), ELSEWHERE)
            assert await leader.runner.step()
            assert (await leader.sums(begun))["pending"] == 1
        assert await ended(leader, begun) == {"skipped": {"moved": 1}}
        await served_once(job, mover, queues=("default", "esc", ELSEWHERE))
    await stage.audit()


async def test_job_is_not_moved_while_an_undo_restores_it(stage: Stage) -> None:
    async with leading(stage) as leader:
        mover = await stage.actor()
        (job,) = await mover.enqueue()
        begun = await listed(leader, await moved(leader, [job]))
        async with leader.in_a_chunk():
            assert await mover.move([job], ELSEWHERE) == {}
        assert await ended(leader, begun) == {"processed": {"changed": 1}}
        assert (await mover.job(job))["queue"] == "default"
        assert await mover.move([job], ELSEWHERE) == {job: "moved"}
        await served_once(job, mover, queues=("default", "esc", ELSEWHERE))
    await stage.audit()


async def test_undo_skips_a_job_that_was_moved_away_and_back(stage: Stage) -> None:
    async with leading(stage) as leader:
        mover = await stage.actor()
        (job,) = await mover.enqueue()
        begun = await listed(leader, await moved(leader, [job]))
        await mover.move([job], ELSEWHERE)
        await mover.move([job], "esc")
        assert await ended(leader, begun) == {"skipped": {"changed_since": 1}}
        await served_once(job, mover, queues=("default", "esc"))
    await stage.audit()


async def test_undo_skips_a_scheduled_job_that_was_moved_again(stage: Stage) -> None:
    async with leading(stage) as leader:
        mover = await stage.actor()
        (job,) = await mover.enqueue(run_at=await mover.now(later_s=3600))
        begun = await listed(leader, await moved(leader, [job]))
        assert await mover.move([job], ELSEWHERE) == {job: "moved"}
        assert await ended(leader, begun) == {"skipped": {"moved": 1}}
        assert (await mover.job(job))["queue"] == ELSEWHERE
    await stage.audit()


async def test_undo_skips_a_job_that_has_been_attempted_since(stage: Stage) -> None:
    async with leading(stage) as leader:
        worker = await stage.actor()
        (job,) = await worker.enqueue(run_at=await worker.now(later_s=3600))
        begun = await listed(leader, await moved(leader, [job]))
        await worker.promote(now=await worker.now(later_s=3601))
        await worker.finish(await worker.claim(queue="esc"), "retried", delay_s=3600.0)
        assert await ended(leader, begun) == {"skipped": {"changed_since": 1}}
        assert (await worker.job(job))["queue"] == "esc"
    await stage.audit()


async def test_undo_restores_a_job_that_is_promoted_meanwhile(stage: Stage) -> None:
    async with leading(stage) as leader:
        maintainer = await stage.actor()
        (job,) = await maintainer.enqueue(run_at=await maintainer.now(later_s=3600))
        begun = await listed(leader, await moved(leader, [job]))
        later = await maintainer.now(later_s=3601)
        promotion = maintainer.stopped_at("promote.after_locks", maintainer.promote(now=later))
        async with promotion:
            assert await leader.runner.step()
            assert (await leader.sums(begun))["pending"] == 1
        assert await ended(leader, begun) == {"processed": {"changed": 1}}
        await served_once(job, maintainer, queues=("esc", "default"))
    await stage.audit()


async def test_undo_keeps_the_metadata_of_earlier_moves(stage: Stage) -> None:
    async with leading(stage) as leader:
        mover = await stage.actor()
        old, new = await mover.enqueue(2, metadata={"mine": 1})
        await mover.move([old], ELSEWHERE)
        await mover.move([old], "default")
        stamped = {"mine": 1, "_awa_original_queue": "default"}
        begun = await listed(leader, await moved(leader, [old, new]))
        assert (await mover.job(new))["metadata"] == stamped
        assert await ended(leader, begun) == {"processed": {"changed": 2}}
        assert (await mover.job(old))["metadata"] == stamped
        assert (await mover.job(new))["metadata"] == {"mine": 1}


async def test_undo_requested_during_the_last_chunk_starts_after_it(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    # An operation that counts its remaining jobs still runs for a moment after its last chunk.
    monkeypatch.setattr("awa.batch.request.records.remaining.is_counted", lambda _: False)
    async with leading(stage) as leader:
        ada = await stage.actor()
        operation = await leader.begun(jobs=20)
        async with stage.until_end() as end, leader.in_a_chunk():
            undoing = undo(ada.conn, operation["id"])
            task = await end.enter_async_context(ada.blocked(undoing))
        assert task.result()["undo_of"] == operation["id"]
        assert await ended(leader, task.result()) == {"processed": {"changed": 20}}


async def test_second_of_two_concurrent_undos_is_rejected_with_the_id_of_the_first(
    stage: Stage,
) -> None:
    async with leading(stage) as leader:
        ada, bob = await stage.actors(2)
        operation = await moved(leader, await ada.enqueue(3))
        with pytest.raises(Conflict, match="undone") as refused:
            await two_undos(stage, operation, ada, bob)
        (first,) = (await leader.sums(operation))["undos"]
        assert refused.value.details is not None
        assert refused.value.details["undo"] == first["id"]
        assert await ended(leader, first) == {"processed": {"changed": 3}}


async def test_operation_is_not_deleted_while_its_undo_runs(stage: Stage) -> None:
    async with leading(stage) as leader:
        ada, purger = await stage.actors(2)
        operation = await moved(leader, await ada.enqueue(3))
        async with ada.conn.transaction():
            begun = await undo(ada.conn, operation["id"])
            assert await purge(purger) == 0, "its undo is being submitted"
        assert await purge(purger) == 0
        assert await ended(leader, begun) == {"processed": {"changed": 3}}
        assert await purge(purger) == 2 * (3 + 1), "both operations with their items"


async def test_operation_is_not_deleted_if_its_undo_commits_before_the_purge_locks_it(
    stage: Stage,
) -> None:
    async with leading(stage) as leader:
        ada, purger = await stage.actors(2)
        operation = await moved(leader, await ada.enqueue(3))
        await stage.rewrite((PURGE_STOPS,))
        async with purger.stopped_at(IN_LOCK, purge(purger)) as purging:
            begun = await undo(ada.conn, operation["id"])
        assert purging.result() == 0
        assert await items_of(ada, operation) == 3
        assert await ended(leader, begun) == {"processed": {"changed": 3}}


async def test_operation_that_is_being_deleted_cannot_be_undone(stage: Stage) -> None:
    """It has three blocks, and chunks have two items. When the undo gets the lock, one is left."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(retention, "CHUNK_ITEMS", 2)
        async with leading(stage) as leader:
            ada, purger = await stage.actors(2)
            ids = [job for n in (1, 2, 3) for job in await ada.enqueue(1, priority=n)]
            operation = await moved(leader, ids)
            with pytest.raises(Conflict, match="deleted"):
                await behind_a_purge(stage, operation, purger, ada)
            assert await items_of(ada, operation) == 1


async def test_deleted_operation_cannot_be_undone(stage: Stage) -> None:
    async with leading(stage) as leader:
        ada, purger = await stage.actors(2)
        operation = await moved(leader, await ada.enqueue(3))
        with pytest.raises(NotFound):
            await behind_a_purge(stage, operation, purger, ada)
        with pytest.raises(NotFound):
            await batch.get(ada.conn, operation["id"])


async def test_next_leader_continues_the_undo_of_a_leader_that_died(
    stage: Stage,
) -> None:
    async with leading(stage) as leader:
        ada = await stage.actor()
        jobs = await ada.enqueue(20)
        begun = await listed(leader, await moved(leader, jobs))
        async with leader.in_a_chunk() as pid:
            await leader.conn.execute("SELECT pg_terminate_backend(%s)", [pid])
        assert (await leader.sums(begun))["processed"] == 0
    async with leading(stage) as successor:
        assert await ended(successor, begun) == {"processed": {"changed": 20}}
        assert sorted(await ada.claim_ids()) == jobs
    await stage.audit()


async def cancelled_reminder(leader: Leader, client: awa.AsyncClient) -> tuple[int, Row]:
    """Cancel a unique job with an operation, and list it for the undo."""
    job = await client.insert({}, kind="remind", unique_opts={"key": "order"})
    operation = await submit(leader.conn, "cancel", {"ids": [job.id]}, {})
    await leader.to_end()
    return job.id, await listed(leader, await leader.sums(operation))


async def test_undo_waits_for_an_open_repeated_cancellation(stage: Stage) -> None:
    shop, other = await stage.actors(2)
    await other.conn.execute("SET lock_timeout = '1ms'")  # any wait is an error
    async with leading(stage) as leader, awa.AsyncClient(stage.url) as client:
        job, begun = await cancelled_reminder(leader, client)
        async with shop.conn.transaction():
            with pytest.raises(Conflict):
                await client.cancel(job, connection=shop.conn)
            async with other.conn.transaction(force_rollback=True):
                with pytest.raises(NotFound):
                    await client.cancel_by_unique_key(key="order", connection=other.conn)
            await leader.runner.step()
            assert (await leader.sums(begun))["pending"] == 1
        assert await ended(leader, begun) == {"skipped": {"cancelled_again": 1}}


@pytest.mark.parametrize("by_key", [False, True])
async def test_cancellation_waits_for_the_undo_that_is_restoring_its_job(
    stage: Stage, monkeypatch: pytest.MonkeyPatch, *, by_key: bool
) -> None:
    waits, restored = asyncio.Event(), asyncio.Event()

    async def until_restored(*_: object) -> None:
        waits.set()
        await restored.wait()

    monkeypatch.setattr(change, "wait_for_lock", until_restored)
    async with leading(stage) as leader, awa.AsyncClient(stage.url) as client:
        job, _ = await cancelled_reminder(leader, client)
        async with leader.in_a_chunk(AFTER_ENDED):
            call = client.cancel_by_unique_key(key="order") if by_key else client.cancel(job)
            cancelling = asyncio.create_task(call)
            await eventually(lambda: waits.is_set() or cancelling.done())
        restored.set()
        assert (await cancelling).id == job


async def test_holder_keeps_its_key_until_the_undo_has_passed_an_older_job(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    waits, passed = asyncio.Event(), asyncio.Event()

    async def until_passed(*_: object) -> None:
        waits.set()
        await passed.wait()

    monkeypatch.setattr(change, "wait_for_lock", until_passed)
    async with leading(stage) as leader, awa.AsyncClient(stage.url) as client:
        older, _ = await cancelled_reminder(leader, client)
        holder = await client.insert({}, kind="remind", unique_opts={"key": "order"})
        async with leader.in_a_chunk(AFTER_ENDED):
            cancelling = asyncio.create_task(client.cancel_by_unique_key(key="order"))
            await eventually(lambda: waits.is_set() or cancelling.done())
        passed.set()
        assert (await cancelling).id == holder.id
        assert (await client.get_job(older)).state == "cancelled"
