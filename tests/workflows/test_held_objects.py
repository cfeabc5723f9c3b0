"""Replays lack what a step changes in the objects that it holds, and the worker says so."""

import logging
from dataclasses import dataclass, field
from functools import cache, partial
from types import SimpleNamespace
from uuid import uuid4

import pytest
from pydantic import BaseModel

import awa
from awa.testing import drain, run_job


@dataclass
class Basket:
    total: int = 0
    items: list = field(default_factory=list)

    def add(self, amount: int) -> None:
        self.total += amount
        self.items.append(amount)

    def put(self, item) -> None:
        self.items.append(item)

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


def variable():
    total = 0

    def add() -> None:
        nonlocal total
        total += 5

    return awa.step(add)


def captured():
    basket = SlotBasket()
    return awa.step(lambda: basket.add(3))


@dataclass
class Session:
    token: str = ""
    logins: int = 0

    def fetch(self) -> int:
        if not self.token:
            self.token, self.logins = "hunter2", self.logins + 1
        return self.logins


async def test_state_that_a_step_keeps_in_its_object_is_neither_stored_nor_restored(client, conn):
    tokens = []

    @client.workflow
    async def flow():
        session = Session()
        await awa.step(session.fetch)
        await awa.receive("go")
        tokens.append(session.token)

    job = await flow.enqueue()
    await drain(client, reraise=True)
    stored = await conn.execute("SELECT FROM awa.workflow_steps s WHERE s::text LIKE '%hunter2%'")
    assert await stored.fetchall() == []
    await client.signal(job, "go")
    await drain(client, reraise=True)
    assert set(tokens) == {""}


async def test_step_that_only_reads_its_objects_needs_no_warning(offline, caplog):
    @offline.workflow
    async def flow():
        rows, basket = [[number] for number in range(20_000)], Basket()
        return await awa.step(lambda: len(rows) + basket.total)

    await run_job(offline, flow)
    assert not [record for record in caplog.records if record.levelno >= logging.WARNING]


SERVICES = SimpleNamespace(by_name={"stock": Basket()})


@cache
def cached_basket():
    return Basket()


@pytest.mark.parametrize("way", ["closure", "global", "cached", "inside its own"])
async def test_replays_leave_a_shared_object_alone(client, caplog, way):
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
    assert "has changed" not in caplog.text


@pytest.mark.parametrize(
    ("call", "what"),
    [
        (lambda: awa.step(PlainBasket().add, 5), "has changed a PlainBasket"),
        (lambda: awa.step(PlainBasket.add, PlainBasket(), 5), "has changed a PlainBasket"),
        (lambda: awa.step(Basket().connect), "has changed a Basket"),
        (lambda: awa.step(Basket(), 5), "has changed a Basket"),
        (lambda: awa.step(partial(ModelBasket().add, 5)), "has changed a ModelBasket"),
        (lambda: awa.step([].append, 5), "has changed a list"),
        (captured, "has changed a SlotBasket"),
        (variable, "has changed a variable"),
    ],
    ids=["method", "argument", "connection", "call", "partial", "list", "closure", "variable"],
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
