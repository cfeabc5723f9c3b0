"""A job receives what a direct call of its task would."""

from collections.abc import Generator, Iterable
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from typing import TypedDict
from zoneinfo import ZoneInfo

import pendulum
import pydantic
import pytest

import awa
from awa.testing import drain, run_job
from tests.fixtures.clocks import frozen_at


class Patch(pydantic.BaseModel):
    name: str | None = None
    email: str | None = None


class Part(TypedDict):
    text: str


class Message(TypedDict):
    content: str | Iterable[Part]


class Chat(pydantic.BaseModel):
    messages: list[Message]


@dataclass
class Reminder:
    at: datetime


@pytest.fixture
async def client(database_url):
    async with awa.AsyncClient(database_url) as client:
        yield client


async def arrived(hint, value):
    client, seen = awa.AsyncClient(), []

    @client.task
    async def note(value: hint) -> None:
        seen.append(value)

    await run_job(client, note.draft(value))
    return seen[0]


async def test_partial_models_keep_their_unset_fields(client):
    @client.task
    async def update(patches: list[Patch]) -> list:
        return [patch.model_dump(exclude_unset=True) for patch in patches]

    given = [{"name": "Ada"}, {"email": None}, {}]
    await update.enqueue([Patch(**fields) for fields in given])
    await update.enqueue(given)
    await client.insert({"patches": given}, kind="update")
    await update.enqueue_many(([Patch(**fields)],) for fields in given)
    returned = [ran.returned for ran in await drain(client)]
    assert returned == [given, given, given, *([fields] for fields in given)]


async def test_partial_argument_objects_keep_their_unset_fields(client):
    @client.task
    async def update(job: awa.Job[Patch]) -> list:
        return sorted(job.args.model_fields_set)

    await client.insert(Patch(name="Ada"))
    await client.insert_many([Patch(email=None)] * 2)
    await client.insert_many([Patch(), Patch(name=None)])
    returned = [ran.returned for ran in await drain(client)]
    assert returned == [["name"], ["email"], ["email"], [], ["name"]]


async def test_time_keeps_its_zone():
    zone = ZoneInfo("Europe/Berlin")
    assert (await arrived(datetime, datetime(2026, 3, 28, tzinfo=zone))).tzinfo is zone


@pytest.mark.parametrize(
    ("hint", "value", "expected"),
    [
        (Iterable[int], range(2), [0, 1]),
        (Iterable[str], {"key": 1}, ["key"]),
        (Iterable[bytes], [b"\xff"], [b"\xff"]),
        (Iterable[str] | str, "hello", "hello"),
        (Iterable[date] | None, (date(2026, 1, 2),), [date(2026, 1, 2)]),
        (Message, {"content": "hello"}, {"content": "hello"}),
        (Iterable[Message], [{"content": [{"text": "a"}]}], [{"content": [{"text": "a"}]}]),
    ],
)
async def test_iterable_arrives_as_a_list_and_text_as_text(hint, value, expected):
    assert await arrived(hint, value) == expected


async def test_iterables_in_a_model_arrive_as_lists_and_text():
    messages = [{"content": "hello"}, {"content": [{"text": "a"}]}]
    assert (await arrived(Chat, Chat(messages=messages))).messages == messages


async def test_generator_stays_an_iterator():
    assert next(await arrived(Generator[int], (n for n in [7]))) == 7


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (datetime, pendulum.datetime(2026, 3, 1, 12, tz="Europe/Paris")),
        (datetime, pendulum.datetime(2026, 3, 1)),
        (datetime, pendulum.naive(2026, 3, 1)),
        (datetime, pendulum.parse("2026-03-01T12:00+02:00")),
        (date, pendulum.date(2026, 3, 1)),
        (timedelta, pendulum.duration(days=9, hours=2)),
        (timedelta, pendulum.duration(minutes=-90)),
        (timedelta, pendulum.datetime(2026, 3, 1, 5) - pendulum.datetime(2026, 1, 1)),
    ],
)
async def test_values_of_pendulum_arrive_equal(hint, value):
    assert await arrived(hint, value) == value


async def enqueue_with_times(client, at, span):
    @client.task
    async def remind(at: datetime, day: date) -> datetime:
        return at

    @client.task
    async def handle(job: awa.Job[Reminder]) -> datetime:
        return job.args.at

    options = {"run_at": at, "metadata": {"at": at}, "expires": at + timedelta(days=36_500)}
    job = await remind.options(**options).enqueue(at, at.date())
    await client.insert_many([Reminder(at), awa.Draft(Reminder(at), **options)])
    await client.insert_many([Reminder(at)] * 2, run_at=at)
    await remind.options(delay=span, expires=2 * span, queue="later").enqueue(at, at.date())
    await client.preview_batch_operation("reschedule", {"run_at": at}, {"run_at_lt": at})
    assert (await client.get_job(job.id)).run_at == at
    ran = await drain(client, now=at + span, reraise=True)
    assert [attempt.returned for attempt in ran] == [at] * 5


async def test_options_accept_the_times_of_pendulum(client):
    await enqueue_with_times(client, pendulum.datetime(2020, 3, 1), pendulum.duration(hours=1))


async def test_jobs_work_while_freezegun_stops_the_clock(client):
    with frozen_at("2020-03-01"):
        await enqueue_with_times(client, datetime.now(UTC), timedelta(hours=1))
