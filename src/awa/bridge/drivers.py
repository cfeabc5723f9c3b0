"""Connections of psycopg, asyncpg and psycopg2."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, Final, cast
from weakref import WeakKeyDictionary

import psycopg
from psycopg.rows import tuple_row

from awa.bridge.adapter import DriverAdapter, Params, Result, Statement, as_psycopg, fetched
from awa.bridge.shielding import shielded
from awa.bridge.statements import named, numbered
from awa.core.db import catalog
from awa.core.db.arrays import register_dumpers

if TYPE_CHECKING:
    from psycopg import sql
    from psycopg.pq.abc import PGresult

_turns: Final[WeakKeyDictionary[object, asyncio.Lock]] = WeakKeyDictionary()


class Psycopg(DriverAdapter):
    """An async psycopg connection.

    Creates its own cursor, ignoring the application's cursor and row factories.
    """

    blocking = False

    async def run(self, statement: Statement, params: Params, *, binary: bool) -> Result:
        async with psycopg.AsyncCursor(self._connection, row_factory=tuple_row) as cursor:
            register_dumpers(cursor.adapters)
            await cursor.execute(cast("sql.Composed", statement), params, binary=binary)
            columns = _columns(cursor.pgresult)
            return Result(columns, await cursor.fetchall() if columns else ())

    @asynccontextmanager
    async def atomic(self) -> AsyncIterator[None]:
        # Tasks may share this connection. The end of one block would release another's locks, and
        # in autocommit mode only psycopg can tell another task's statement from a transaction.
        conn = self._connection
        async with (
            _turns.setdefault(conn, asyncio.Lock()),
            shielded(conn.transaction()) if conn.autocommit else super().atomic(),
        ):
            yield


class BlockingPsycopg(DriverAdapter):
    """A blocking psycopg connection."""

    async def run(self, statement: Statement, params: Params, *, binary: bool) -> Result:
        with psycopg.Cursor(self._connection, row_factory=tuple_row) as cursor:
            register_dumpers(cursor.adapters)
            cursor.execute(cast("sql.Composed", statement), params, binary=binary)
            columns = _columns(cursor.pgresult)
            return Result(columns, cursor.fetchall() if columns else ())


class Asyncpg(DriverAdapter):
    """An asyncpg connection, which may come from a pool."""

    blocking = False

    async def run(self, statement: Statement, params: Params, *, binary: bool) -> Result:
        import asyncpg

        text, values = numbered(statement, params)
        # asyncpg raises an internal error ("busy") for a connection that was just lost.
        errors = asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError, OSError
        with as_psycopg(*errors):
            records = await self._connection.fetch(text, *values)
        columns = list(records[0].keys()) if records else []
        return Result(columns, [tuple(record.values()) for record in records])

    async def in_transaction(self) -> bool:
        return self.has_begun()

    async def origin(self) -> object:
        # A pool lends a new proxy each time, which has no connection after its release.
        return getattr(self._connection, "_con", self._connection) or self

    def has_begun(self) -> bool:
        return bool(self._connection.is_in_transaction())

    def current_transaction(self) -> object:
        return getattr(self._connection, "_top_xact", None)  # asyncpg has no public name for it


class Psycopg2(DriverAdapter):
    """A psycopg2 connection."""

    async def run(self, statement: Statement, params: Params, *, binary: bool) -> Result:
        import psycopg2
        from psycopg2.extensions import cursor as plain_cursor

        text, values = named(statement, params)
        with (
            as_psycopg(psycopg2.Error),
            self._connection.cursor(cursor_factory=plain_cursor) as cursor,
        ):
            cursor.execute(text, values)
            return fetched(cursor)

    async def in_transaction(self) -> bool:
        if await super().in_transaction():
            return True
        # Even in autocommit mode, `with connection` begins a transaction at its first statement.
        await self.run(catalog.text("bridge/nothing"), None, binary=False)
        return self.has_begun()


def find(candidate: Any) -> DriverAdapter | None:
    """Return the adapter for a connection or cursor of a driver, or None."""
    if isinstance(candidate, psycopg.AsyncCursor | psycopg.Cursor):
        candidate = candidate.connection
    if isinstance(candidate, psycopg.AsyncConnection):
        return Psycopg(candidate)
    if isinstance(candidate, psycopg.Connection):
        return BlockingPsycopg(candidate)
    # If a library wasn't imported, this can't be one of its connections.
    asyncpg: Any = sys.modules.get("asyncpg")
    # asyncpg's own `isinstance` doesn't see through the wrapper of a tracer.
    kinds = (asyncpg.Connection, asyncpg.pool.PoolConnectionProxy) if asyncpg else ()
    if issubclass(candidate.__class__, kinds):
        return Asyncpg(candidate)
    extensions: Any = sys.modules.get("psycopg2.extensions")
    if extensions is None:
        return None
    if isinstance(candidate, extensions.cursor):
        candidate = candidate.connection
    return Psycopg2(candidate) if isinstance(candidate, extensions.connection) else None


def _columns(result: PGresult | None) -> list[str]:
    """Return the names of the columns. `cursor.description` would also look up their types."""
    if result is None:
        return []
    return [(result.fname(index) or b"").decode() for index in range(result.nfields)]
