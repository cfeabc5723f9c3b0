"""A result goes to no other function, and keeps its class."""

from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from functools import partial
from zoneinfo import ZoneInfo

import pytest

import awa
from awa.testing import drain, run_job
from awa.workflows import remove_signal
from tests.workflows.shop import later

calls = []


@dataclass
class Paid:
    reference: str


@dataclass
class Declined:
    reference: str


@dataclass
class PaidLate(Paid):
    pass


class Api:
    def __init__(self, path=""):
        self.path = path

    def create(self):
        calls.append(type(self).__name__ + self.path)


class Invoices(Api):
    pass


def closure(path):
    def call():
        calls.append(path)

    return call


@pytest.mark.parametrize(
    ("old", "added"),
    [
        (Api().create, Invoices().create),
        (Api("/charge").create, Api("/check").create),
        (partial(calls.append, "charge"), partial(calls.append, "check")),
        (closure("charge"), closure("check")),
        (lambda: calls.append("charge"), lambda: "checked"),
    ],
)
async def test_added_step_does_not_take_the_result_of_its_namesake(offline, old, added):
    calls.clear()

    @offline.workflow
    async def flow():
        if calls:  # from the first replay on
            await awa.step(added)
        await awa.step(old)

    with pytest.raises(awa.WorkflowChanged, match=r"step\.options\(name="):
        await run_job(offline, flow)
    assert len(calls) == 1


@pytest.mark.parametrize(
    ("hint", "value", "comes_back"),
    [
        (Paid | Declined, Declined("r"), True),
        (str | Decimal, Decimal(1), True),
        (datetime, datetime(2030, 1, 1, tzinfo=ZoneInfo("Europe/Berlin")), True),
        (list[Paid | Declined], [Declined("r")], False),
        (Paid, PaidLate("r"), False),
        (list[str | Decimal], [Decimal(1)], False),
    ],
)
async def test_value_comes_back_with_its_class_or_fails(offline, hint, value, comes_back):
    def produce():
        return value

    produce.__annotations__["return"] = hint
    child = offline.task(produce)

    @offline.workflow
    async def flow(way: int):
        ways = [lambda: awa.step(produce), child.run, lambda: awa.receive("value", hint)]
        return repr(await ways[way]())

    for way in range(3 if comes_back else 2):
        given = {"children": {child: value}, "signals": {"value": value}, "reraise": False}
        ran = await run_job(offline, flow.draft(way), **given)
        if comes_back:
            assert ran.returned == repr(value)
        else:
            assert type(ran.exception) is awa.WorkflowError
            assert "would change in JSON" in str(ran.exception)


async def test_classes_of_children_and_signals_pass_through_the_database(client):
    @client.task
    async def charge() -> Paid | Declined:
        return Declined("child")

    @client.workflow
    async def flow():
        both = await awa.gather(charge.run(), awa.receive("paid", Paid | Declined))
        await awa.receive("go")
        return repr(both)

    job = await flow.enqueue()
    for name, payload in (("paid", Declined("signal")), ("go", None)):
        await client.signal(job, name, payload)
        await drain(client, reraise=True)
    assert await client.result(job, timeout=0) == repr((Declined("child"), Declined("signal")))


class Refused(awa.TerminalError):
    def __init__(self, missing, detail):
        super().__init__("refused", missing)
        self.missing, self.detail, self.response = missing, detail, object()


async def test_error_keeps_its_attributes_or_names_the_one_that_is_lost(offline):
    error = Refused(Decimal("2.50"), {"card": (Paid("r"), None)})

    def charge() -> None:
        raise error

    @offline.workflow
    async def flow(uses_response: bool):
        try:
            await awa.step(charge)
        except Refused as caught:
            return caught.response.status if uses_response else repr((caught, caught.detail))

    assert (await run_job(offline, flow.draft(False))).returned == repr((error, error.detail))
    with pytest.raises(awa.WorkflowError, match="attribute response of the error of step charge#1"):
        await run_job(offline, flow.draft(True))


async def test_signal_that_cannot_be_read_stays_until_it_can_or_is_removed(client, conn):
    kind = int

    @client.workflow
    async def flow():
        return await awa.receive("value", kind)

    job = await flow.enqueue()
    first = await client.signal(job, "value", "removed")
    await client.signal(job, "value", "kept")
    assert [len(await drain(client)) for _ in range(2)] == [1, 0]
    kept = (await client.get_workflow(job.id))["unreceived_signals"]
    assert [signal["was_skipped"] for signal in kept] == [True, True]
    assert await remove_signal(conn, job.id, first, actor="ada") == "value"
    with pytest.raises(awa.NotFound):
        await remove_signal(conn, job.id, first, actor="ada")
    kind = str
    await drain(client, now=later(minutes=5))
    assert await client.result(job, timeout=0) == "kept"
