"""Races, deadlines and compensations follow the times at which things happened."""

import asyncio
from datetime import timedelta

import pytest

import awa
from awa.testing import drain, run_job
from tests.concurrency.stage import Stage
from tests.workflows.shop import later, open_shop


@pytest.fixture
async def shop(database_url, conn):
    async with open_shop(database_url, conn) as shop:
        yield shop


async def test_child_that_ended_first_wins_although_the_workflow_wakes_late(shop):
    @shop.client.workflow
    async def race():
        return await awa.first(shop.charge.options(queue="slow").run(0), shop.charge.run(1))

    job = await shop.started(race)
    await drain(shop.client, "work")
    await drain(shop.client, "slow")
    assert await shop.result(job) == [1, "paid 1"]
    assert (await shop.client.get_workflow(job))["steps"][-1]["note"] == (
        "won by charge, with index 1"
    )


@pytest.mark.parametrize(("signal_comes_first", "winner"), [(True, 1), (False, 0)])
async def test_child_and_signal_race_by_their_times(shop, signal_comes_first, winner):
    @shop.client.workflow
    async def race():
        return (await awa.first(shop.charge.run(0), awa.receive("stop")))[0]

    job = await shop.started(race)
    assert " or " in (await shop.client.get_workflow(job))["waits_for"]["description"]
    if signal_comes_first:
        await shop.client.signal(job, "stop")
    await drain(shop.client, "work")
    await shop.client.signal(job, "stop")
    assert await shop.result(job) == winner


async def test_timer_and_signal_that_have_lost_are_shown_as_abandoned(shop):
    @shop.client.workflow
    async def race():
        await awa.first(shop.charge.run(0), awa.sleep(60), awa.receive("stop"))
        await awa.sleep(30)

    job = await race.enqueue()
    await drain(shop.client)
    states = [step["state"] for step in (await shop.client.get_workflow(job.id))["steps"]]
    assert states == ["completed", "abandoned", "abandoned", "completed", "waiting"]


async def test_losers_are_cancelled_if_the_winner_fails_and_a_retry_continues_the_race(shop):
    @shop.client.workflow
    async def race():
        return await awa.first(shop.charge.run(0), awa.receive("go", timeout=60))

    job = await shop.started(race)
    await drain(shop.client, "default", now=later(minutes=2))
    await shop.lead()
    assert (await shop.state(job), await shop.states("charge")) == ("failed", {"cancelled": 1})
    await shop.client.retry(job)
    assert await shop.result(job) == [0, "paid 0"]


@pytest.mark.parametrize(("is_in_time", "result"), [(True, "paid 0"), (False, "too late")])
async def test_asyncio_timeout_limits_a_wait(shop, is_in_time, result):
    @shop.client.workflow
    async def limited():
        try:
            async with asyncio.timeout(600):
                outcome = await shop.charge.run(0)
        except TimeoutError:
            outcome = "too late"
        await awa.receive("go")
        return outcome

    job = await shop.started(limited)
    if is_in_time:
        await drain(shop.client, "work")
    await drain(shop.client, "default", now=later(minutes=11))
    await shop.client.signal(job, "go")
    assert await shop.result(job) == result
    assert await shop.states("charge") == {"completed" if is_in_time else "cancelled": 1}


@pytest.mark.parametrize("is_in_time", [True, False])
async def test_asyncio_timeout_limits_the_wait_for_another_branch(shop, is_in_time):
    @shop.client.workflow
    async def approval():
        approved = asyncio.Event()

        async def listen():
            await awa.receive("approved")
            approved.set()

        async def decide():
            try:
                async with asyncio.timeout(600):
                    return await approved.wait()
            except TimeoutError:
                return False

        return (await awa.gather(listen(), decide()))[1]

    job = await shop.started(approval)
    await drain(shop.client, now=later(minutes=1 if is_in_time else 11))
    await shop.client.signal(job, "approved")
    assert await shop.result(job) is is_in_time


async def test_timers_of_a_test_end_in_the_order_of_real_time(offline):
    @offline.workflow
    async def chase():
        reminders = []

        async def remind():
            for day in range(5):
                await awa.sleep(timedelta(days=1))
                reminders.append(day)

        index, _ = await awa.first(remind(), awa.sleep(timedelta(days=2.5)))
        return index, reminders

    assert (await run_job(offline, chase.draft())).returned == (1, [0, 1])


@pytest.mark.parametrize("depth", [0, 1])
async def test_compensation_waits_for_running_descendants(shop, database_url, depth):
    @shop.client.task(queue="later", kind="release")
    async def release() -> None: ...

    @shop.client.workflow
    async def booking():
        await awa.on_cancel(release.draft())
        await (shop.order.run(1) if depth else shop.charge.run(0))

    job = await shop.started(booking)
    async with Stage(database_url) as stage:
        worker = await stage.actor()
        running = await worker.claim(1, "work")
        await shop.client.cancel(job)
        await shop.lead()
        assert await shop.states("release") == {}
        await worker.finish(running)
    await shop.lead()
    assert await shop.states("release") == {"available": 1}
