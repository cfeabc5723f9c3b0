"""Replays repeat what a step changes in the workflow's own data, and leave shared objects alone."""

import logging
from dataclasses import dataclass, field
from functools import cache, partial
from types import SimpleNamespace
from uuid import uuid4

import pytest
from pydantic import BaseModel

import awa
from awa.testing import drain, run_job
from tests.workflows.test_changed_arguments import seen_in_replays


@dataclass
class Basket:
    total: int = 0
    items: list = field(default_factory=list)

    def add(self, amount: int) -> None:
        self.total += amount
        self.items.append(amount)

    def put(self, item) -> None:
        self.items.append(item)

    def decline(self) -> None:
        self.total = -1
        raise awa.TerminalError("declined")

    def connect(self) -> None:
        self.total, self.connection = 1, object()

    __call__ = add


@dataclass(slots=True)
class SlotBasket:
    total: int = 0

    def add(self, amount: int) -> None:
        self.total += amount


class ModelBasket(BaseModel):
    total: int = 0
    _count: int = 0

    async def add(self, amount: int) -> None:
        self.total += amount
        self._count += 1


class PlainBasket:
    total = 0

    def add(self, amount: int) -> None:
        self.total += amount


async def methods():
    baskets = Basket(), SlotBasket(), (model := ModelBasket())
    for amount in (2, 3):
        for basket in baskets:
            await awa.step(basket.add, amount)
    return [basket.total for basket in baskets], model._count, model.model_fields_set


async def other_callables():
    basket, names = Basket(), []
    await awa.step(basket, 1)
    await awa.step(partial(basket.add, 2))
    await awa.step(lambda: basket.add(3))
    await awa.step(names.append, "ada")
    return basket.items, names


async def variable():
    total = 0

    def add() -> None:
        nonlocal total
        total += 5

    await awa.step(add)
    await awa.step(add)
    return total


async def gathered():
    basket = ModelBasket()
    await awa.gather(awa.step(basket.add, amount) for amount in (1, 2, 3))
    return basket.total


async def moved_argument():
    basket, item = Basket(), SlotBasket()
    await awa.step(basket.put, item)
    item.total = 7
    return basket.items[0].total


async def failure():
    basket = Basket()
    with pytest.raises(awa.TerminalError):
        await awa.step(basket.decline)
    return basket.total


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (methods, ([5, 5, 5], 2, {"total"})),
        (other_callables, ([1, 2, 3], ["ada"])),
        (variable, 10),
        (gathered, 6),
        (moved_argument, 7),
        (failure, -1),
    ],
    ids=lambda given: getattr(given, "__name__", ""),
)
async def test_replays_repeat_changes_of_the_workflows_own_data(client, caplog, body, expected):
    assert await seen_in_replays(client, body) == {repr(expected)}
    assert not [record for record in caplog.records if record.levelno >= logging.WARNING]


SERVICES = SimpleNamespace(by_name={"stock": Basket()})


@cache
def cached_basket():
    return Basket()


@pytest.mark.parametrize("way", ["closure", "global", "cached", "inside its own"])
async def test_replays_leave_a_shared_object_alone(client, conn, way):
    enclosed = Basket()
    cached_basket.cache_clear()

    def shared():
        if way == "cached":
            return cached_basket()
        return SERVICES.by_name["stock"] if way == "global" else enclosed

    @client.workflow
    async def flow():
        await awa.step(lambda: way)  # the cached object doesn't exist yet
        basket = shared()
        await awa.step(Basket(items=basket.items).put if way == "inside its own" else basket.put, 5)
        await awa.receive("go")

    job = await flow.enqueue()
    await drain(client, reraise=True)
    assert shared().items.pop() == 5
    await client.signal(job, "go")
    await drain(client, reraise=True)
    assert shared().items == []
    stored = await conn.execute("SELECT notes FROM awa.workflow_steps WHERE notes LIKE '%own%'")
    assert await stored.fetchall() == []


@pytest.mark.parametrize(
    ("call", "what"),
    [
        (lambda: awa.step(PlainBasket().add, 5), "has changed a PlainBasket"),
        (lambda: awa.step(PlainBasket.add, PlainBasket(), 5), "has changed a PlainBasket"),
        (lambda: awa.step(Basket().connect), "has changed a Basket"),
        (lambda: awa.step(list(range(20_000)).append, 5), "holds more than 2000 values"),
    ],
    ids=["method", "argument", "connection", "large"],
)
async def test_change_that_a_replay_would_lack_is_logged(offline, caplog, call, what):
    @offline.workflow
    async def flow():
        await call()
        await call()

    await run_job(offline, flow)
    assert caplog.text.count(what) == 1


@dataclass
class Ticket:
    seat: int

    def __post_init__(self):
        self.code, self.connection = uuid4(), object()


def tickets() -> list[Ticket]:
    return [Ticket(1)]


@pytest.mark.parametrize("source", ["step", "child", "argument", "signal"])
async def test_attribute_outside_the_fields_is_the_same_in_every_replay(client, source):
    codes, child = set(), client.task(tickets)

    @client.workflow
    async def flow(ticket: Ticket):
        if source == "signal":
            ticket = await awa.receive("ticket", Ticket)
        elif source != "argument":
            (ticket,) = await (awa.step(tickets) if source == "step" else child.run())
        assert type(ticket.connection) is object
        codes.add(ticket.code)
        await awa.receive("go")

    job = await flow.enqueue(Ticket(1))
    await client.signal(job, "ticket", {"seat": 1})
    await drain(client, reraise=True)
    await client.signal(job, "go")
    await drain(client, reraise=True)
    assert ((await client.get_job(job.id)).state, len(codes)) == ("completed", 1)
