"""With psycopg instrumented, only the application's work and its calls have spans."""

from collections.abc import AsyncIterator, Iterator
from typing import Any

import psycopg
import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from psycopg_pool import AsyncConnectionPool

import awa
from awa.core.db import run
from awa.core.telemetry.background import suppressed
from awa.toolkit.http.watch import Topic, Watch
from tests.fixtures.two_databases import TwoDatabases
from tests.fixtures.waiting import eventually

instrumentation = pytest.importorskip("opentelemetry.instrumentation.psycopg")


class Statements(InMemorySpanExporter):
    def __iter__(self) -> Iterator[str]:
        return (str(span.attributes.get("db.statement")) for span in self.get_finished_spans())

    def has(self, text: str) -> bool:
        return any(text in statement for statement in self)


@pytest.fixture
def traced() -> Iterator[Statements]:
    statements, provider = Statements(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(statements))
    instrumentor = instrumentation.PsycopgInstrumentor()
    instrumentor.instrument(tracer_provider=provider, skip_dep_check=True)
    yield statements
    instrumentor.uninstrument()


@pytest.mark.parametrize("has_pool", [False, True])
async def test_worker_leader_and_waiters_create_no_spans(
    database_url: str, client: awa.AsyncClient, traced: Statements, *, has_pool: bool
) -> None:
    pool = AsyncConnectionPool(database_url, min_size=1, open=False)
    async with pool, awa.AsyncClient(pool if has_pool else database_url) as worker:

        @worker.task(kind="nothing")
        async def nothing() -> None: ...

        await worker.start([("default", 1)])
        traced.clear()
        with suppressed():  # the calls of a producer and an operator
            await client.insert({}, kind="unwanted", queue="other")
            operation = await client.submit_batch_operation("cancel", {}, {"kind": "unwanted"})
            await client.wait_batch_operation(operation["id"], timeout=60)
            job = await client.insert({}, kind="nothing")
        await worker.wait_job(job, timeout=60)
        await worker.shutdown()
    assert list(traced) == []


async def test_application_code_and_calls_keep_their_spans(
    database_url: str, traced: Statements
) -> None:
    def query(name: str) -> None:
        with psycopg.connect(database_url) as conn:
            conn.execute(f"SELECT 'in {name}'")

    async with awa.AsyncClient(database_url) as client:

        @client.lifespan
        async def resources() -> AsyncIterator[None]:
            query("lifespan")
            yield

        @client.middleware
        async def layer(job: awa.Job[Any], call_next: Any) -> Any:
            query("middleware")
            return await call_next(job)

        client.on("completed")(lambda _: query("hook"))

        @client.task
        def in_thread() -> None:
            query("thread")

        @client.task(on_completed=lambda _: query("follow-up") or in_thread.draft())
        async def on_loop(job: awa.Job[Any]) -> None:
            query("handler")
            await job.register_callback()

        await client.start([("default", 1)])
        await on_loop.enqueue()
        for name in ("lifespan", "middleware", "hook", "thread", "follow-up", "handler"):
            await eventually(lambda name=name: traced.has(f"in {name}"))
        assert traced.has("register_callback")
        traced.clear()
        await client.list_jobs()
        assert list(traced)


async def test_polls_of_a_live_page_create_no_spans(database_url: str, traced: Statements) -> None:
    async def read(_: object) -> object:
        async with client.connection() as conn:
            return await run.value(conn, "db/now")

    async with awa.AsyncClient(database_url) as client:
        traced.clear()
        watch = Watch(Topic("now", read, 0.01))
        await eventually(lambda: watch.version > 1)
        await watch.end()
    assert list(traced) == []


async def test_leader_of_a_fleet_reads_the_other_databases_without_spans(
    two: TwoDatabases, traced: Statements
) -> None:
    async with awa.Fleet(two.urls) as client:
        await client.start([], roles=["maintenance"])
        databases = client._node._own_databases()
        traced.clear()
        async with databases["eu"]() as conn:
            await run.value(conn, "db/now")
        assert not traced.has("db/now")


async def test_statements_accept_the_comments_of_the_instrumentation(database_url: str) -> None:
    instrumentor = instrumentation.PsycopgInstrumentor()
    options = {"tracer_provider": TracerProvider(), "skip_dep_check": True}
    instrumentor.instrument(enable_commenter=True, **options)
    try:
        async with awa.AsyncClient(database_url) as client:

            @client.task
            async def add(a: int) -> int:
                async with client.transaction() as tx:
                    (one,) = await tx.fetch_all("SELECT 1 AS n")
                    (other,) = await tx.fetch_all("SELECT %s::int AS n", a)
                return one["n"] + other["n"]

            await client.migrate()
            await client.start([("default", 1)])
            assert await client.result(await add.enqueue(2), timeout=60) == 3
    finally:
        instrumentor.uninstrument()
