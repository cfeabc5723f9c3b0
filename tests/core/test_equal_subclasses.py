"""A value of a subclass is accepted if it arrives equal, and refused if it would lose something."""

import enum
from collections import Counter, OrderedDict, defaultdict, namedtuple
from collections.abc import Mapping
from dataclasses import dataclass, field, make_dataclass
from http import HTTPStatus
from typing import Any, Literal

import pydantic
import pytest
from django.db.models import IntegerChoices, TextChoices
from django.utils.datastructures import MultiValueDict

import awa
from awa.core.arguments.payload import decoder
from awa.core.tasks.prepare import prepare
from awa.testing import drain, run_job

Status = enum.StrEnum("Status", "PAID")
Mixed = enum.Enum("Mixed", {"PAID": "paid"}, type=str)
Point = namedtuple("Point", "x y")


@dataclass
class Payment:
    number: int
    status: str = "open"


@dataclass
class Refund(Payment):
    reason: str = ""


@dataclass(eq=False)
class Entity:
    number: int

    def __eq__(self, other):
        return isinstance(other, Entity) and other.number == self.number

    __hash__ = None


@dataclass(eq=False)
class Customer(Entity):
    orders: list[int] = field(default_factory=list)


def reordered():
    ordered = OrderedDict(a=1, b=2)
    ordered.move_to_end("a")
    return ordered


def through_function(hint, value):
    def echo(given: hint): ...

    return awa.AsyncClient().task(echo).draft(value).args["given"]


def through_dataclass(hint, value):
    holder = make_dataclass("Holder", [("given", hint)])
    return decoder(holder)(prepare(holder(value), {}).args_json).given


def through_model(hint, value):
    holder = pydantic.create_model("Holder", given=(hint, ...))
    return decoder(holder)(prepare(holder.model_construct(given=value), {}).args_json).given


WAYS = [through_function, through_dataclass, through_model]


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(
    ("hint", "value", "arrives"),
    [
        (str, Status.PAID, "paid"),
        (str | None, Mixed.PAID, "paid"),
        (Literal["paid"], Status.PAID, "paid"),
        (str, TextChoices("Choice", "PAID").PAID, "PAID"),
        (int, IntegerChoices("Level", "LOW").LOW, 1),
        (int, HTTPStatus.OK, 200),
        (Any, HTTPStatus.OK, 200),
        (set[str], {Status.PAID}, {"paid"}),
        (dict[str, list[int]], {Status.PAID: [HTTPStatus.OK]}, {"paid": [200]}),
        (dict, {Mixed.PAID: Status.PAID}, {"paid": "paid"}),
        (dict, OrderedDict(b=(1,), a=Status.PAID), {"b": [1], "a": "paid"}),
        (Mapping[str, int], Counter("aa"), {"a": 2}),
        (list[dict], [defaultdict(list, a=[1])], [{"a": [1]}]),
        (tuple[int, int], Point(1, 2), (1, 2)),
        (Payment, Payment(1, Status.PAID), Payment(1, "paid")),
    ],
)
def test_subclass_arrives_as_an_equal_value(way, hint, value, arrives):
    assert repr(way(hint, value)) == repr(arrives)


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Payment, Refund(1)),
        (dict[str, Payment], OrderedDict(a=Refund(1))),
        (Entity, Customer(1, [7])),
        (Any, Point(1, 2)),
        (Any, enum.Enum("Colour", {"RED": "red"}).RED),
        (dict, {HTTPStatus.OK: 1}),
        (dict, OrderedDict(a={1, 2})),
    ],
)
def test_subclass_that_would_arrive_unequal_is_refused(way, hint, value):
    with pytest.raises(awa.ValidationError):
        way(hint, value)


def test_mapping_is_refused_if_it_would_lose_values_or_its_order():
    with pytest.raises(awa.ValidationError):
        through_function(dict[str, str], MultiValueDict({"a": ["1", "2"]}))
    assert list(through_function(dict, reordered())) == ["b", "a"]
    for way in through_dataclass, through_model:
        with pytest.raises(awa.ValidationError, match="in another order"):
            way(dict, reordered())


def test_dict_of_arguments_may_have_subclasses():
    job = prepare({Status.PAID: HTTPStatus.OK, "more": OrderedDict(b=2, a=1)}, {"kind": "any"})
    assert job.args_json == b'{"paid":200,"more":{"b":2,"a":1}}'


async def test_default_keeps_its_class():
    client = awa.AsyncClient()

    @client.task
    async def tell(status: str = Status.PAID) -> str:
        return type(status).__name__

    assert (await run_job(client, tell.draft())).returned == "Status"


def test_member_gets_the_keys_of_its_value():
    client = awa.AsyncClient()
    typed = make_dataclass("Typed", [("status", Mixed)])
    for args_type in Payment, typed:
        client.task(args_type, concurrency_key="{status}")(lambda job: None)
    jobs = [Payment(1, "paid"), Payment(1, Mixed.PAID), typed(Mixed.PAID)]
    keys = [prepare(job, {}, client.tasks).options["concurrency_key"] for job in jobs]
    assert keys == ["paid", "paid", "Mixed.PAID"]


async def test_follow_ups_children_rounds_and_results_take_subclasses(client):
    @client.task
    async def tell(status: str) -> dict[str, int]:
        return OrderedDict({status: HTTPStatus.OK})

    @client.workflow(on_completed=lambda job: tell.draft(Status.PAID))
    async def order(status: str, codes: dict[str, int]) -> dict[str, int]:
        if not codes:
            await awa.continue_as_new(Status.PAID, OrderedDict(a=HTTPStatus.OK))
        return await tell.run(Status.PAID)

    job = await order.enqueue(Status.PAID, {})
    await drain(client)
    assert await order.result(job, 0) == {"paid": 200}
    assert len(await client.list_jobs(kind="tell", state="completed")) == 2
