"""A count loads only the start of long values, and no secret."""

import pytest

import awa
from awa.core.query.filter import JobFilter
from awa.jobs.causes import groups


@pytest.fixture
async def client(database_url):
    async with awa.AsyncClient(database_url) as made:
        yield made


async def counted(client, values):
    await client.insert_many([{"body": value} for value in values], kind="mail")
    rows = await client.count_jobs(by="arg:body")
    return [(row["value"], row["jobs"], row.get("is_partial", False)) for row in rows]


async def test_values_that_differ_only_at_their_end_are_counted_apart(client):
    start, whole = "x" * groups.VALUE_MAX_CHARS, "y" * groups.VALUE_MAX_CHARS
    assert await counted(client, [start + "a", start + "a", start + "b", whole]) == [
        (f"{start}…", 2, True),
        (f"{start}…", 1, True),
        (whole, 1, False),
    ]


async def test_the_bytes_of_all_values_are_bounded(client, conn, monkeypatch):
    monkeypatch.setattr(groups, "VALUES_MAX_BYTES", 2_500)
    rows = await counted(client, ["9" * 1_000, *(str(n) * 1_000 for n in range(10))])
    assert rows[:3] == [("9" * 1_000, 2, False), ("0" * 1_000, 1, False), ("1" * 80 + "…", 1, True)]
    loaded = await groups._matches(JobFilter(), "arg:body").of_all(conn)
    assert sum(len(row["value"][1]) for row in loaded) == 2 * 1_000 + 8 * 80


async def test_no_part_of_a_password_is_a_group(client):
    padding = "x" * (groups.VALUE_MAX_CHARS - len(" amqp://ada:hun"))
    assert await counted(client, ["amqp://ada:hunter2@mq", f"{padding} amqp://ada:hunter2@mq"]) == [
        ("amqp://ada:•••@mq", 1, True),
        (f"{padding} amqp://…", 1, True),
    ]
