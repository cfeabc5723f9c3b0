"""`dedupe`, `set_kind` and `set_concurrency` against changes that happen while they run."""

import pytest

from awa.batch.submit import control
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import undo
from tests.concurrency.runners import Leader, leading
from tests.concurrency.stage import Stage

QUEUE = {"queue": "default"}
PER = {"per": "arg:n"}
SAME = '{"n": 1}'
EDIT = """
    SELECT e.outcome FROM awa.lock_jobs_set(ARRAY[%s::bigint], NULL, NULL, NULL, true) k,
           awa.edit_arguments(k.ids, k.lanes, k.seqs, k.slots, '{"set": {"n": 2}}') e
"""
RENAME = """
    SELECT e.outcome FROM awa.lock_jobs_set(ARRAY[%s::bigint], NULL, NULL, NULL, true) k,
           awa.rename_jobs(k.ids, k.lanes, k.seqs, k.slots, 'new') e
"""


async def listed(leader: Leader, kind, spec, where=QUEUE):
    """Submit an operation, and stop it when its jobs are listed but not changed."""
    operation = await submit(leader.conn, kind, where, spec, hold_jobs=False)
    while operation["state"] != "running":
        assert await leader.runner.step()
        operation = await leader.sums(operation)
    return operation


async def totals(leader: Leader, operation):
    await leader.to_end()
    return (await leader.sums(operation))["totals"]


async def test_duplicate_stays_if_the_kept_job_is_cancelled_first(stage: Stage) -> None:
    async with leading(stage) as leader:
        other = await stage.actor()
        kept, twin = await other.enqueue(2, args_json=SAME)
        operation = await listed(leader, "dedupe", PER)
        async with other.conn.transaction():
            assert await other.cancel([kept]) == [kept]
            assert await leader.runner.step()
            assert (await leader.sums(operation))["pending"] == 1
        assert await totals(leader, operation) == {"skipped": {"kept_job_ended": 1}}
        assert await other.claim_ids() == [twin]
    await stage.audit()


async def test_kept_job_is_not_cancelled_while_its_duplicates_are(stage: Stage) -> None:
    async with leading(stage) as leader:
        other = await stage.actor()
        kept, _ = await other.enqueue(2, args_json=SAME)
        operation = await listed(leader, "dedupe", PER)
        async with leader.in_a_chunk("dedupe.after_locks"):
            assert await other.lock([kept]) == []
        assert await totals(leader, operation) == {"processed": {"changed": 1}}
        assert await other.claim_ids() == [kept]
    await stage.audit()


@pytest.mark.parametrize("outcome", [None, "completed", "retried", "failed"])
async def test_duplicate_is_cancelled_unless_the_kept_job_has_failed(stage: Stage, outcome) -> None:
    async with leading(stage) as leader:
        worker = await stage.actor()
        _, twin = await worker.enqueue(2, args_json=SAME)
        operation = await listed(leader, "dedupe", PER)
        claimed = await worker.claim(1)
        if outcome:
            await worker.finish(claimed, outcome, delay_s=3600)
        await leader.to_end()
        assert (await leader.sums(operation))["state"] == "completed"
        assert await worker.state(twin) == ("available" if outcome == "failed" else "cancelled")
    await stage.audit()


async def test_jobs_that_differ_since_the_listing_are_no_duplicates(stage: Stage) -> None:
    async with leading(stage) as leader:
        other = await stage.actor()
        _, edited, renamed, _ = await other.enqueue(4, args_json=SAME)
        operation = await listed(leader, "dedupe", PER)
        assert await other.fetch(EDIT, edited) == await other.fetch(RENAME, renamed) == ("moved",)
        assert await totals(leader, operation) == {
            "skipped": {"no_longer_duplicate": 2},
            "processed": {"changed": 1},
        }


async def test_opposite_operations_leave_one_job(stage: Stage) -> None:
    async with leading(stage) as leader:
        other = await stage.actor()
        await other.enqueue(3, args_json=SAME)
        first = await listed(leader, "dedupe", PER)
        pause = (
            "UPDATE awa.batch_operations SET wait_until = now() + interval '1 min' WHERE id = %s"
        )
        await leader.conn.execute(pause, [first["id"]])
        await listed(leader, "dedupe", PER | {"keep": "newest"})
        await leader.to_end()
        assert len(await other.claim_ids()) == 1


async def test_operation_skips_a_job_that_was_renamed_since_the_listing(stage: Stage) -> None:
    async with leading(stage) as leader:
        await (await stage.actor()).enqueue(kind="old")
        operation = await listed(leader, "cancel", {}, {"kind": "old"})
        await control.pause(leader.conn, operation["id"])
        await totals(leader, await listed(leader, "set_kind", {"kind": "new"}))
        await control.resume(leader.conn, operation["id"])
        assert await totals(leader, operation) == {"skipped": {"filter_drift": 1}}


async def test_rename_waits_for_a_producer_that_has_the_new_key(stage: Stage) -> None:
    async with leading(stage) as leader:
        producer = await stage.actor()
        await producer.enqueue(kind="old", unique_opts={})
        operation = await listed(leader, "set_kind", {"kind": "new"})
        async with producer.conn.transaction():
            await producer.enqueue(kind="new", unique_opts={})
            assert await leader.runner.step()
            assert (await leader.sums(operation))["pending"] == 1
        assert await totals(leader, operation) == {"errored": {"unique_conflict": 1}}
    await stage.audit()


async def test_admitted_jobs_obey_a_lower_limit(stage: Stage) -> None:
    async with leading(stage) as leader:
        worker = await stage.actor()
        ids = await worker.enqueue_keyed(3, limit=3)
        await totals(leader, await listed(leader, "set_concurrency", {"limit": 1}))
        assert await worker.claim_ids() == ids[:1]
    await stage.audit()


async def test_job_that_is_admitted_after_the_listing_frees_its_permit(stage: Stage) -> None:
    async with leading(stage) as leader:
        worker = await stage.actor()
        _, second, third = await worker.enqueue_keyed(3)
        running = await worker.claim()
        operation = await listed(leader, "set_concurrency", {"limit": None}, {"ids": [second]})
        await worker.finish(running)
        assert await totals(leader, operation) == {"processed": {"changed": 1}}
        assert await worker.claim_ids() == [second, third]
    await stage.audit()


async def test_undo_leaves_a_kind_and_a_limit_that_were_set_later(stage: Stage) -> None:
    async with leading(stage) as leader:
        await (await stage.actor()).enqueue_keyed()
        for kind, specs in (
            ("set_kind", ({"kind": "new"}, {"kind": "newer"})),
            ("set_concurrency", ({"limit": 2}, {"limit": 3})),
        ):
            first = await listed(leader, kind, specs[0])
            await leader.to_end()
            await totals(leader, await listed(leader, kind, specs[1]))
            back = await undo(leader.conn, first["id"])
            assert await totals(leader, back) == {"skipped": {"changed_since": 1}}
