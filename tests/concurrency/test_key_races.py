"""The leader's decisions about the keys of workflows, beside an operator's open transaction."""

from unittest.mock import patch

import awa
from awa.testing import drain
from awa.workflows.deadlocks import break_deadlocks
from tests.batch.kit import rows
from tests.concurrency.stage import Stage
from tests.concurrency.workflow_scenes import outcome, scene
from tests.workflows.documents import Document


async def test_borrowed_permit_is_not_freed_beside_an_open_retry(stage: Stage) -> None:
    async with scene(stage) as (shop, operator):
        first, retry = await Document(shop, "child").end_first("retry of the child")
        (child,) = await shop.ids("write")
        await retry()
        await operator.cancel([child])

        async with operator.conn.transaction():
            assert await outcome(operator, child) == "moved"
            await shop.lead()

        kept = await rows(shop.conn, "SELECT job_id FROM awa.awaited_handlers")
        assert kept == [{"job_id": first}]


async def test_circle_that_an_operator_is_ending_is_left_alone(stage: Stage) -> None:
    async with scene(stage) as (shop, operator):

        @shop.client.workflow
        async def transfer(target: str) -> None:
            await awa.receive("go")
            await shop.charge.options(concurrency_key=target).run(1)

        first = await shop.started(transfer.options(concurrency_key="a"), "b")
        second = await shop.started(transfer.options(concurrency_key="b"), "a")
        for job_id in (first, second):
            await shop.client.signal(job_id, "go")
        with patch("awa.testing.draining.break_deadlocks", return_value=(0, None)):
            await drain(shop.client)

        async with operator.conn.transaction():
            await operator.cancel((await shop.ids("charge"))[:1])
            assert await break_deadlocks(shop.conn) == (0, None)

        await drain(shop.client)
        assert await shop.state(second) == "completed"
