"""An argument arrives unchanged, or enqueueing warns."""

import enum
import math
import random
import warnings
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field, fields, is_dataclass, make_dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import psycopg
import pydantic
import pytest

import awa
from awa import ArgumentWarning
from awa.core.arguments.payload import decoder
from awa.core.arguments.signature import restore_details
from awa.core.arguments.stable_types import check_of_class
from awa.core.tasks.prepare import prepare

BERLIN = datetime(2027, 3, 27, 9, tzinfo=ZoneInfo("Europe/Berlin"))
ID = UUID(int=7)


class Colour(enum.StrEnum):
    RED = "red"


class Level(enum.IntEnum):
    HIGH = 1


class Point(NamedTuple):
    x: int


@dataclass
class Line:
    count: int


@dataclass
class GiftLine(Line):
    note: str


class Customer(pydantic.BaseModel):
    since: datetime


LEAVES = [
    *[(type(one), one) for one in (1, 2**62, 0.5, True, "text", "007", b"\xff", b"abcd", ID)],
    *[(type(one), one) for one in (Decimal("0.10"), date.max, time(9), timedelta(1.5), Path("a"))],
    *[(type(one), one) for one in (Colour.RED, Level.HIGH, Point(1), Line(1))],
    *[(datetime, BERLIN.replace(tzinfo=zone)) for zone in (None, UTC, ZoneInfo("UTC"))],
    (datetime, BERLIN.replace(tzinfo=timezone(timedelta(hours=2)))),
    (datetime, BERLIN),
    (Customer, Customer(since=BERLIN)),
    (Customer, Customer(since=BERLIN.astimezone(UTC))),
    (Line, GiftLine(1, "for Ada")),
    (UUID | str, str(ID)),
    (date | str, date.max),
    (int | None, None),
]
KEYS = [(str, "key"), (int, 17), (UUID, ID), (Colour, Colour.RED), (datetime, BERLIN)]


def example(chance, depth=0):
    """Return an annotation, and a value that it allows."""
    if depth == 3 or chance.random() < 0.35:
        hint, value = chance.choice(LEAVES)
    else:
        inner, item = example(chance, depth + 1)
        key_hint, key = chance.choice(KEYS)
        hint, value = chance.choice(
            [
                (list[inner], [item, item]),
                (tuple[inner, ...], (item,)),
                (Sequence[inner], (item,)),
                (dict[str, inner], {"a": item}),
                (dict[key_hint, inner], {key: item}),
                (set[key_hint], {key}),
                (dict, {key: item}),
                (list, [item]),
                (inner | None, item),
                (holder := make_dataclass("Inner", [("item", inner)]), holder(item)),
            ]
        )
    return (Any if chance.random() < 0.15 else hint), value


def described(value):
    """Return everything about a value that a handler could depend on."""
    if isinstance(value, datetime):
        return datetime, value.isoformat(), (value + timedelta(days=100)).isoformat()
    if isinstance(value, pydantic.BaseModel):
        return type(value), described(dict(value))
    if is_dataclass(value):
        return type(value), [described(getattr(value, one.name)) for one in fields(value)]
    if isinstance(value, dict):
        return type(value), described(list(value.items()))
    if isinstance(value, list | tuple | set):
        return type(value), list(map(described, value))
    return type(value), repr(value)


def through_function(hint, value):
    def echo(given): ...

    echo.__annotations__ = {"given": hint}
    client = awa.AsyncClient()
    text, options = prepare(client.task(echo).draft(value), {})
    read = client.tasks.need("echo").decode(text)
    return restore_details(read, options.get("metadata", {}))["given"]


def through_dataclass(hint, value):
    holder = make_dataclass("Holder", [("given", hint)])
    return decoder(holder)(prepare(holder(value), {}).args_json).given


def through_model(hint, value):
    holder = pydantic.create_model("Holder", given=(hint, ...))
    return decoder(holder)(prepare(holder.model_construct(given=value), {}).args_json).given


def through_dict(hint, value):
    return decoder(dict)(prepare({"given": value}, {"kind": "any"}).args_json)["given"]


@pytest.mark.parametrize("way", [through_function, through_dataclass, through_model, through_dict])
def test_enqueueing_warns_exactly_if_the_value_changes(way):
    chance, seen = random.Random(20), Counter()
    for _ in range(300):
        hint, value = example(chance)
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            try:
                has_changed = described(way(hint, value)) != described(value)
            except pydantic.ValidationError:  # the worker can't read it
                has_changed = True
            except (awa.ValidationError, ValueError):
                continue
        texts = [str(one.message) for one in caught if one.category is ArgumentWarning]
        assert bool(texts) == has_changed, (hint, value, texts)
        assert all("argument given" in text for text in texts)
        seen[has_changed] += 1
    assert min(seen[True], seen[False]) >= 10


@pytest.mark.parametrize(
    ("hint", "value", "arrives"),
    [
        (list[bytes], ["abcd"], [b"abcd"]),
        (dict[str, bytes | None], {"a": "é!"}, {"a": "é!".encode()}),
        (int, "7", 7),
        (float, 1, 1.0),
        (list[int], (1,), [1]),
        (Line, {"count": 1}, Line(1)),
    ],
)
def test_conversion_to_the_annotated_type_does_not_warn(hint, value, arrives):
    assert through_function(hint, value) == arrives


@pytest.mark.parametrize(
    ("hint", "value", "words"),
    [
        (dict, {17: "hunter2"}, r"keys as text; .* dict\[int, str\]"),
        (set[datetime], {BERLIN}, "fixed offset .*; pass the time in UTC"),
        (dict, {"hunter2": Decimal(1)}, "str instead of Decimal; annotate"),
        (date, datetime(2027, 1, 1, tzinfo=UTC), "date instead of datetime"),
        (float, 2**62 + 1, "float instead of int"),
        (datetime, BERLIN.replace(tzinfo=None, fold=1), "fold"),
        (set[int], [1, 1], "duplicates"),
        (Line, {"count": 1, "note": "hunter2"}, "without some of its keys"),
    ],
)
def test_warning_names_the_parameter_and_the_remedy_but_no_value(hint, value, words):
    with pytest.warns(ArgumentWarning, match=f"argument given.* of echo .*{words}") as caught:
        through_function(hint, value)
    assert "hunter2" not in str(caught[0].message)


@dataclass
class Hidden:
    _token: str = ""


@dataclass
class Doubled:
    cents: int

    def __post_init__(self):
        self.cents *= 2


@dataclass
class Loose:
    extra: dict = field(default_factory=dict)


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


@pytest.mark.parametrize("args", [Hidden("a"), Doubled(1)])
def test_object_whose_class_changes_a_field_warns(args):
    with pytest.warns(ArgumentWarning, match="another value"):
        prepare(args, {})


class Upload(pydantic.BaseModel):
    token: str = pydantic.Field(exclude=True)


class AliasedUpload(pydantic.BaseModel):
    token: str = pydantic.Field(exclude=True, alias="Token")


def holding(hint, value):
    return pydantic.create_model("Holder", held=(hint, ...))(held=value)


@pytest.mark.parametrize(
    ("args", "place"),
    [
        (Login(password="hunter2"), "password"),
        (holding(list[Login], [Login(password="hunter2")]), "held[…].password"),
        (holding(pydantic.SecretBytes, b"hunter2"), "held"),
        (holding(Any, pydantic.SecretStr("hunter2")), "held"),
    ],
)
def test_secret_in_an_object_warns_that_asterisks_arrive(args, place):
    with pytest.warns(ArgumentWarning) as caught:
        prepare(args, {"kind": "log_in"})
    [warning] = caught
    assert str(warning.message) == (
        f"argument {place} of log_in will arrive as asterisks instead of the secret; "
        "pass the name of the secret, and look it up in the task"
    )


@pytest.mark.parametrize(
    ("args", "place"),
    [
        (Upload(token="a"), "token"),
        (AliasedUpload(Token="a"), "token"),
        (holding(list[Upload], [Upload(token="a")] * 2), "held[…].token"),
        (holding(dict[str, Upload | int], {"key": Upload(token="a")}), "held[…].token"),
        (make_dataclass("Holder", [("held", Upload)])(Upload(token="a")), "held.token"),
    ],
)
def test_required_excluded_field_warns_that_every_attempt_fails(args, place):
    with pytest.warns(ArgumentWarning) as caught:
        prepare(args, {"kind": "upload"})
    [warning] = caught
    assert str(warning.message) == (
        f"argument {place} of upload will arrive without a value, so every attempt will fail; "
        "give the field a default, or remove exclude=True"
    )


@pytest.mark.filterwarnings("error")
def test_excluded_field_that_the_worker_can_fill_does_not_warn():
    class WithDefault(pydantic.BaseModel):
        token: str = pydantic.Field(default="", exclude=True)

    class WithValidator(Upload):
        @pydantic.model_validator(mode="before")
        @classmethod
        def add_token(cls, values):
            return {"token": "a"} | values

    assert prepare(WithValidator(), {})
    assert prepare(WithDefault(token="a"), {})
    assert check_of_class(WithDefault)([WithDefault(token="a")])  # so it isn't read back


def test_dict_does_not_warn_if_its_handler_restores_the_types():
    client = awa.AsyncClient()
    client.task(Customer, kind="greet")(lambda job: None)
    assert prepare({"since": BERLIN.astimezone(UTC)}, {"kind": "greet"}, client.tasks)
    with pytest.warns(ArgumentWarning, match="since"):
        prepare({"since": BERLIN}, {"kind": "greet"}, client.tasks)


async def test_every_way_to_enqueue_warns_at_its_caller_and_stores_the_job(database_url):
    args = Loose({"id": ID})
    async with awa.AsyncClient(database_url) as client:
        task = client.task(lambda stock: None, kind="count")
        with (  # noqa: PT031
            awa.Client(database_url) as blocking,
            psycopg.connect(database_url) as conn,
            pytest.warns(ArgumentWarning) as caught,
        ):
            await task.enqueue({17: 3})
            task.enqueue_sync({17: 3})
            await task.enqueue_many([({17: 3},)])
            await client.insert({"stock": {17: 3}}, kind="count")
            await client.insert(args)
            await client.insert_many([Loose(), args, args])
            await client.insert_many([awa.Draft(args, priority=1)])
            blocking.insert(args)
            blocking.insert_many([{"id": ID}], kind="any")
            awa.bridge.insert_job_sync(conn, args)
            awa.bridge.insert_many_jobs_sync(conn, [args])
        assert len(await client.list_jobs()) == 13
    first = caught[0].lineno
    assert [(one.filename, one.lineno - first) for one in caught] == [
        (__file__, n) for n in range(11)
    ]


class Untyped(pydantic.BaseModel):
    given: Any


@pytest.mark.parametrize("value", [math.nan, [math.inf], {"mean": -math.inf}])
def test_number_that_a_model_writes_as_null_is_reported(value):
    for args in (Untyped(given=value), Untyped(given=Untyped(given=value))):
        with pytest.warns(ArgumentWarning, match="argument given"):
            prepare(args, {})


@pytest.mark.parametrize(
    "value", ["\ud83d", b"\xff", object()], ids=["surrogate", "bytes", "object"]
)
def test_model_without_a_json_form_is_refused(value):
    with pytest.raises(awa.ValidationError, match="arguments of type Untyped can't be stored"):
        prepare(Untyped(given=value), {})
