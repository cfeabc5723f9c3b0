"""The second connection of a migration, which looks for the sessions in its way."""

import asyncio

import psycopg

from awa.core.db import schema_locks


async def test_migration_that_ends_while_its_observer_connects_leaves_no_session(conn, monkeypatch):
    connect, opened, is_connecting = psycopg.AsyncConnection.connect, [], asyncio.Event()
    has_ended = asyncio.Event()

    async def connect_slowly(*args, **options):
        opened.append(await connect(*args, **options))
        is_connecting.set()
        await has_ended.wait()
        return opened[-1]

    monkeypatch.setattr(schema_locks, "BLOCKERS_CHECK_S", 0.001)
    monkeypatch.setattr("awa.core.support.waiting.CANCEL_AGAIN_S", 60)
    monkeypatch.setattr(psycopg.AsyncConnection, "connect", connect_slowly)
    async with schema_locks.naming_blockers(conn):
        await is_connecting.wait()
        watching = next(one for one in asyncio.all_tasks() if "blockers" in one.get_name())
        cancel = watching.cancel
        monkeypatch.setattr(watching, "cancel", lambda: (cancel(), has_ended.set()))
    assert [one.closed for one in opened] == [True]
