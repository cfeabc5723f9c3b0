"""A job waits for an argument that somebody has passed, and not for a filled-in default."""

from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, datetime, timedelta
from typing import TypedDict
from uuid import UUID, uuid4

import pydantic
import pytest

import awa
from awa.testing import drain

DEFAULTS = [
    (bool, False),
    (float, 1),
    (str, "é\x00"),
    (int, 2**70),
    (bytes, b"\xff"),
    (tuple[int, ...], (1, 2)),
    (frozenset[str], frozenset("abcdef")),
    (dict[str, int], {"b": 1, "a": 2}),
    (timedelta, timedelta(hours=1)),
]


@pytest.fixture
async def former(database_url):
    """A client of the release that still has the parameter."""
    async with awa.AsyncClient(database_url) as client:
        yield client


@pytest.fixture
def purge(client, former):
    """The former task. The client has the task without `dry_run`."""

    @client.task(kind="purge")
    async def current(account: int) -> None: ...

    @former.task
    async def purge(account: int, dry_run: bool = False) -> None: ...

    return purge


async def outcomes(client):
    return [ran.outcome for ran in await drain(client, now=datetime.now(UTC))]


@pytest.mark.parametrize(("hint", "default"), DEFAULTS, ids=lambda value: type(value).__name__)
async def test_job_runs_without_a_default_that_nobody_has_passed(client, former, hint, default):
    @client.task(kind="purge")
    async def current(account: int) -> None: ...

    @former.task
    async def purge(account: int, more: hint = default) -> None: ...

    await purge.enqueue(7)
    await purge.enqueue(7, default)
    assert await outcomes(client) == ["completed", "snoozed"]


async def test_each_job_of_a_list_records_its_own_defaults(client, former, purge):
    await purge.enqueue_many([(1,), (2, True), (3, False)])
    await former.insert_many([{"account": 4}, {"account": 5, "dry_run": False}], kind="purge")
    assert await outcomes(client) == ["completed", "snoozed", "snoozed", "completed", "snoozed"]


async def test_job_that_does_not_record_its_defaults_waits(client, conn, purge):
    await conn.execute("""SELECT awa.enqueue('purge', '{"account": 7, "dry_run": false}')""")
    assert await outcomes(client) == ["snoozed"]


async def test_arguments_metadata_and_unique_key_stay_as_they_were(client, conn, former, purge):
    unique = purge.options(unique_opts={"by_args": True, "on_conflict": "ignore"})
    job = await unique.enqueue(7)
    assert (await unique.enqueue(7, dry_run=False)).id == job.id
    stored = await client.get_job(job.id)
    assert stored.args == {"account": 7, "dry_run": False}
    assert job.metadata == stored.metadata == {}


async def test_value_that_an_operator_has_set_counts_as_passed(client, purge):
    job = await purge.enqueue(7)
    await client.edit_job_args(job.id, set={"dry_run": True})
    assert await outcomes(client) == ["snoozed"]


@pytest.mark.parametrize(
    ("first", "last", "outcome"), [((7,), (7, False), "snoozed"), ((7, True), (7,), "completed")]
)
async def test_last_call_of_a_replaced_job_decides(client, purge, first, last, outcome):
    replacing = purge.options(unique_opts={"by_args": ["account"], "on_conflict": "replace"})
    await replacing.enqueue(*first)
    await replacing.enqueue(*last)
    assert await outcomes(client) == [outcome]


async def test_follow_up_and_schedule_run_without_the_default(client, former, purge):
    @former.task(queue="first", on_completed=lambda job: purge.draft(1))
    async def first() -> None: ...

    await first.enqueue()
    await drain(former, "first")
    await former.set_cron_job("nightly", "@daily", purge.draft(2))
    await former.trigger_cron_job("nightly")
    assert await outcomes(client) == ["completed"] * 2


async def test_invalid_job_does_not_wait_for_a_default(client, former):
    @client.task(kind="purge")
    async def current(account: int) -> None: ...

    @former.task
    async def purge(account: str, dry_run: bool = False) -> None: ...

    await purge.enqueue("seven")
    assert await outcomes(client) == ["retried"]


@dataclass
class Limits:
    days: int = 30


@dataclass
class Line:
    count: int


@dataclass
class FormerLine:
    count: int
    note: str = ""
    spared: list[int] = field(default_factory=list)
    limits: Limits = field(default_factory=Limits)


@pytest.mark.parametrize("form", ["object", "field", "model", "parameter"])
async def test_dataclass_waits_only_for_fields_that_differ_from_their_default(client, former, form):
    lines = [FormerLine(1), FormerLine(1, "gift"), FormerLine(1, limits=Limits(1)), FormerLine(2)]

    async def current(lines: list[Line]) -> None: ...
    async def order(lines: list[FormerLine]) -> None: ...

    if form == "parameter":
        client.task(current, kind="order")
        task = former.task(order)
        jobs = [task.draft([line]) for line in lines]
    elif form == "object":
        client.task(Line, kind="order")(lambda job: None)
        jobs = lines
    else:
        client.task(make_dataclass("Order", [("lines", list[Line])]))(lambda job: None)
        holder = make_dataclass("Order", [("lines", list[FormerLine])])
        if form == "model":
            holder = pydantic.create_model("Order", lines=(list[FormerLine], ...))
        jobs = [holder(lines=[line]) for line in lines]
    await former.insert_many(jobs, kind="order")
    assert await outcomes(client) == ["completed", "snoozed", "snoozed", "completed"]


@dataclass
class Numbered:
    count: int
    number: UUID = field(default_factory=uuid4)


@dataclass
class Gift:
    count: int
    note: str


@dataclass
class Tree:
    children: list[Tree] = field(default_factory=list)


async def test_job_waits_for_a_field_that_may_have_been_passed(client, former):
    @client.task(kind="order")
    async def current(line: Line) -> None: ...

    @former.task
    async def order(line: Numbered | Gift | FormerLine, tree: Tree | None = None) -> None: ...

    await order.enqueue(Gift(1, note=""))
    await order.enqueue(Numbered(1))
    assert await outcomes(client) == ["snoozed"] * 2


class Event(pydantic.BaseModel):
    name: str


class Lenient(Event, extra="ignore"): ...


class Envelope(pydantic.BaseModel, extra="ignore"):
    event: Event


@pydantic.with_config(extra="ignore")
class LenientDict(TypedDict):
    name: str


@pytest.mark.parametrize(
    ("hint", "event", "outcome"),
    [
        (Event, {"name": "paid", "more": 1}, "snoozed"),
        (Lenient, {"name": "paid", "more": 1}, "completed"),
        (LenientDict, {"name": "paid", "more": 1}, "completed"),
        (Envelope, {"event": {"name": "paid"}, "more": 1}, "completed"),
        (Envelope, {"event": {"name": "paid", "more": 1}}, "snoozed"),
    ],
)
async def test_job_runs_if_its_model_ignores_fields_explicitly(
    client, former, hint, event, outcome
):
    @client.task
    async def handle(event: hint) -> None: ...

    client.task(hint, kind="whole")(lambda job: None)
    await former.insert({"event": event}, kind="handle")
    await former.insert(event, kind="whole")
    assert await outcomes(client) == [outcome] * 2


def test_call_may_have_fields_that_its_model_ignores_explicitly():
    def handle(lenient: Lenient | None = None, event: Event | None = None) -> None: ...

    task = awa.AsyncClient().task(handle)
    assert task.draft({"name": "paid", "more": 1}).args["lenient"] == Lenient(name="paid")
    with pytest.raises(awa.ValidationError, match="without some of its keys"):
        task.draft(event={"name": "paid", "more": 1})
