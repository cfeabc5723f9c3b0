"""Nothing overtakes the handler of a child that has lost a race, timed out or was cancelled."""

import asyncio
import threading
from contextlib import suppress
from functools import partial

import pytest

import awa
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
async def test_refund_waits_for_the_handler_of_a_child(client, caplog, way):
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
        assert "wait=False" in caplog.text or way in ("failure", "on_cancel")
    finally:
        may_end.set()

    async def is_refunded():
        await drain(client, "flows")
        return "refund" in effects

    await eventually(is_refunded)
    assert effects == ["charge", "refund"]


@pytest.mark.long
@pytest.mark.parametrize("has_removed_call", [False, True])
@pytest.mark.parametrize("way", ["step", "child"])
async def test_refund_waits_for_a_loser_while_another_branch_runs_a_step(
    client, way, has_removed_call
):
    bank, is_done, is_deployed = Bank(client, "task"), asyncio.Event(), not has_removed_call

    @client.task(queue="bank")
    async def refund() -> None:
        bank.effects.append("refund")

    async def pay_or_refund():
        await awa.first(bank.charge.run(), awa.receive("stop"))
        await (refund.run() if way == "child" else awa.step(bank.effects.append, "refund"))
        is_done.set()

    async def report() -> None:
        await is_done.wait()

    @client.workflow(queue="bank", new_calls="run")
    async def beside():
        if not is_deployed:
            await awa.receive("old", timeout=600)
        await awa.gather(pay_or_refund(), awa.step(report))

    job = await beside.enqueue()
    if has_removed_call:
        await drain(client, "bank")
        is_deployed = True
        await client.signal(job, "old")
    try:
        await client.start([("bank", 3)])
        await eventually(lambda: bank.charges)
        await client.signal(job, "stop")
        await eventually(bank.running.is_cancelled)
        assert bank.effects == []
    finally:
        bank.may_end.set()
    await client.result(job, timeout=60)
    assert bank.effects == ["charge", "refund"]


@pytest.mark.long
async def test_refund_waits_for_a_timed_out_child_after_another_branch_has_continued(client):
    bank = Bank(client, "task")

    async def pay():
        async with asyncio.timeout(600):
            await bank.charge.run()

    async def remind():
        await awa.sleep(630)
        await awa.patched("reminder")  # adds to the journal between the timeout and the refund

    @client.workflow(queue="flows")
    async def order():
        await awa.gather(pay(), remind(), return_exceptions=True)
        await awa.step(bank.effects.append, "refund")

    bank.flow = order
    try:
        await bank.charging()
        assert not await bank.has_refunded(later(minutes=11))
    finally:
        bank.may_end.set()
    await eventually(bank.has_refunded)
    assert bank.effects == ["charge", "refund"]


class Bank:
    """A workflow that refunds if its charge fails. The charge runs until `may_end` is set."""

    def __init__(self, client, way):
        self.client, self.effects, self.charges = client, [], []
        self.may_end = threading.Event()

        def pay() -> None:
            self.running = awa.current_job()
            self.charges.append(self.running.id)
            if self.charges[1:]:
                raise awa.TerminalError("a charge is under way")
            self.may_end.wait(60)
            self.effects.append("charge")

        charge = self.charge = client.task(queue="bank", max_attempts=1)(pay)

        @client.workflow(queue="bank")
        async def payment():
            await awa.step(pay)

        @client.workflow(queue="bank" if way == "own step" else "flows")
        async def flow():
            with suppress(awa.TerminalError):
                calls = {"own step": partial(awa.step, pay), "workflow": payment.run}
                await calls.get(way, charge.run)()
            await awa.step(self.effects.append, "refund")

        self.flow = flow

    async def charging(self, **options):
        """Return the workflow, once its charge has begun."""
        job = await self.flow.enqueue()
        await drain(self.client, "flows")
        await self.client.start([{"queue": "bank", "max_workers": 2, **options}])
        await eventually(lambda: self.charges)
        return job

    async def is_in(self, job_id, *states):
        return (await self.client.get_job(job_id)).state in states

    async def has_refunded(self, now=None):
        await drain(self.client, "flows", now=now)
        return "refund" in self.effects


@pytest.mark.long
@pytest.mark.parametrize("way", ["task", "workflow", "deadline", "own step"])
async def test_refund_waits_for_a_handler_whose_job_has_ended(client, way):
    bank = Bank(client, way)

    try:
        job = await bank.charging(**{"deadline_seconds": 2} if way == "deadline" else {})
        if way != "deadline":
            await client.cancel(bank.charges[0])
        await eventually(partial(bank.is_in, bank.charges[0], "cancelled", "failed"))
        if way == "own step":
            await client.retry(job.id)
            await eventually(partial(bank.is_in, job.id, "scheduled", "completed"))
        assert not await bank.has_refunded()
    finally:
        bank.may_end.set()
    await eventually(bank.has_refunded)
    assert bank.effects == ["charge", "refund"]


@pytest.mark.long
@pytest.mark.parametrize("end", ["ten minutes", "worker is gone"])
async def test_cancellation_gets_past_a_handler_that_hangs(client, conn, end):
    bank = Bank(client, "task")
    try:
        await bank.charging()
        await client.cancel(bank.charges[0])
        if end == "worker is gone":
            await conn.execute("UPDATE awa.workflow_chores SET runtime_id = gen_random_uuid()")
        now = later(minutes=11 if end == "ten minutes" else 1)
        await eventually(partial(bank.has_refunded, now))
        assert bank.effects == ["refund"]
    finally:
        bank.may_end.set()


@pytest.mark.long
async def test_running_loser_is_notified_and_ends_as_cancelled(client):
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
