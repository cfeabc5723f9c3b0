"""Closing a listener doesn't free a connection that a call is using, which can crash Python."""

import asyncio

import psycopg
import pytest

from awa.core.db import run
from awa.core.db.listener import Listener
from awa.core.errors import AwaError


async def test_close_ends_a_running_call_before_the_connection_is_freed(database_url, monkeypatch):
    connection = await psycopg.AsyncConnection.connect(database_url, autocommit=True)

    async def connect():
        return connection

    listener = Listener(connect, lambda channel, payload: None)
    await listener.open("db/now")
    monkeypatch.setattr(run, "rows", lambda conn, *_: conn.execute("SELECT pg_sleep(60)"))
    call = asyncio.create_task(listener.execute("db/now"))
    await asyncio.sleep(0)
    await listener.close()
    assert not connection.closed
    with pytest.raises((AwaError, psycopg.OperationalError)):
        await asyncio.wait_for(call, 30)
    assert connection.closed
