"""A timeout limits its whole block, and nothing overtakes the thread of a step."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

import awa
from awa.testing import drain, run_job
from tests.fixtures.waiting import eventually
from tests.workflows.shop import later, open_shop


@pytest.mark.parametrize("branches", [0, 2])
@pytest.mark.parametrize(("pause_s", "expected"), [(100, 3), (1000, 0), (10, 10)])
async def test_timeout_limits_several_waits_together(offline, branches, pause_s, expected):
    async def poll():
        polls = 0
        with suppress(TimeoutError):
            async with asyncio.timeout(350):
                for _ in range(10):
                    await awa.sleep(pause_s)
                    polls = await awa.step(abs, polls + 1)
        await awa.step(abs, 0)
        return polls

    @offline.workflow
    async def flow():
        return await awa.gather(poll() for _ in range(branches)) if branches else [await poll()]

    assert (await run_job(offline, flow)).returned == [expected] * max(branches, 1)


@pytest.mark.parametrize("is_extended", [False, True])
async def test_block_keeps_its_end_across_attempts_unless_it_is_rescheduled(client, is_extended):
    @client.workflow
    async def flow():
        async with asyncio.timeout(3600) as limit:
            await awa.receive("first")
            if is_extended:
                limit.reschedule(limit.when() + 3600)
            await awa.receive("second")

    job = await flow.enqueue()
    await drain(client)
    first = (await client.get_workflow(job.id))["waits_for"]["until"]
    await client.signal(job, "first")
    await drain(client)
    second = (await client.get_workflow(job.id))["waits_for"]["until"]
    assert second > later(minutes=100) if is_extended else second == first


@pytest.mark.parametrize("way", ["alone", "branch", "after a wait", "RetryAfter"])
async def test_step_whose_timeout_has_ended_the_attempt_is_called_again(client, way):
    calls, limits = [], []

    async def ask() -> int:
        calls.append(1)
        if len(calls) < 3:
            limits[-1].reschedule(0)
            await asyncio.Event().wait()
        return len(calls)

    async def limited():
        async with asyncio.timeout(86_400 * 9) as limit:
            limits.append(limit)
            if way == "after a wait":
                await awa.sleep(60)
            return await awa.step(ask)

    @client.workflow
    async def flow():
        try:
            return (
                (await awa.gather(limited(), awa.sleep(1)))[0]
                if way == "branch"
                else await limited()
            )
        except TimeoutError:
            if way == "RetryAfter":
                return awa.RetryAfter(1)
            raise

    job = await flow.enqueue()
    await drain(client, now=later(hours=1))
    assert await client.result(job, timeout=0) == 3


class Bank:
    """A charge that goes on until the worker says that it waits for it."""

    def __init__(self):
        self.effects, self.began, self.may_end = [], threading.Event(), threading.Event()

    def charge(self) -> None:
        self.began.set()
        self.may_end.wait(60)
        self.effects.append("charge")

    async def charge_in_thread(self) -> None:
        await asyncio.to_thread(self.charge)

    async def charge_in_pool(self) -> None:
        await asyncio.get_running_loop().run_in_executor(ThreadPoolExecutor(1), self.charge)

    async def refund(self) -> None:
        self.effects.append("refund")

    async def has_begun(self) -> None:
        await eventually(self.began.is_set)


@pytest.mark.parametrize("way", ["race", "finally", "to_thread", "pool", "option", "block"])
async def test_refund_waits_for_the_thread_of_its_charge(client, caplog, way):
    bank = Bank()

    async def charge_and_refund():
        try:
            await awa.step(bank.charge)
        finally:
            await awa.step(bank.refund)

    async def in_block():
        async with asyncio.timeout(3600) as limit:
            expiry = asyncio.create_task(bank.has_begun())
            expiry.add_done_callback(lambda _: limit.reschedule(0))
            await awa.step(bank.charge)

    ways = {
        "race": lambda: awa.first(awa.step(bank.charge), awa.step(bank.has_begun)),
        "finally": lambda: awa.first(charge_and_refund(), awa.step(bank.has_begun)),
        "to_thread": lambda: awa.first(awa.step(bank.charge_in_thread), awa.step(bank.has_begun)),
        "pool": lambda: awa.first(awa.step(bank.charge_in_pool), awa.step(bank.has_begun)),
        "option": lambda: awa.step.options(timeout=0.1, max_attempts=1)(bank.charge),
        "block": in_block,
    }

    @client.workflow
    async def flow():
        with suppress(awa.StepFailed, TimeoutError):
            await ways[way]()
        await awa.step(bank.refund)

    job = await flow.enqueue()
    await client.start(["default"])
    await eventually(lambda: bank.effects or "waits for the thread" in caplog.text)
    await client.get_job(job.id)  # gives the worker its turns
    bank.may_end.set()
    await client.result(job, timeout=60)
    # On a busy machine, the option's timeout may keep the thread from starting.
    assert bank.effects[0] == ("charge" if bank.began.is_set() else "refund")


@pytest.mark.parametrize("way", ["race", "nested", "child", "option", "timeout"])
async def test_workflow_goes_on_beside_a_loser_with_wait_false(client, way):
    bank, hasty = Bank(), awa.step.options(wait=False)

    @client.task
    def charge() -> None:
        bank.charge()

    def race(call, **options):
        return awa.first(call, awa.step(bank.has_begun), **options)

    ways = {
        "race": lambda: race(awa.step(bank.charge), wait=False),
        "nested": lambda: race(awa.gather([awa.step(bank.charge_in_thread)]), wait=False),
        "child": lambda: race(charge.run(), wait=False),
        "option": lambda: race(hasty(bank.charge)),
        "timeout": lambda: hasty.options(timeout=0.1, max_attempts=1)(bank.charge),
    }
    refund = client.task(kind="refund")(lambda: bank.effects.append("refund"))

    @client.workflow
    async def flow():
        with suppress(awa.StepFailed):
            await ways[way]()
        await refund.run()

    await client.start([("default", 3)])
    try:
        await client.result(await flow.enqueue(), timeout=50)
        assert bank.effects == ["refund"]
        for loser in await client.list_jobs(kind="charge"):
            assert loser.state == "running"
    finally:
        bank.may_end.set()


async def test_job_of_on_cancel_waits_for_a_running_step(database_url, conn):
    bank = Bank()
    async with open_shop(database_url, conn) as shop:

        @shop.client.workflow(queue="later", kind="release")
        async def release() -> None:
            await shop.charge.run(0)

        @shop.client.workflow
        async def booking():
            await awa.on_cancel(release.draft())
            await awa.step(bank.charge)

        job = await booking.enqueue()
        await shop.client.start(["default"], roles=["worker"])
        await bank.has_begun()
        await shop.client.cancel(job.id)
        await shop.lead(now=later(seconds=0))
        assert await shop.states("release") == {}
        bank.may_end.set()

        async def is_released():
            await shop.lead(now=later(seconds=0))
            return await shop.states("release")

        assert await eventually(is_released) == {"available": 1}
        await drain(shop.client, "later")
        (child,) = await shop.client.list_jobs(kind="charge")
        marks = "SELECT metadata -> '_awa_compensates' FROM awa.jobs WHERE id = %s"
        assert await (await conn.execute(marks, [child.id])).fetchone() == (job.id,)
