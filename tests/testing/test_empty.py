"""`empty` returns a database to its state after the migration."""

from typing import Any

import psycopg
import pytest
from psycopg import sql

import awa
from awa.core.db import run
from awa.core.db.reading import clock
from awa.testing.databases import empty
from tests.fixtures.history import record

TABLES = "SELECT relname FROM pg_class WHERE relnamespace = 'awa'::regnamespace AND relkind = 'r'"


async def filled_tables(conn: Any) -> dict[str, bool]:
    query = sql.SQL("SELECT EXISTS (TABLE awa.{})")
    return {
        name: (await (await conn.execute(query.format(sql.Identifier(name)))).fetchone())[0]
        for (name,) in await (await conn.execute(TABLES)).fetchall()
    }


async def test_only_the_rows_of_the_migration_remain(database_url: str) -> None:
    async with awa.AsyncClient(database_url) as client, client.connection() as conn:
        migrated = await filled_tables(conn)
        await client.cancel((await client.insert({}, kind="mail")).id)
        await client.create_rule("hold", {}, {"kind": "mail"})
        await client.submit_batch_operation("cancel", {}, {"kind": "mail"})
        await record(conn, await clock(conn), completed=1, waiting=1)
        await empty(client)
        assert await filled_tables(conn) == migrated
        # No table refuses it, including those that this test hasn't filled.
        names = [sql.Identifier("awa", name) for name, filled in migrated.items() if not filled]
        statement = run.statement("testing/empty_tables").format(names=sql.SQL(",").join(names))
        await conn.execute(statement)
        assert await filled_tables(conn) == migrated
        with pytest.raises(psycopg.Error, match="append-only"):
            await conn.execute("TRUNCATE awa.events")
        await client.insert({}, kind="mail")
