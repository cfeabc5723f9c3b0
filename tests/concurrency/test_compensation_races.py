"""A workflow is compensated or goes on, never both. A repeated signal arrives once."""

import awa
from awa.jobs.change import cancel_job
from awa.testing import drain
from awa.workflows.service import send_signal
from tests.concurrency.stage import Stage
from tests.concurrency.workflow_scenes import outcome, scene
from tests.workflows.shop import Shop


async def cancelled_booking(shop: Shop) -> int:
    @shop.client.task(queue="work", kind="release")
    async def release() -> None: ...

    @shop.client.workflow
    async def booking() -> None:
        await awa.on_cancel(release.draft())
        await awa.receive("go")

    job = await shop.started(booking)
    await cancel_job(shop.conn, job)
    return job


async def test_retry_does_not_pass_a_compensation_that_has_begun(stage: Stage) -> None:
    async with scene(stage) as (shop, other):
        job, operator = await cancelled_booking(shop), await stage.actor()
        async with (
            stage.until_end() as go_on,
            other.stopped_at("compensate.after_locks", shop.lead(other.conn)),
        ):
            retry = await go_on.enter_async_context(operator.blocked(outcome(operator, job)))
        assert retry.result() == "workflow_compensated"
        assert await shop.states("release") == {"available": 1}


async def test_workflow_that_is_retried_first_is_not_compensated(stage: Stage) -> None:
    async with scene(stage) as (shop, other):
        job = await cancelled_booking(shop)
        async with other.conn.transaction():
            assert await outcome(other, job) == "moved"
            await shop.lead()
        await shop.lead()
        assert await shop.states("release") == {}


async def test_workflow_is_compensated_after_a_retry_that_is_rolled_back(stage: Stage) -> None:
    async with scene(stage) as (shop, other):
        job = await cancelled_booking(shop)
        async with other.rolled_back():
            assert await outcome(other, job) == "moved"
            await shop.lead()
        await shop.lead()
        assert await shop.states("release") == {"available": 1}


async def test_workflow_that_an_operation_holds_is_compensated_later(stage: Stage) -> None:
    async with scene(stage) as (shop, other):
        job = await cancelled_booking(shop)
        async with other.conn.transaction():
            await other.fetch("SELECT 1 FROM awa.finished_jobs WHERE job_id = %s FOR UPDATE", job)
            await shop.lead()
        await shop.lead()
        assert await shop.states("release") == {"available": 1}


async def counter(shop: Shop) -> int:
    @shop.client.workflow
    async def total(so_far: int = 0) -> int:
        amount = await awa.receive("add", int)
        return await awa.continue_as_new(so_far + amount) if amount else so_far

    return await shop.started(total)


async def final_total(shop: Shop, job: int) -> int:
    await send_signal(shop.conn, job, "add", 0)
    return await shop.result(job)


async def test_two_senders_of_one_key_send_one_signal(stage: Stage) -> None:
    async with scene(stage) as (shop, first):
        job, second = await counter(shop), await stage.actor()
        async with stage.until_end() as go_on, first.conn.transaction():
            sent = await send_signal(first.conn, job, "add", 5, idempotency_key="e1")
            again = send_signal(second.conn, job, "add", 5, idempotency_key="e1")
            repeated = await go_on.enter_async_context(second.blocked(again))
        assert repeated.result() == sent
        assert await final_total(shop, job) == 5


async def test_second_sender_of_a_key_counts_if_the_first_rolls_back(stage: Stage) -> None:
    async with scene(stage) as (shop, first):
        job, second = await counter(shop), await stage.actor()
        async with stage.until_end() as go_on, first.rolled_back():
            await send_signal(first.conn, job, "add", 5, idempotency_key="e1")
            again = send_signal(second.conn, job, "add", 7, idempotency_key="e1")
            await go_on.enter_async_context(second.blocked(again))
        assert await final_total(shop, job) == 7


async def test_signals_that_come_while_a_workflow_continues_are_received_once(stage: Stage) -> None:
    async with scene(stage) as (shop, sender):
        job = await counter(shop)
        for amount in (1, 2):
            await send_signal(shop.conn, job, "add", amount)
        async with sender.conn.transaction():
            await send_signal(sender.conn, job, "add", 4)
            await shop.lead()
            await drain(shop.client)
        assert await final_total(shop, job) == 7
