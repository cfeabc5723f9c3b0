"""`edit_args`, `rerun` and `erase` against claims, the ends of attempts and pruning, in both
orders.
"""

from typing import Any

import pytest

from awa.batch.submit.submit import submit
from tests.batch.kit import Row, value
from tests.concurrency.runners import Leader, leading
from tests.concurrency.stage import Stage

STORED = """
    SELECT count(*) FROM (
        SELECT r::text FROM awa.ready_entries r UNION ALL SELECT a::text FROM awa.attempts a
        UNION ALL SELECT d::text FROM awa.deferred_jobs d
        UNION ALL SELECT f::text FROM awa.finished_jobs f) k(line) WHERE strpos(line, 'Ada') > 0
"""
ADA = '{"name": "Ada"}'
ERASED = {"processed": {"changed": 1}}


async def listed(leader: Leader, kind: str, where: Any, spec: Any = None, **options: Any) -> Row:
    """Submit an operation, and stop it when its jobs are listed but not changed."""
    operation = await submit(leader.conn, kind, where, spec or {}, **options)
    while operation["state"] != "running":
        assert await leader.runner.step()
        operation = await leader.sums(operation)
    return operation


async def totals(leader: Leader, operation: Row) -> Any:
    await leader.to_end()
    return (await leader.sums(operation))["totals"]


async def test_job_that_is_being_erased_is_not_claimed(stage: Stage) -> None:
    async with leading(stage) as leader:
        worker = await stage.actor()
        operation = await listed(leader, "erase", {"ids": await worker.enqueue(args_json=ADA)})
        async with leader.in_a_chunk():
            assert await worker.claim_ids() == []
        assert await totals(leader, operation) == ERASED
        assert (await worker.claim_ids(), await value(leader.conn, STORED)) == ([], 0)
    await stage.audit()


async def test_job_that_is_being_claimed_is_erased_afterwards(stage: Stage) -> None:
    async with leading(stage) as leader:
        worker = await stage.actor()
        operation = await listed(leader, "erase", {"ids": await worker.enqueue(args_json=ADA)})
        async with worker.conn.transaction():
            claimed = await worker.claim()
            assert await leader.runner.step()
            assert (await leader.sums(operation))["pending"] == 1
        assert await totals(leader, operation) == ERASED
        assert (await worker.finish(claimed), await value(leader.conn, STORED)) == ({}, 0)
    await stage.audit()


@pytest.mark.parametrize("outcome", ["completed", "retried", "failed", "returned"])
async def test_attempt_that_ends_first_is_erased_in_its_new_place(
    stage: Stage, outcome: str
) -> None:
    async with leading(stage) as leader:
        worker = await stage.actor()
        ids = await worker.enqueue(args_json=ADA)
        claimed = await worker.claim()
        operation = await listed(leader, "erase", {"ids": ids})
        await worker.conn.execute("BEGIN")
        assert list(await worker.finish(claimed, outcome)) == ids
        async with leader.blocked():
            await worker.conn.execute("COMMIT")
        assert await totals(leader, operation) == ERASED
        assert (await worker.audit(), await value(leader.conn, STORED)) == ({}, 0)


async def test_attempt_of_an_erased_job_writes_nothing(stage: Stage) -> None:
    async with leading(stage) as leader:
        worker = await stage.actor()
        ids = await worker.enqueue(args_json=ADA)
        claimed = await worker.claim()
        operation = await listed(leader, "erase", {"ids": ids})
        async with stage.until_end() as later, leader.in_a_chunk("erase.before_end"):
            ending = worker.finish(claimed, "failed", error={"error": "Ada"})
            ended = await later.enter_async_context(worker.blocked(ending))
        assert ended.result() == {}
        assert await totals(leader, operation) == ERASED
        await worker.heartbeat(claimed, progress=[{"at": "Ada"}])
        assert (await worker.audit(), await value(leader.conn, STORED)) == ({}, 0)


async def test_erasure_leaves_a_job_whose_callback_is_being_answered_for_later(
    stage: Stage,
) -> None:
    async with leading(stage) as leader:
        worker = await stage.actor()
        job, callback = await worker.waiting(args_json=ADA)
        operation = await listed(leader, "erase", {"ids": [job]})
        async with worker.conn.transaction():
            await worker.fetch("SELECT awa.lock_callbacks(ARRAY[%s::uuid])", callback)
            assert await leader.runner.step()
            await worker.respond(callback, "complete")
        assert await totals(leader, operation) == ERASED
        assert (await worker.audit(), await value(leader.conn, STORED)) == ({}, 0)


async def test_running_job_that_no_longer_matches_is_not_erased(stage: Stage) -> None:
    async with leading(stage) as leader:
        worker = await stage.actor()
        ids = await worker.enqueue()
        operation = await listed(leader, "erase", {"state": "available"}, hold_jobs=False)
        await worker.claim()
        assert await totals(leader, operation) == {"skipped": {"filter_drift": 1}}
        assert await worker.states(ids) == ["running"]


@pytest.mark.lanes
@pytest.mark.parametrize("prunes_first", [True, False])
@pytest.mark.parametrize(
    ("kind", "if_pruned", "otherwise"),
    [  # the reasons of the items, and the rows that are left with the name
        ("erase", ({"changed": 1, "not_found": 1}, 0), ({"changed": 2}, 0)),
        ("edit_args", ({"changed": 1}, 0), ({"changed": 1}, 0)),
        ("rerun", ({"not_found": 1}, 1), ({"changed": 1}, 2)),
    ],
)
async def test_slot_is_pruned_before_or_after_a_chunk(
    stage: Stage, prunes_first: bool, kind: str, if_pruned: Any, otherwise: Any
) -> None:
    """The slot has a completed job, which goes, and a waiting one, which is carried over."""
    async with leading(stage) as leader:
        worker = await stage.actor()
        ids = await worker.enqueue(2, args_json=ADA)
        await worker.finish(await worker.claim(1))
        await worker.rotate()
        spec = {"remove": ["name"]} if kind == "edit_args" else {}
        operation = await listed(leader, kind, {"ids": ids}, spec)
        if not prunes_first:
            place = "change.after_locks" if kind == "edit_args" else f"{kind}.before_end"
            async with leader.in_a_chunk(place):
                assert await worker.prune() == "busy"
        assert await worker.prune() == "pruned"
        seen = await totals(leader, operation)
        reasons = seen.get("processed", {}) | seen.get("skipped", {})
        expected = if_pruned if prunes_first else otherwise
        assert (reasons, await value(leader.conn, STORED)) == expected
    await stage.audit()
