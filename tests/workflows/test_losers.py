"""Nothing overtakes the handler of a child that has lost a race or timed out."""

import asyncio
import threading
from contextlib import suppress

import pytest

import awa
from awa.apps.worker.event_loop import watch_threads
from awa.testing import drain
from tests.fixtures.waiting import eventually
from tests.workflows.shop import later, open_shop

WAYS = ["race", "timeout", "finally", "nested", "step of a child", "failure", "on_cancel"]


def way_to_give_up(client, way, pay, refund):
    charge = client.task(queue="bank")(pay)

    @client.workflow(queue="bank")
    async def payment():
        await (charge.run() if way == "nested" else awa.step(pay))

    @client.workflow(queue="flows")
    async def failing():
        await awa.first(charge.run(), awa.receive("never", timeout=600))

    async def with_cleanup():
        try:
            await charge.run()
        finally:
            await refund.run()

    async def in_block():
        async with asyncio.timeout(600):
            await charge.run()

    ways = {
        "timeout": in_block,
        "finally": lambda: awa.first(with_cleanup(), awa.sleep(600)),
        "nested": lambda: awa.first(payment.run(), awa.sleep(600)),
        "step of a child": lambda: awa.first(payment.run(), awa.sleep(600)),
        "failure": failing.run,
    }
    return ways.get(way, lambda: awa.first(charge.run(), awa.sleep(600)))


@pytest.mark.long
@pytest.mark.parametrize("way", WAYS)
async def test_refund_waits_for_the_handler_of_a_child(client, way):
    effects, began, may_end = [], threading.Event(), threading.Event()

    def pay() -> None:
        began.set()
        may_end.wait(60)
        effects.append("charge")

    @client.task(queue="flows")
    async def refund() -> None:
        effects.append("refund")

    give_up = way_to_give_up(client, way, pay, refund)

    @client.workflow(queue="flows")
    async def flow():
        await awa.on_cancel(refund.draft())
        with suppress(TimeoutError, awa.ChildFailed):
            await give_up()
        if way == "on_cancel":
            await awa.receive("never")
        elif way != "finally":
            await refund.run()

    job = await flow.enqueue()
    await drain(client, "flows")
    await client.start(["bank"])
    try:
        await eventually(began.is_set)
        await drain(client, "flows", now=later(minutes=11))
        if way == "on_cancel":
            await client.cancel(job.id)
        await drain(client, "flows", now=later(minutes=12))
        assert effects == []
    finally:
        may_end.set()

    async def is_refunded():
        await drain(client, "flows")
        return "refund" in effects

    await eventually(is_refunded)
    assert effects == ["charge", "refund"]


@pytest.mark.long
async def test_running_loser_is_told_and_ends_as_cancelled(client):
    losers = []

    @client.task
    async def slow() -> str:
        losers.append(job := awa.current_job())
        await eventually(job.is_cancelled)
        return "ignored"

    @client.workflow
    async def race():
        return (await awa.first(slow.run(), awa.receive("stop")))[0]

    job = await race.enqueue()
    await client.start(["default"])
    await eventually(lambda: losers)
    await client.signal(job, "stop")
    assert await client.result(job, timeout=60) == 1
    assert (await client.get_job(losers[0].id)).state == "cancelled"


@pytest.mark.long
async def test_child_fails_only_when_its_thread_has_ended(client):
    watch_threads(asyncio.get_running_loop())
    began, may_end, threads, attempts = threading.Event(), threading.Event(), [], []

    def pay():
        began.set()
        may_end.wait(60)

    @client.task(max_attempts=1)
    async def charge() -> None:
        threads.append(asyncio.create_task(asyncio.to_thread(pay)))
        await eventually(began.is_set)
        attempts.append(awa.current_job()._attempt)
        raise TimeoutError

    @client.workflow
    async def flow():
        with suppress(awa.ChildFailed):
            await charge.run()
        return may_end.is_set()

    job = await flow.enqueue()
    await client.start(["default"])
    try:
        await eventually(lambda: attempts)
        assert not attempts[0].ended
    finally:
        may_end.set()
    assert await client.result(job, timeout=60) is True


async def test_drain_goes_on_past_a_loser_with_descendants(database_url, conn):
    async with open_shop(database_url, conn) as shop:

        @shop.client.workflow
        async def race():
            return (await awa.first(shop.season.run(1), awa.receive("stop")))[0]

        job = await shop.started(race)
        await shop.client.signal(job, "stop")
        await drain(shop.client, "default")
        assert await shop.state(job) == "completed"
        assert await shop.states("charge") == {"cancelled": 2}
