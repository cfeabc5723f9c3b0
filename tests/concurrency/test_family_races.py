"""Cancel, retry, undo and erase of workflows against those of their children, in both orders."""

import pytest

import awa
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import undo
from awa.core.db import run
from awa.jobs.change import cancel_job, retry_job
from awa.testing import drain
from tests.batch.kit import check_sums, run_to_end, value
from tests.concurrency.stage import Stage
from tests.concurrency.workflow_scenes import outcome, scene
from tests.workflows.shop import Shop, later

RECORD = """
    SELECT awa.record_steps(%s, ARRAY[%s::bigint], ARRAY[%s::int], ARRAY[%s::bigint],
        ARRAY[%s::bigint], '[{"attempt": 1, "key": "late#1", "type": "children", "child_count": 1}]',
        ARRAY[NULL::json], '{1}', ARRAY['{}'::json], '[{"kind": "late", "queue": "work"}]', '{1}')
"""


async def declined(shop: Shop, *, nested: bool = False) -> tuple[int, int]:
    """Return a workflow that is about to see that its charge has failed, and the charge."""
    shop.broken = {0}
    job = await shop.started(shop.careful, nested)
    await drain(shop.client, "work")
    shop.broken = set()
    return job, (await shop.ids("charge"))[0]


async def test_workflow_is_not_claimed_while_its_child_is_retried(stage: Stage) -> None:
    async with scene(stage) as (shop, other):
        job, child = await declined(shop)
        async with other.conn.transaction():
            assert await outcome(other, child) == "moved"
            assert await drain(shop.client, "default") == []
        assert await shop.result(job) == "paid"


async def test_child_is_not_retried_while_its_workflow_runs(stage: Stage) -> None:
    async with scene(stage) as (shop, other):
        job, child = await declined(shop)
        assert await other.claim_ids() == [job]
        assert await outcome(other, child) == "locked"
        with pytest.raises(awa.Conflict, match=f"workflow {job} is running"):
            await retry_job(shop.conn, child)


async def handled_meanwhile(stage: Stage, *, nested: bool) -> None:
    async with scene(stage) as (shop, other):
        _, child = await declined(shop, nested=nested)
        async with other.stopped_at("revive.before_locks", outcome(other, child)) as retry:
            await drain(shop.client, "default")
        assert retry.result() == "workflow_continued"


async def test_retry_sees_that_a_workflow_further_up_has_handled_it(stage: Stage) -> None:
    await handled_meanwhile(stage, nested=True)


async def test_retry_sees_that_the_failure_was_handled_meanwhile(stage: Stage) -> None:
    await handled_meanwhile(stage, nested=False)


async def test_failure_waits_for_a_retried_descendant(stage: Stage) -> None:
    async with scene(stage) as (shop, other):

        @shop.client.workflow(queue="work")
        async def middle(levels: int) -> None:
            await (middle.run(levels - 1) if levels > 1 else shop.charge.run(0))

        @shop.client.workflow
        async def top() -> None:
            try:
                await middle.run(2)
            except awa.ChildFailed:
                await awa.step(lambda: shop.ran.append("refund"))

        shop.broken = {0}
        job = await shop.started(top)
        await drain(shop.client, "work")
        shop.broken, shop.ran = set(), []
        assert await outcome(other, (await shop.ids("charge"))[0]) == "moved"
        for _ in range(2):  # before and after the leader has examined the charge
            await drain(shop.client, "default")
            await shop.lead()
        await drain(shop.client, "work")
        await shop.result(job)
        assert shop.ran == ["charge 0", "refund"]


async def test_child_that_is_retried_first_is_cancelled_with_its_workflow(stage: Stage) -> None:
    async with scene(stage) as (shop, other):
        job, child = await declined(shop)
        async with other.conn.transaction():
            assert await outcome(other, child) == "moved"
            operation = await submit(shop.conn, "cancel", {"ids": [job]}, {})
            for _ in range(6):
                await shop.runner.step(now=later(hours=1))
            assert (await check_sums(shop.conn, operation["id"]))["pending"] == 1
        await run_to_end(shop.runner)
        await shop.lead()
        assert await shop.state(child) == "cancelled"


async def test_child_is_not_retried_if_its_workflow_is_cancelled_first(stage: Stage) -> None:
    async with scene(stage) as (shop, other):
        job, child = await declined(shop)
        async with other.stopped_at("revive.before_locks", outcome(other, child)) as retry:
            await cancel_job(shop.conn, job)
        assert retry.result() == "workflow_cancelled"


async def test_undo_waits_while_the_children_are_being_cancelled(stage: Stage) -> None:
    async with scene(stage) as (shop, other):
        job = await shop.started(shop.order, 1)
        operation = await shop.operate("cancel", {"ids": [job]})
        async with other.stopped_at("cascade.after_workflows", shop.lead(other.conn)):
            await undo(shop.conn, operation["id"])
            for _ in range(6):
                await shop.runner.step(now=later(hours=1))
        await run_to_end(shop.runner)
        await shop.lead()
        assert await shop.states("charge") == {"available": 1}


async def test_children_stay_if_their_workflow_returns_first(stage: Stage) -> None:
    async with scene(stage) as (shop, other):
        job = await shop.started(shop.order, 1)
        await cancel_job(shop.conn, job)
        async with other.conn.transaction():
            assert await outcome(other, job) == "moved"
            await shop.lead()
        await shop.lead()
        assert await shop.states("charge") == {"available": 1}


async def test_children_are_cancelled_after_a_retry_that_is_rolled_back(stage: Stage) -> None:
    async with scene(stage) as (shop, other):
        job = await shop.started(shop.order, 1)
        await cancel_job(shop.conn, job)
        async with other.rolled_back():
            assert await outcome(other, job) == "moved"
            await shop.lead()
        await shop.lead()
        assert await shop.states("charge") == {"cancelled": 1}


async def test_child_that_is_claimed_first_is_cancelled_when_it_waits_again(stage: Stage) -> None:
    async with scene(stage) as (shop, other):
        await cancel_job(shop.conn, await shop.started(shop.order, 1))
        async with other.conn.transaction():
            claimed = await other.claim(1, "work")
            await shop.lead()
        await shop.lead()
        await other.finish(claimed, "retried", delay_s=60)
        await shop.lead()
        assert await shop.states("charge") == {"cancelled": 1}


async def test_child_that_is_being_cancelled_is_not_claimed(stage: Stage) -> None:
    async with scene(stage) as (shop, other):
        await cancel_job(shop.conn, await shop.started(shop.order, 1))
        async with other.conn.transaction():
            await shop.lead(other.conn)
            assert await drain(shop.client, "work") == []
        assert await shop.states("charge") == {"cancelled": 1}


async def test_cancelling_finds_children_that_are_being_recorded(stage: Stage) -> None:
    async with scene(stage) as (shop, operator):
        worker, job = await stage.actor(), await shop.order.enqueue(1)
        (held,) = await worker.claim()
        params = [worker.runtime_id, job.id, held.lane_id, held.claim_no, held.lane_seq]
        await worker.conn.execute("BEGIN")
        await worker.conn.execute(RECORD, params)
        async with operator.blocked(cancel_job(operator.conn, job.id)):
            await worker.conn.execute("COMMIT")
        await shop.lead()
        assert await shop.states("late") == {"cancelled": 1}
        await worker.conn.execute(RECORD.replace("late#1", "late#2"), params)
        assert await shop.states("late") == {"cancelled": 1}


async def test_retried_workflow_that_replays_before_the_leader_waits(stage: Stage) -> None:
    async with scene(stage) as (shop, other):
        job, _ = await shop.failed()
        await retry_job(shop.conn, job)
        async with other.conn.transaction():
            await other.conn.execute("SELECT FROM awa.workflow_chores FOR UPDATE")
            await drain(shop.client)
            assert await shop.state(job) == "scheduled"
        assert await shop.result(job) == ["paid 0"]


async def test_workflow_wakes_if_the_leader_retries_none_of_its_children(stage: Stage) -> None:
    async with scene(stage) as (shop, other):
        job, child = await shop.failed()
        await shop.operate("move_to_dlq", {"ids": [child]})
        await retry_job(shop.conn, job)
        async with other.conn.transaction():
            await other.conn.execute("SELECT FROM awa.workflow_chores FOR UPDATE")
            await drain(shop.client)
        await shop.lead()
        assert await shop.state(job) == "available"


async def test_children_wait_for_the_undo_of_their_workflow_in_the_same_chunk(stage: Stage) -> None:
    async with scene(stage) as (shop, _):
        await shop.started(shop.order, 2)
        operation = await shop.operate("cancel", {"queues": ["default", "work"]})
        assert (await shop.undo(operation))["processed"] == 3


async def test_result_that_arrives_during_an_erasure_is_deleted(stage: Stage) -> None:
    async with scene(stage) as (shop, other):
        job = await shop.started(shop.order, 1)
        claimed = await other.claim(1, "work")
        async with other.conn.transaction():
            await other.finish(claimed)
            values = {"ids": [claimed[0].job_id], "values": ['"Ada"']}
            await run.value(other.conn, "awa.keep_child_values", values)
            await submit(shop.conn, "erase", {"ids": [job]}, {})
            while await value(shop.conn, "SELECT count(*) FROM awa.jobs WHERE id = %s", job):
                await shop.runner.step()
            await shop.lead()
        await run_to_end(shop.runner)
        await shop.lead()
        assert await value(shop.conn, "SELECT count(*) FROM awa.jobs") == 0
        assert await value(shop.conn, "SELECT count(*) FROM awa.workflow_values") == 0
