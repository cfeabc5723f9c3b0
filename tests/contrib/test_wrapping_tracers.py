"""Tracers that wrap a connection, as Datadog's does, see only the application's work."""

from typing import Any

import psycopg
import pytest
from psycopg_pool import AsyncConnectionPool

import awa
from awa.core.telemetry.background import suppressed

wrapt = pytest.importorskip("wrapt")


@pytest.fixture
def traced(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The statements that were sent through the wrappers of new connections."""
    statements: list[str] = []
    connect = psycopg.AsyncConnection.connect.__func__

    class Traced(wrapt.ObjectProxy):
        async def __aenter__(self) -> Any:
            await self.__wrapped__.__aenter__()
            return self

        async def __aexit__(self, *error: Any) -> None:
            await self.__wrapped__.__aexit__(*error)

        def cursor(self, *args: Any, **options: Any) -> Any:
            return Traced(self.__wrapped__.cursor(*args, **options))

        def execute(self, query: Any, *args: Any, **options: Any) -> Any:
            statements.append(str(query))
            return self.__wrapped__.execute(query, *args, **options)

    async def wrapped(cls: Any, *args: Any, **options: Any) -> Any:
        return Traced(await connect(cls, *args, **options))

    monkeypatch.setattr(psycopg.AsyncConnection, "connect", classmethod(wrapped))
    return statements


@pytest.mark.parametrize("has_pool", [False, True])
async def test_worker_leader_and_waiters_are_not_traced(
    database_url: str, traced: list[str], *, has_pool: bool
) -> None:
    pool = AsyncConnectionPool(database_url, kwargs={"autocommit": True}, min_size=1, open=False)
    async with pool, awa.AsyncClient(pool if has_pool else database_url) as client:

        @client.task
        async def nothing() -> None: ...

        await client.start([("default", 1)])
        traced.clear()
        with suppressed():
            job = await nothing.enqueue()
        await client.wait_job(job, timeout=60)
        await client.shutdown()
    assert traced == []


async def test_calls_of_the_application_are_traced(database_url: str, traced: list[str]) -> None:
    async with awa.AsyncClient(database_url) as client:

        @client.task
        async def reporting(job: awa.Job[Any]) -> list[str]:
            await job.register_callback()
            return traced

        await client.start([("default", 1)])
        sent = " ".join(await client.result(await reporting.enqueue(), timeout=60))
    assert "enqueue" in sent
    assert "register_callback" in sent


async def test_wrapped_connection_of_asyncpg_is_accepted(database_url: str, client: Any) -> None:
    asyncpg = pytest.importorskip("asyncpg")
    conn = wrapt.ObjectProxy(await asyncpg.connect(database_url))
    try:
        async with conn.transaction():
            job = await awa.bridge.insert_job(conn, {}, kind="mail")
    finally:
        await conn.close()
    assert (await client.get_job(job.id)).kind == "mail"
