"""Calls that wait for a connection during an outage, and connections that can no longer write."""

import asyncio
from typing import Any

import pytest
from psycopg import AsyncConnection

import awa
from awa.core.db.own_pool import OwnPool
from awa.core.engine import metrics, outage
from awa.embedded.postgres import Server
from tests.fixtures.site import eventually


async def test_waiting_call_continues_after_the_pool_has_given_up_once(
    own_server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    gave_up, start_again = asyncio.Event(), OwnPool.reconnect_failed

    async def note(pool: OwnPool) -> None:
        await start_again(pool)
        gave_up.set()

    monkeypatch.setattr(OwnPool, "reconnect_failed", note)
    monkeypatch.setattr("awa.core.db.pool.RECONNECT_TIMEOUT_S", 0.05)
    async with awa.AsyncClient(own_server.url(), pool_max_size=1) as client:
        await client.migrate()
        await asyncio.to_thread(own_server.halt, "fast")
        inserting = asyncio.create_task(client.insert({}, kind="mail"))
        await gave_up.wait()
        await asyncio.to_thread(own_server.restart)
        assert (await inserting).state == "available"


async def test_read_only_connections_are_replaced(
    database_url: str, conn: AsyncConnection[Any]
) -> None:
    """They remain on the old server if the database's address moves to a new one."""
    setting = f"ALTER DATABASE {conn.info.dbname} SET default_transaction_read_only = "
    await conn.execute(f"{setting} on".encode())
    async with awa.AsyncClient(database_url, pool_max_size=3) as client:
        async with client.connection(), client.connection(), client.connection():
            pass
        await conn.execute(f"{setting} off".encode())
        with pytest.raises(awa.DatabaseError, match="read-only"):
            await client.insert({}, kind="mail")
        for _ in range(3):
            await client.insert({}, kind="mail")


async def test_worker_continues_when_the_database_accepts_writes_again(
    database_url: str,
    conn: AsyncConnection[Any],
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(metrics, "_outage", outage.Outage())
    monkeypatch.setattr(outage, "REMIND_S", 0.0)
    monkeypatch.setattr(outage, "SETTLE_S", 0.0)

    async def is_logged() -> bool:
        return "read-only" in caplog.text

    setting = f"ALTER DATABASE {conn.info.dbname} SET default_transaction_read_only = "
    async with awa.AsyncClient(
        database_url, settings=awa.Settings(heartbeat_interval_s=0.1)
    ) as client:
        client.task(dict, kind="mail")(lambda _: "sent")
        await client.start(["default"])
        await conn.execute(f"{setting} on".encode())
        await conn.execute(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity "
            "WHERE datname = current_database() AND pid <> pg_backend_pid()"
        )
        await eventually(is_logged)
        await conn.execute(f"{setting} off".encode())
        ((job_id,),) = await (await conn.execute("SELECT awa.enqueue('mail')")).fetchall()
        assert await client.result(job_id, timeout=60) == "sent"
