"""Function tasks: arguments, the ways to enqueue, and middleware."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID, uuid4

import psycopg
import pydantic
import pytest

import awa
from awa import testing
from awa.testing import assert_enqueued, drain, run_job

app = awa.AsyncClient("postgresql://nobody@127.0.0.1:1/production")


@app.task(queue="email", max_attempts=5, aliases=["mail"])
async def send(to: str, subject: str = "Hello", *, urgent: bool = False) -> str:
    return f"{to} {subject} {urgent}"


@app.task
def bill(line: Line, share: float | None = None, key: pydantic.SecretStr | None = None) -> None: ...


@dataclass
class Line:  # defined after the task that uses it
    price: Decimal
    code: bytes = b"x"


@pytest.fixture
async def client(database_url: str) -> AsyncIterator[awa.AsyncClient]:
    async with awa.AsyncClient(database_url) as client, testing.use_database(app, database_url):
        yield client


async def test_call_is_stored_by_name_with_the_defaults_of_its_task(
    client: awa.AsyncClient,
) -> None:
    job = await client.get_job((await send.enqueue("ada", urgent=True)).id)
    assert (job.kind, job.queue, job.max_attempts) == ("send", "email", 5)
    assert job.args == {"to": "ada", "subject": "Hello", "urgent": True}
    assert [ran.returned for ran in await drain(app)] == [await send("ada", urgent=True)]


async def test_function_receives_the_annotated_types(client: awa.AsyncClient) -> None:
    class Customer(pydantic.BaseModel):
        name: bytes = pydantic.Field(alias="Name")

    seen: list[object] = []

    @client.task
    def keep(a: Customer, b: list[Line], /, c: date, d: UUID, *e: bytes, **f: Decimal) -> None:
        seen.extend([(a, b, c, d, *e), f])

    given = (Customer(Name=b"Ada"), [Line(Decimal("0.10"))], date(2026, 1, 2), uuid4(), b"\xff\0")
    job = await keep.enqueue(*given, self=Decimal("1e-30"))
    await assert_enqueued(client, keep, args={"b": given[1], "c": given[2]})
    await run_job(client, await client.get_job(job.id))
    await drain(client, reraise=True)
    assert seen == [given, {"self": Decimal("1e-30")}] * 2


@pytest.mark.parametrize(
    ("task", "args", "kwargs", "field"),
    [
        (send, (["hunter2"],), {}, "to"),
        (send, (), {}, "to"),
        (send, ("a",), {"urgnet": True}, "urgnet"),
        (send, ("a", "b", True), {}, "args"),
        (send, ("a",), {"to": "b"}, "args"),
        (bill, (Line("hunter2"),), {}, "line.price"),  # type: ignore[arg-type]
        (bill, (Line(Decimal(1)), float("nan")), {}, "args"),
        (bill, (Line(Decimal(1)),), {"key": "hunter2"}, "args"),
        (app.task(lambda day: None, kind="untyped"), (date.max,), {}, "day"),
    ],
)
async def test_invalid_call_fails_before_connecting(
    task: Any, args: Any, kwargs: Any, field: str
) -> None:
    with pytest.raises(awa.ValidationError) as caught:
        await task.enqueue(*args, **kwargs)
    assert [problem.field for problem in caught.value.fields] == [field]
    assert "hunter2" not in str(caught.value)


def test_invalid_definition_registers_nothing() -> None:
    def connect(to: socket.socket) -> None: ...

    with pytest.raises(awa.ValidationError, match="socket"):
        app.task(connect)
    with pytest.raises(awa.ValidationError, match="max_attempts"):
        app.task(lambda: None, kind="connect", max_attempt=3)  # type: ignore[call-overload]
    with pytest.raises(awa.Conflict, match="'mail'"):
        app.task(lambda: None, kind="connect", aliases=["mail"])
    assert app.tasks.get("connect") is None


async def test_default_without_a_json_form_is_not_stored() -> None:
    client, unset = awa.AsyncClient(), object()
    task = client.task(lambda value=unset: value is unset, kind="sentinel")
    assert (await run_job(client, task)).returned is True


async def test_options_accumulate_without_changing_the_task(client: awa.AsyncClient) -> None:
    before = datetime.now(UTC)
    job = await send.options(priority=1, delay=3600).options(queue="fast").enqueue("ada")
    assert (job.priority, job.queue, job.state) == (1, "fast", "scheduled")
    assert before <= job.run_at - timedelta(hours=1) <= datetime.now(UTC)
    assert (await send.enqueue("ada")).priority == 2


async def test_enqueue_many_inserts_all_calls_or_none(client: awa.AsyncClient) -> None:
    for invalid in (
        send.enqueue_many([("a",), (1,)]),
        app.insert_many([{"to": "a"}, {"to": 1}], kind="send"),
    ):
        with pytest.raises(awa.ValidationError) as caught:
            await invalid
        assert caught.value.fields[0].field == "jobs[1].to"
    jobs = await send.options(priority=3).enqueue_many([("a",), {"to": "b"}, send.draft("c")])
    jobs += send.enqueue_many_sync([("d",), send.options(priority=1).draft("e")])
    for found in jobs, await assert_enqueued(client, send, queue="email"):
        assert [f"{job.args['to']}{job.priority}" for job in found] == [
            "a3",
            "b3",
            "c3",
            "d2",
            "e1",
        ]


async def test_job_is_part_of_the_transaction_of_its_connection(
    client: awa.AsyncClient, database_url: str
) -> None:
    async with client.transaction() as tx:
        await send.options(connection=tx).enqueue("a")
        await send.options(connection=tx).enqueue_many([("b",)])
        await awa.bridge.insert_job(tx.connection, send.draft("c"))
        await assert_enqueued(tx.connection, send, queue="email", count=3)
        await assert_enqueued(client, count=0)
    with psycopg.connect(database_url) as conn:
        send.options(connection=conn).enqueue_sync("d")
        testing.assert_enqueued_sync(conn, send, count=4)
        conn.rollback()
    await assert_enqueued(client, count=3)


def test_task_of_a_blocking_client_can_be_enqueued_from_anywhere(database_url: str) -> None:
    with awa.Client(database_url) as client:
        task = client.task(lambda n: n, kind="echo")
        task.enqueue_sync(1)
        asyncio.run(task.enqueue(2))
        with client.transaction() as tx:
            task.options(connection=tx).enqueue_sync(3)
            testing.assert_enqueued_sync(client, task, count=2)
        assert [ran.returned for ran in testing.drain_sync(client)] == [1, 2, 3]


async def test_test_helpers_redirect_tasks_only_inside_their_block(database_url: str) -> None:
    async with testing.copy_client(app, database_url):
        await send.enqueue("a")
    with testing.use_database_sync(app, database_url) as blocking:
        send.enqueue_sync("b")
        assert len(testing.drain_sync(blocking)) == 2
    with pytest.raises(awa.DatabaseError):
        await send.enqueue("c")


async def test_equal_calls_have_the_same_unique_key(client: awa.AsyncClient) -> None:
    once = send.options(unique_opts={"by_args": True})
    job = await once.enqueue("ada")
    with pytest.raises(awa.UniqueConflict):
        await once.enqueue(urgent=False, subject="Hello", to="ada")
    assert (await client.cancel_by_unique_key(once.draft("ada"))).id == job.id


async def test_job_of_an_older_version_runs(client: awa.AsyncClient) -> None:
    await client.insert({"to": "ada"}, kind="mail", queue="email")
    assert [ran.returned for ran in await drain(app)] == ["ada Hello False"]


async def test_schedules_and_follow_ups_accept_calls(client: awa.AsyncClient) -> None:
    @client.task(on_completed=lambda job: send.draft(job.args["to"]))
    def report(job: awa.Job, to: str = "all") -> None:
        job.follow_up(send.draft("boss"), queue="fast")

    with pytest.raises(awa.ValidationError, match="run_at"):
        client.periodic("late", "0 3 29 2 *", report.options(delay=1))
    client.periodic("leap", "0 3 29 2 *", report)
    await client.start(["default"])
    await client.shutdown()
    await client.trigger_cron_job("leap")
    await drain(client, reraise=True)
    jobs = await assert_enqueued(client, send)
    assert {(job.args["to"], job.queue) for job in jobs} == {("boss", "fast"), ("all", "email")}


async def test_concurrent_handlers_see_their_own_job(client: awa.AsyncClient) -> None:
    together, seen = asyncio.Barrier(3), []

    @client.task
    async def wait(n: int, job: awa.Job | None = None) -> None:
        await together.wait()
        seen.append(awa.current_job() is job and job.args == {"n": n})

    await wait.enqueue_many([(1,), (2,)])
    await client.start(["default"], roles=["worker"])
    await together.wait()
    await client.shutdown()
    assert seen == [True, True]
    with pytest.raises(awa.Conflict):
        awa.current_job()


async def test_middleware_wraps_handlers_in_order_and_decides_the_outcome() -> None:
    client, seen = awa.AsyncClient(), list[object]()

    @client.middleware
    async def outer(job: awa.Job, call_next: awa.CallNext) -> object:
        seen.append("outer")
        try:
            return await call_next(job)
        except ZeroDivisionError:
            return awa.Snooze(1)

    @client.middleware
    async def inner(job: awa.Job, call_next: awa.CallNext) -> None:
        seen.append("inner")
        seen.append(await call_next(job))

    @client.task
    def divide(by: int) -> float:
        return awa.current_job().attempt / by

    await run_job(client, divide.draft(2))
    assert seen == ["outer", "inner", 0.5]
    assert (await run_job(client, divide.draft(0))).outcome == "snoozed"
    with pytest.raises(awa.ValidationError, match="async def"):
        client.middleware(lambda job: None)
