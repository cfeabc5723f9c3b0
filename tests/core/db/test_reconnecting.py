"""Calls that wait for a connection during an outage."""

import asyncio

import pytest

import awa
from awa.core.db.own_pool import OwnPool
from awa.embedded.postgres import Server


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
