"""A value is accepted if it comes back equal, and it is the same in every replay."""

from collections import Counter, OrderedDict, defaultdict, namedtuple
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal
from enum import IntEnum, StrEnum
from typing import Any, NotRequired, Required, TypedDict
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import pydantic
import pytest

import awa
from awa.testing import drain, run_job

ID, NOON = UUID(int=7), datetime(2030, 1, 1, 12, tzinfo=ZoneInfo("Europe/Berlin"))


class Status(StrEnum):
    PAID = "paid"


@dataclass
class Line:
    price: Decimal
    status: str = ""


@dataclass
class Free:
    price: Decimal
    status: str = ""


class Patch(pydantic.BaseModel):
    name: str | None = None
    email: str | None = None


class Event(pydantic.BaseModel):
    id: UUID = pydantic.Field(default_factory=uuid4)
    patches: dict[str, Patch] = {}


@dataclass
class Cart:
    total: int = 0
    items: list[Any] = field(default_factory=list)


async def through_step_and_child(client, hint, value):
    """Return what the last replay gets from each, or the error."""

    def produce():
        return value

    produce.__annotations__["return"] = hint
    child = client.task(produce)

    @client.workflow
    async def flow(is_step: bool):
        seen[is_step] = await (awa.step(produce) if is_step else child.run())

    seen = {}
    for is_step in (True, False):
        ran = await run_job(client, flow.draft(is_step), children={child: value}, reraise=False)
        seen.setdefault(is_step, ran.exception)
    return seen.values()


@pytest.mark.parametrize(
    ("hint", "value", "expected"),
    [
        (str | None, Status.PAID, "paid"),
        (int, IntEnum("Level", "LOW").LOW, 1),
        (int, True, 1),
        (Decimal, 0, Decimal(0)),
        (float, Decimal("0.1"), 0.1),
        (str, ID, str(ID)),
        (dict, defaultdict(list, a=[1]), {"a": [1]}),
        (Mapping[str, int], Counter("aa"), {"a": 2}),
        (dict[str, Any], OrderedDict(a=(1, Status.PAID)), {"a": [1, "paid"]}),
        (Sequence[int], (1, 2), [1, 2]),
        (tuple[int, int], namedtuple("Point", "x y")(1, 2), (1, 2)),
        (list[int], {1}, [1]),
        (list[Line], [Line(0, Status.PAID)], [Line(Decimal(0), "paid")]),
        (Line | Free, Free(0), Free(Decimal(0))),
        (Line, {"price": 1}, Line(Decimal(1))),
        (list[datetime], [NOON], [NOON]),
        (dict, {"id": ID, "line": Line(Decimal(1)), "by": {7: [NOON]}}, None),
    ],
)
async def test_value_comes_back_as_its_annotated_type(offline, hint, value, expected):
    for seen in await through_step_and_child(offline, hint, value):
        assert repr(seen) == repr(value if expected is None else expected)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (list[Line | Free], [Free(Decimal(1))]),
        (dict[str, str | Status], {"a": Status.PAID}),
        (str, pydantic.SecretStr("hunter2")),
        (dict, {"raw": b"bytes"}),
    ],
)
async def test_value_that_would_be_another_one_is_refused(offline, hint, value):
    for seen in await through_step_and_child(offline, hint, value):
        assert (type(seen), "would change in JSON" in str(seen)) == (awa.WorkflowError, True)


async def test_model_keeps_the_fields_that_were_set(client):
    event = Event(patches={"a b": Patch(name="Ada"), "c": Patch(email=None)})

    def load() -> Event:
        return event

    @client.task
    async def dump(given: Event) -> dict:
        return given.model_dump(exclude_unset=True)

    fetch = client.task(load)

    @client.workflow
    async def flow(given: Event, has_continued: bool = False):
        if not has_continued:
            await awa.continue_as_new(given, True)
        events = [given, await awa.step(load), await fetch.run(), await awa.receive("go", Event)]
        assert {one.id for one in events} == {event.id}
        return await awa.gather(map(dump.run, events))

    job = await flow.enqueue(event)
    await client.signal(job, "go", event)
    await drain(client, reraise=True)
    assert await client.result(job, timeout=0) == [event.model_dump(exclude_unset=True)] * 4


async def test_default_is_computed_once(client):
    def load() -> list[Event]:
        return [{}]

    fetch, seen = client.task(load), set()

    @client.workflow
    async def flow(given: Event):
        events = [given, *await awa.step(load), *await fetch.run(), await awa.receive("a", Event)]
        seen.add(tuple((one.id, *one.model_fields_set) for one in events))
        await awa.receive("b")

    async with client.connection() as conn:
        cursor = await conn.execute("""SELECT awa.enqueue('flow', '{"given": {}}')""")
        (job_id,) = await cursor.fetchone()
    for name in "ab":
        await client.signal(job_id, name, {})
        await drain(client, reraise=True)
    (events,) = seen
    assert [len(event) for event in events] == [1] * 4


@pytest.mark.parametrize("fails", [False, True])
async def test_replay_repeats_the_changes_of_a_step_to_its_arguments(offline, fails):
    def change(cart, patch, options, *, tags):
        cart.total, patch.name = 5, "Ada"
        cart.items[0]["at"] = NOON.astimezone(UTC)
        del cart.items[1:], options["old"]
        options[7] = [Line(Decimal(1))]
        tags ^= {"a", "b"}
        if fails:
            raise awa.TerminalError

    def arguments():
        return Cart(items=[{}, 2, 3]), Patch(), {"old": 1}, {"a"}

    @offline.workflow
    async def flow():
        *args, tags = arguments()
        try:
            await awa.step(change, *args, tags=tags)
        except awa.TerminalError:
            tags.add("failed")
        return *args, tags - {"failed"}

    expected = arguments()
    with pytest.raises(awa.TerminalError) if fails else nullcontext():
        change(*expected[:3], tags=expected[3])
    assert (await run_job(offline, flow)).returned == expected


async def test_change_that_cannot_be_stored_fails_only_if_it_is_used(offline):
    def connect(state):
        state["session"] = object()

    @offline.workflow
    async def flow(is_used: bool):
        state = {}
        await awa.step(connect, state)
        return is_used and state["session"].url

    assert (await run_job(offline, flow.draft(False))).returned is False
    with pytest.raises(awa.WorkflowError, match="connect#1 has put into its arguments"):
        await run_job(offline, flow.draft(True))


async def test_follow_up_of_a_step_survives_replays(offline):
    @offline.task
    async def mail(to: str) -> None: ...

    @offline.workflow
    async def flow(job: awa.Job):
        await awa.step(lambda: job.follow_up(mail.draft("ada"), run_at=NOON))
        await awa.step(abs, 1)

    ran = await run_job(offline, flow)
    assert [(job.args, job.run_at) for job in ran.follow_ups] == [({"to": "ada"}, NOON)]


@dataclass(frozen=True, slots=True)
class Item:
    id: int

    def price(self) -> int:
        return self.id


@pytest.mark.parametrize("way", ["text", "record", "method", "named", "child", "fan-out"])
@pytest.mark.parametrize("recorded", [1, 2])
async def test_calls_in_another_order_stop_before_an_effect(client, way, recorded):
    order, used = [1, 2], []

    @client.task
    async def price(n: int) -> int:
        return n

    def call(n):
        name, item, child = str(n), Item(n), price.options(step="price")
        return {
            "text": lambda: awa.step(lambda: int(name)),
            "record": lambda: awa.step(lambda: item.id),
            "method": lambda: awa.step(item.price),
            "named": lambda: awa.step.options(name="price")(lambda: int(name)),
            "child": lambda: child.run(n),
            "fan-out": lambda: awa.gather(child.run(n), child.run(3 - n)),
        }[way]()

    @client.workflow
    async def flow():
        prices = {}
        for n in order:
            prices[n] = await call(n)
            if len(prices) == recorded:
                await awa.receive("go")
                await awa.step(used.extend, list(prices.values()))

    job = await flow.enqueue()
    await drain(client, reraise=True)
    order.reverse()
    await client.signal(job, "go")
    error = (await drain(client))[0].exception
    assert (type(error), "sort it" in error.hint, used) == (awa.WorkflowChanged, True, [])


class InvoiceLine(TypedDict):
    price: Decimal
    note: NotRequired[str]


class Invoice(TypedDict, total=False):
    lines: Required[list[InvoiceLine]]
    replaces: Invoice | None


@pytest.mark.parametrize("source", ["step", "child", "signal"])
async def test_typed_dict_of_the_standard_library(offline, source):
    invoice = {"lines": [{"price": Decimal("1.50")}], "replaces": {"lines": []}}

    def issue() -> Invoice | None:
        return invoice

    child = offline.task(issue)

    @offline.workflow
    async def flow():
        if source == "signal":
            return repr(await awa.receive("invoice", Invoice))
        return repr(await (awa.step(issue) if source == "step" else child.run()))

    ran = await run_job(offline, flow, signals={"invoice": invoice}, children={child: invoice})
    assert ran.returned == repr(invoice)
