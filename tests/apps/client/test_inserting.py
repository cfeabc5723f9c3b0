"""Inserts are validated before the database is used, and store the job unchanged."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID, uuid4

import psycopg
import pytest
from pydantic import BaseModel

import awa


@dataclass
class SendEmail:
    to: str = "ada@example.org"


class HTTPRequestV2(BaseModel):
    at: datetime
    ids: list[UUID]


async def test_insert_stores_all_options_of_the_job(client: awa.AsyncClient) -> None:
    job = await client.insert(
        SendEmail(),
        queue="email",
        priority=1,
        max_attempts=3,
        tags=["a", "b", "a"],
        metadata={"from": uuid4()},
        ordering_key="ada",
    )
    assert (job.kind, job.queue, job.state) == ("send_email", "email", awa.JobState.AVAILABLE)
    assert (job.priority, job.attempt, job.max_attempts) == (1, 0, 3)
    assert job.tags == ("a", "b")
    assert job.args == SendEmail()
    seen = await client.get_job(job.id)
    assert seen.args == {"to": "ada@example.org"}
    for name in ("id", "kind", "queue", "state", "priority", "max_attempts", "tags", "metadata"):
        assert getattr(seen, name) == getattr(job, name), name
    assert timedelta() <= seen.created_at - job.created_at < timedelta(minutes=1)


async def test_insert_uses_the_documented_defaults(client: awa.AsyncClient) -> None:
    job = await client.insert(SendEmail())
    assert (job.queue, job.priority, job.max_attempts) == ("default", 2, 25)
    assert (job.tags, job.metadata, job.errors) == ((), {}, ())


async def test_insert_with_a_future_run_at_creates_a_scheduled_job(client: awa.AsyncClient) -> None:
    run_at = datetime.now(UTC) + timedelta(hours=1)
    job = await client.insert(SendEmail(), run_at=run_at)
    seen = await client.get_job(job.id)
    assert (job.state, seen.state) == (awa.JobState.SCHEDULED, awa.JobState.SCHEDULED)
    assert seen.run_at == run_at == job.run_at


async def test_arguments_can_contain_datetimes_and_uuids(client: awa.AsyncClient) -> None:
    when, who = datetime(2026, 1, 2, tzinfo=UTC), uuid4()
    job = await client.insert(HTTPRequestV2(at=when, ids=[who]))
    with pytest.raises(awa.ValidationError, match="as str instead of"):
        await client.insert({"at": when, "who": who}, kind="plain")
    assert job.kind == "http_request_v2"
    assert (await client.get_job(job.id)).args == {"at": "2026-01-02T00:00:00Z", "ids": [str(who)]}


async def test_insert_uses_the_kind_and_queue_of_the_task(client: awa.AsyncClient) -> None:
    client.task(SendEmail, kind="mail", queue="email")(lambda job: None)
    job = await client.insert(SendEmail())
    assert (job.kind, job.queue) == ("mail", "email")
    assert (await client.insert(SendEmail(), queue="urgent")).queue == "urgent"


NAIVE = datetime(2026, 1, 1)  # noqa: DTZ001 - that is the point


@pytest.mark.parametrize(
    ("args", "options", "field", "words"),
    [
        (SendEmail(), {"queue": ""}, "queue", "empty"),
        (SendEmail(), {"queue": "q" * 201}, "queue", "200"),
        (SendEmail(), {"queue": 7}, "queue", "7"),
        (SendEmail(), {"priority": 0}, "priority", "4"),
        (SendEmail(), {"priority": 5}, "priority", "4"),
        (SendEmail(), {"priority": "high"}, "priority", "'high'"),
        (SendEmail(), {"max_attempts": 0}, "max_attempts", "1000"),
        (SendEmail(), {"run_at": NAIVE}, "run_at", "2026-01-01T00:00:00Z"),
        (SendEmail(), {"run_at": "tomorrow"}, "run_at", "datetime"),
        (SendEmail(), {"run_at": datetime.max.replace(tzinfo=UTC)}, "run_at", "9999"),
        (SendEmail(), {"tags": ["t" * 201]}, "tags", "200"),
        (SendEmail(), {"tags": "urgent"}, "tags", "list"),
        (SendEmail(), {"metadata": ["no"]}, "metadata", "object"),
        (SendEmail(), {"metadata": {"x": "a\x00b"}}, "metadata", "NUL"),
        (SendEmail(), {"metadata": {"x": Decimal(1)}}, "metadata", "stored"),
        (SendEmail(), {"ordering_key": ""}, "ordering_key", "empty"),
        (SendEmail(), {"unique_opts": {"by_arg": True}}, "unique_opts.by_arg", "'by_args'"),
        (SendEmail(), {"queu": "x"}, "queu", "'queue'"),
        ({"n": 1}, {}, "kind", "required"),
        ({"n": 1}, {"kind": " "}, "kind", "empty"),
        ({"n": Decimal(1)}, {"kind": "k"}, "args", "Decimal"),
        (17, {"kind": "k"}, "args", "dataclass"),
    ],
)
async def test_insert_rejects_invalid_jobs_and_names_the_field(
    client: awa.AsyncClient, args: Any, options: dict[str, Any], field: str, words: str
) -> None:
    with pytest.raises(awa.ValidationError) as refused:
        await client.insert(args, **options)
    (problem,) = refused.value.fields
    assert problem.field == field
    assert words in problem.message
    assert await client.list_jobs() == []


async def test_insert_reports_all_invalid_fields_at_once(client: awa.AsyncClient) -> None:
    with pytest.raises(awa.ValidationError) as refused:
        await client.insert(SendEmail(), priority=9, queue="", tags=[""])
    assert {problem.field for problem in refused.value.fields} == {"queue", "priority", "tags"}


async def test_insert_many_returns_the_jobs_in_order(client: awa.AsyncClient) -> None:
    jobs = await client.insert_many(
        [
            SendEmail("a"),
            awa.Draft(SendEmail("b"), priority=1, tags=["urgent"]),
            awa.Draft({"n": 1}, kind="other", run_at=datetime.now(UTC) + timedelta(hours=1)),
        ],
        queue="email",
        tags=["all"],
    )
    assert [job.kind for job in jobs] == ["send_email", "send_email", "other"]
    assert [job.priority for job in jobs] == [2, 1, 2]
    assert [job.tags for job in jobs] == [("all",), ("urgent",), ("all",)]
    assert jobs[2].state is awa.JobState.SCHEDULED
    assert jobs[1].args == SendEmail("b")
    for job in jobs:
        seen = await client.get_job(job.id)
        assert (seen.queue, seen.priority, seen.tags) == ("email", job.priority, job.tags)
    assert await client.insert_many([]) == []


async def test_insert_many_with_an_invalid_job_names_it_and_inserts_nothing(
    client: awa.AsyncClient,
) -> None:
    with pytest.raises(awa.ValidationError, match="job 1") as refused:
        await client.insert_many([SendEmail(), awa.Draft(SendEmail(), priority=7)])
    assert refused.value.fields[0].field == "jobs[1].priority"
    assert await client.list_jobs() == []


async def test_each_job_of_a_set_goes_to_its_own_queue(client: awa.AsyncClient) -> None:
    client.task(SendEmail, queue="email")(lambda job: None)
    report = {"n": 1}
    jobs = await client.insert_many(
        [SendEmail(), awa.Draft(report, kind="r"), awa.Draft(report, kind="r", queue="reports")]
    )
    queues = [(await client.get_job(job.id)).queue for job in jobs]
    assert queues == [job.queue for job in jobs] == ["email", "default", "reports"]


async def test_transaction_commits_rows_and_jobs_together(
    client: awa.AsyncClient, conn: psycopg.AsyncConnection[Any]
) -> None:
    await conn.execute("CREATE TABLE orders (id int PRIMARY KEY, what text)")
    async with client.transaction() as tx:
        assert await tx.execute("INSERT INTO orders VALUES (%s, %s)", 1, "tea") == 1
        assert await tx.execute("INSERT INTO orders VALUES ($1, $2)", 2, "cake") == 1
        job = await tx.insert(SendEmail(), queue="email")
        many = await tx.insert_many([SendEmail(), SendEmail()])
        assert await tx.fetch_one("SELECT what FROM orders WHERE id = %(id)s", {"id": 1}) == {
            "what": "tea"
        }
        assert await tx.fetch_one("SELECT 1 AS one WHERE false") is None
        assert await tx.fetch_all("SELECT id FROM orders ORDER BY id") == [{"id": 1}, {"id": 2}]
    for inserted in (job, *many):
        assert (await client.get_job(inserted.id)).state is awa.JobState.AVAILABLE


async def test_failed_transaction_inserts_no_jobs(client: awa.AsyncClient) -> None:
    ids: list[int] = []

    async def insert_and(statement: str) -> None:
        async with client.transaction() as tx:
            ids.append((await tx.insert(SendEmail())).id)
            await tx.execute(statement)
            raise ZeroDivisionError

    with pytest.raises(awa.DatabaseError):
        await insert_and("SELECT nonsense")
    with pytest.raises(ZeroDivisionError):
        await insert_and("SELECT 1")
    for job_id in ids:
        with pytest.raises(awa.NotFound):
            await client.get_job(job_id)


async def test_insert_job_uses_the_transaction_of_the_caller(
    client: awa.AsyncClient, database_url: str
) -> None:
    async with await psycopg.AsyncConnection.connect(database_url) as own:
        kept = await awa.bridge.insert_job(own, SendEmail(), queue="email", tags=["x"])
        await own.commit()
        dropped = await awa.bridge.insert_job(own.cursor(), SendEmail())
        await own.rollback()
    assert (await client.get_job(kept.id)).queue == "email"
    with pytest.raises(awa.NotFound):
        await client.get_job(dropped.id)


async def test_insert_job_sync_uses_the_transaction_of_the_caller(
    client: awa.AsyncClient, database_url: str
) -> None:
    rows = psycopg.rows.dict_row
    with psycopg.connect(database_url, row_factory=rows) as own:
        kept = awa.bridge.insert_job_sync(own, SendEmail(), metadata={"a": 1})
        own.commit()
        dropped = awa.bridge.insert_job_sync(own.cursor(), SendEmail())
        own.rollback()
    assert (await client.get_job(kept.id)).metadata == {"a": 1}
    with pytest.raises(awa.NotFound):
        await client.get_job(dropped.id)


async def test_insert_job_rejects_unsupported_connections(database_url: str) -> None:
    with pytest.raises(awa.ValidationError, match=r"builtins\.object"):
        await awa.bridge.insert_job(object(), SendEmail())
    with (
        psycopg.connect(database_url) as own,
        pytest.raises(awa.ValidationError, match="insert_job_sync"),
    ):
        await awa.bridge.insert_job(own, SendEmail())
