"""An argument arrives unchanged, or the call is refused."""

import enum
import math
import random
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
from awa.core.arguments.payload import decoder
from awa.core.arguments.signature import restore_details
from awa.core.arguments.stable_types import check_of_class
from awa.core.tasks.prepare import prepare
from awa.testing import drain, eager, run_job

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
    if isinstance(value, enum.Enum):  # a member may arrive as the value that it equals
        return described(value.value)
    if isinstance(value, datetime):
        return datetime, value.isoformat(), (value + timedelta(days=100)).isoformat()
    if isinstance(value, pydantic.BaseModel):
        return type(value), described(dict(value))
    if is_dataclass(value):
        return type(value), [described(getattr(value, one.name)) for one in fields(value)]
    if isinstance(value, dict):
        return type(value), described(list(value.items()))
    if isinstance(value, list | tuple | set):  # a tuple may become a list
        return list if type(value) is tuple else type(value), list(map(described, value))
    return type(value), repr(value)


def through_function(hint, value):
    def echo(given): ...

    echo.__annotations__ = {"given": hint}
    client = awa.AsyncClient()
    text, options = prepare(client.task(echo).draft(value), {})
    read = client.tasks.need("echo").decode(text)
    return restore_details(read, options.get("metadata", {}))["given"]


def received(args):
    text, options = prepare(args, {})
    return restore_details(decoder(type(args))(text), options.get("metadata", {}))


def through_dataclass(hint, value):
    holder = make_dataclass("Holder", [("given", hint)])
    return received(holder(value)).given


def through_model(hint, value):
    holder = pydantic.create_model("Holder", given=(hint, ...))
    return received(holder.model_construct(given=value)).given


def through_dict(hint, value):
    return decoder(dict)(prepare({"given": value}, {"kind": "any"}).args_json)["given"]


@pytest.mark.parametrize("way", [through_function, through_dataclass, through_model, through_dict])
def test_enqueueing_refuses_exactly_the_values_that_would_change(way, monkeypatch):
    chance, seen = random.Random(20), Counter()
    for _ in range(300):
        hint, value = example(chance)
        with monkeypatch.context() as unchecked:
            for module in ("payload", "signature"):
                unchecked.setattr(f"awa.core.arguments.{module}.refuse_changes", lambda *_: None)
            try:
                has_changed = described(way(hint, value)) != described(value)
            except pydantic.ValidationError:  # the worker can't read it
                has_changed = True
            except awa.ValidationError, ValueError:
                continue
        if has_changed:
            with pytest.raises(awa.ValidationError, match="argument given"):
                way(hint, value)
        else:
            way(hint, value)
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
        (dict, {"pair": (1, (2,))}, {"pair": [1, [2]]}),
    ],
)
def test_conversion_to_the_annotated_type_is_accepted(hint, value, arrives):
    assert through_function(hint, value) == arrives


@pytest.mark.parametrize(
    ("hint", "value", "words"),
    [
        (dict, {17: "hunter2"}, r"keys as text .* dict\[int, str\]"),
        (set[datetime], {BERLIN}, "fixed offset .*pass the time in UTC"),
        (dict, {"hunter2": Decimal(1)}, r"str instead of Decimal .* dict\[str, Decimal\]"),
        (list, [({"a": ID},)], r"list\[tuple\[dict\[str, UUID\], \.\.\.\]\]"),
        (Any, Point(1), "list instead of Point"),
        (Line, GiftLine(1, "hunter2"), "Line instead of GiftLine .* such as GiftLine"),
        (date, datetime(2027, 1, 1, tzinfo=UTC), "date instead of datetime"),
        (float, 2**62 + 1, "float instead of int"),
        (datetime, BERLIN.replace(tzinfo=None, fold=1), "fold"),
        (set[int], [1, 1], "duplicates"),
        (Line, {"count": 1, "note": "hunter2"}, "without some of its keys"),
    ],
)
def test_error_names_the_parameter_and_the_remedy_but_no_value(hint, value, words):
    with pytest.raises(awa.ValidationError, match=f"argument given.* of echo .*{words}") as caught:
        through_function(hint, value)
    assert "hunter2" not in str(caught.value)
    assert caught.value.fields[0].field.startswith("given")


def test_default_tuple_stays_a_tuple():
    client = awa.AsyncClient()

    @client.task
    def is_tuple(given=(1,)) -> bool:
        return type(given) is tuple

    with eager(client):
        assert is_tuple.result_sync(is_tuple.enqueue_sync()) is True


def test_dump_of_a_model_may_have_its_computed_fields():
    class Square(pydantic.BaseModel):
        side: int

        @pydantic.computed_field
        def area(self) -> int:
            return self.side**2

    assert through_function(Square, Square(side=2).model_dump()) == Square(side=2)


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
def test_object_whose_class_changes_a_field_is_refused(args):
    with pytest.raises(awa.ValidationError, match="another value"):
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
def test_secret_in_an_object_is_refused(args, place):
    with pytest.raises(awa.ValidationError) as caught:
        prepare(args, {"kind": "log_in"})
    assert str(caught.value) == (
        f"argument {place} of log_in would arrive as asterisks instead of the secret "
        "(pass the name of the secret, and look it up in the task)"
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
def test_required_excluded_field_is_refused(args, place):
    with pytest.raises(awa.ValidationError) as caught:
        prepare(args, {"kind": "upload"})
    assert str(caught.value) == (
        f"argument {place} of upload would arrive without a value, so every attempt will fail "
        "(give the field a default, or remove exclude=True)"
    )


def test_excluded_field_that_the_worker_can_fill_is_accepted():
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


def test_dict_is_accepted_if_its_handler_restores_the_types():
    client = awa.AsyncClient()
    client.task(Customer, kind="greet")(lambda job: None)
    assert prepare({"since": BERLIN.astimezone(UTC)}, {"kind": "greet"}, client.tasks)
    with pytest.raises(awa.ValidationError, match="since"):
        prepare({"since": BERLIN}, {"kind": "greet"})


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Decimal, Decimal("1.10")),
        (timedelta, timedelta(1)),
        (set[str], {"b", "a"}),
        (bytes, b"text"),
        (dict[int, int], {7: 20}),
    ],
)
def test_dataclass_is_written_by_its_annotations(hint, value):
    assert through_dataclass(hint, value) == value
    with pytest.raises(awa.ValidationError, match=r"argument given .*annotate"):
        through_dataclass(Any, value)


@dataclass
class Meeting:
    since: datetime


@pytest.mark.parametrize("kind", [Customer, Meeting])
@pytest.mark.parametrize("zones", [["Europe/Berlin"] * 2, ["UTC", "Europe/Berlin", "Asia/Tokyo"]])
async def test_time_in_an_argument_object_keeps_its_zone(client, kind, zones):
    times = [BERLIN.astimezone(ZoneInfo(zone)) for zone in zones]
    client.task(kind, kind="meet")(lambda job: described(job.args.since)[1:])
    jobs = await client.insert_many([kind(since=time) for time in times])
    jobs += await client.insert_many([{"since": time} for time in times], kind="meet")
    jobs += [await client.insert(kind(since=time)) for time in times]
    await drain(client)
    expected = [list(described(time)[1:]) for time in times]
    assert [await client.result(job) for job in jobs] == expected * 3


async def test_every_way_to_enqueue_refuses_each_time_and_stores_nothing(client, database_url):
    args = Loose({"id": ID})
    task = client.task(lambda stock: None, kind="count")

    async def blocking_call(function, *given, **options):
        function(*given, **options)

    with awa.Client(database_url) as blocking, psycopg.connect(database_url) as conn:
        for call in 2 * [
            lambda: task.enqueue({17: 3}),
            lambda: task.enqueue_many([({},), ({17: 3},)]),
            lambda: client.insert({"stock": {17: 3}}, kind="count"),
            lambda: client.insert(args),
            lambda: client.insert_many([Loose(), args]),
            lambda: client.insert_many([awa.Draft(args, priority=1)]),
            lambda: client.set_cron_job("nightly", "0 3 * * *", args),
            lambda: run_job(client, {"stock": {17: 3}}, kind="count"),
            lambda: blocking_call(task.draft, {17: 3}),
            lambda: blocking_call(task.enqueue_sync, {17: 3}),
            lambda: blocking_call(client.periodic, "nightly", "0 3 * * *", args),
            lambda: blocking_call(blocking.insert, args),
            lambda: blocking_call(blocking.insert_many, [{}, {"id": ID}], kind="any"),
            lambda: blocking_call(awa.bridge.insert_job_sync, conn, args),
            lambda: blocking_call(awa.bridge.insert_many_jobs_sync, conn, [Loose(), args]),
        ]:
            with pytest.raises(awa.ValidationError, match="would arrive"):
                await call()
    assert await client.list_jobs() == []


async def test_error_of_a_bulk_insert_names_the_job(client):
    with pytest.raises(awa.ValidationError) as caught:
        await client.insert_many([*[Loose()] * 500, Loose({"id": ID})])
    assert [problem.field for problem in caught.value.fields] == ["jobs[500].extra[…]"]


async def test_follow_ups_and_children_are_refused(client):
    count = client.task(lambda stock: None, kind="count")

    @client.task
    async def follow(job: awa.Job) -> None:
        job.follow_up(Loose({"id": ID}))

    @client.workflow
    async def flow() -> None:
        await count.run({17: 3})

    for task in follow, flow:
        with pytest.raises(awa.AwaError, match="would arrive"):
            await run_job(client, task.draft())


async def test_payload_of_a_callback_must_be_json(client):
    @client.task
    async def ask(job: awa.Job) -> awa.WaitForCallback:
        tokens.append(await job.register_callback())
        return awa.WaitForCallback(tokens[0])

    tokens = []
    await ask.enqueue()
    await drain(client)
    with pytest.raises(awa.ValidationError, match="str instead of datetime"):
        await client.resume_external(tokens[0].id, {"at": BERLIN})
    await client.complete_external(tokens[0].id, {"pair": (1, 2)})


class Untyped(pydantic.BaseModel):
    given: Any


@pytest.mark.parametrize("value", [math.nan, [math.inf], {"mean": -math.inf}])
def test_number_that_a_model_writes_as_null_is_refused(value):
    for args in (Untyped(given=value), Untyped(given=Untyped(given=value))):
        with pytest.raises(awa.ValidationError, match="argument given"):
            prepare(args, {})


@pytest.mark.parametrize(
    "value", ["\ud83d", b"\xff", object()], ids=["surrogate", "bytes", "object"]
)
def test_model_without_a_json_form_is_refused(value):
    with pytest.raises(awa.ValidationError, match="arguments of type Untyped can't be stored"):
        prepare(Untyped(given=value), {})
