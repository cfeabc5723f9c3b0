"""Calls that wait for a connection during an outage, and connections that can no longer write."""

import asyncio
from contextlib import AsyncExitStack
from typing import Any

import pytest
from psycopg import AsyncConnection

import awa
from awa.apps.node import Node
from awa.core.db.own_pool import OwnPool
from awa.core.db.pool import connection
from awa.embedded.postgres import Server


@pytest.mark.parametrize("min_size", [0, 1])
async def test_waiting_call_continues_after_the_pool_has_given_up_once(
    own_server: Server, monkeypatch: pytest.MonkeyPatch, min_size: int
) -> None:
    gave_up, start_again = asyncio.Event(), OwnPool.reconnect_failed

    async def note(pool: OwnPool) -> None:
        await start_again(pool)
        gave_up.set()

    monkeypatch.setattr(OwnPool, "reconnect_failed", note)
    monkeypatch.setattr("awa.core.db.pool.RECONNECT_TIMEOUT_S", 0.05)
    async with awa.AsyncClient(own_server.url(), pool_max_size=1) as client:
        await client.migrate()
        await client.pool.resize(min_size, 1)
        await asyncio.to_thread(own_server.halt, "fast")
        inserting = asyncio.create_task(client.insert({"n": 1}, kind="mail"))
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


async def test_worker_replaces_its_read_only_connections(database_url: str) -> None:
    settings = awa.Settings(heartbeat_interval_s=0.1)
    async with awa.AsyncClient(database_url, settings=settings) as client:
        client.task(dict, kind="mail")(lambda _: "sent")
        await client.start(["default"], roles=["worker"])
        assert isinstance(client._node, Node)
        pool = client._node.worker.pool
        async with AsyncExitStack() as stack:
            for _ in range(pool.max_size):
                conn = await stack.enter_async_context(connection(pool))
                await conn.execute("SET default_transaction_read_only = on")
        assert await client.result(await client.insert({}, kind="mail"), timeout=30) == "sent"
