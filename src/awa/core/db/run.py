"""Run named statements (see `awa.core.db.catalog`). The caller owns the transaction."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import Any, cast
from weakref import WeakSet

import psycopg
from psycopg import sql
from psycopg.pq import TransactionStatus
from psycopg.rows import AsyncRowFactory, dict_row, tuple_row

from awa.core.db import catalog, jit, prepared
from awa.core.db.errors import mapped_errors, mapped_own_errors

Connection = psycopg.AsyncConnection[Any]
Borrow = Callable[[], AbstractAsyncContextManager[Connection]]
Row = dict[str, Any]
Params = Mapping[str, Any]
Statement = tuple[sql.SQL | sql.Composed, Params | None]

BEGIN: Statement = (sql.SQL("BEGIN ISOLATION LEVEL READ COMMITTED"), None)
COMMIT: Statement = (sql.SQL("COMMIT"), None)

KEPT_MAX_ROWS = 4

# Connections whose transactions have the wrong isolation level by default. A statement outside of a
# transaction gets one, with the level of the connection.
needs_transaction: WeakSet[Connection] = WeakSet()


def _transaction(conn: Connection) -> AbstractAsyncContextManager[object]:
    """Begin a transaction for a single statement, if it needs one."""
    alone = conn in needs_transaction and not in_transaction(conn)
    return conn.transaction() if alone else nullcontext()


def new_cursor[T](
    conn: Connection, statement: object, row_factory: AsyncRowFactory[T], *, binary: bool = False
) -> psycopg.AsyncCursor[T]:
    """Return a cursor for this statement, with which the server doesn't compile its plan."""
    if jit.applies(conn, statement):
        return jit.cursor(conn, binary=binary, row_factory=row_factory)
    return conn.cursor(binary=binary, row_factory=row_factory)


async def _execute(
    conn: Connection, cursor: psycopg.AsyncCursor[Any], statement: Any, params: Params | None
) -> None:
    if prepared.applies(conn, statement) and not in_transaction(conn):
        await prepared.execute(cursor, statement, params)
    else:
        await cursor.execute(statement, params)


async def rows(conn: Connection, name: str, params: Params | None = None) -> list[Row]:
    """Return all rows of a statement as dictionaries. Raises AwaError."""
    return await rows_of(conn, catalog.text(name), params)


async def row(conn: Connection, name: str, params: Params | None = None) -> Row | None:
    """Return the first row of a statement, or None."""
    all_rows = await rows(conn, name, params)
    return all_rows[0] if all_rows else None


async def value(conn: Connection, name: str, params: Params | None = None) -> Any:
    """Return the first column of the first row, or None."""
    first_row = await row(conn, name, params)
    return next(iter(first_row.values())) if first_row else None


async def count(conn: Connection, name: str, params: Params | None = None) -> int:
    """Return how many rows a statement changed."""
    text = catalog.text(name)
    with mapped_own_errors():
        async with _transaction(conn), new_cursor(conn, text, tuple_row) as cursor:
            await cursor.execute(text, params)
            return cursor.rowcount


async def script(conn: Connection, name: str) -> None:
    """Run several statements without parameters and results."""
    with mapped_errors():
        await conn.execute(catalog.text(name))


async def tuples(
    conn: Connection, name: str, params: Params | None = None, *, binary: bool = False
) -> Sequence[tuple[Any, ...]]:
    """Return all rows as tuples. Faster than `rows`."""
    text = catalog.text(name)
    with mapped_own_errors():
        async with _transaction(conn), new_cursor(conn, text, tuple_row, binary=binary) as cursor:
            await _execute(conn, cursor, text, params)
            return await cursor.fetchall()


async def frequent_tuples(conn: Connection, name: str, params: Params) -> Sequence[tuple[Any, ...]]:
    """Return the rows of a statement that runs for every job, as tuples.

    The connection keeps the cursor, so that the driver doesn't look up its adapters again. A cursor
    also keeps its result in memory, so one with many rows is dropped.
    """
    if conn in needs_transaction:
        return await tuples(conn, name, params, binary=True)
    cursors = vars(conn).setdefault("_awa_cursors", {})
    with mapped_own_errors():
        cursor = cursors.pop(name, None) or conn.cursor(binary=True, row_factory=tuple_row)
        await _execute(conn, cursor, catalog.text(name), params)
        all_rows: list[tuple[Any, ...]] = await cursor.fetchall()
    if len(all_rows) <= KEPT_MAX_ROWS:
        cursors[name] = cursor
    return all_rows


async def rows_of(
    conn: Connection, statement: sql.Composable | str, params: Params | None = None
) -> list[Row]:
    """Return all rows of a composed statement as dictionaries."""
    with mapped_own_errors():
        async with _transaction(conn), new_cursor(conn, statement, dict_row) as cursor:
            await _execute(conn, cursor, statement, params)
            return await _fetch(cursor)


async def rows_of_all(
    conn: Connection, statements: Sequence[tuple[sql.Composable, Params | None]]
) -> list[list[Row]]:
    """Return the rows of several composed statements, sent together. The first error ends them."""
    with mapped_own_errors():
        cursors = []
        async with _transaction(conn), conn.pipeline():
            if conn in jit.connections:
                await conn.execute(catalog.text("db/suspend_jit"))
            for composed, params in statements:
                cursor = conn.cursor(row_factory=dict_row)
                await cursor.execute(cast("sql.Composed", composed), params)
                cursors.append(cursor)
            if conn in jit.connections:
                await conn.execute(catalog.text("db/restore_jit"))
        return [await cursor.fetchall() for cursor in cursors]


async def together(conn: Connection, statements: Sequence[Statement]) -> list[list[Row]]:
    """As `rows_of_all`, for Awa's transactions that hold locks. May contain `BEGIN` and `COMMIT`.

    The statements are one message, so the driver quotes their values. A pipeline consists of many
    messages, and the server's `idle_in_transaction_session_timeout` doesn't apply between or after
    them: a suspended process would keep its locks.
    """
    settings = [(statement("db/disable_jit"), None)] if conn in jit.connections else []
    statements = [*settings, *statements]
    with mapped_own_errors():
        async with psycopg.AsyncClientCursor(conn, row_factory=dict_row) as cursor:
            await cursor.execute("\n;".join(cursor.mogrify(*query) for query in statements))
            results = []
            for _ in statements:
                results.append(await _fetch(cursor))
                cursor.nextset()
            return results[len(settings) :]


async def _fetch(cursor: psycopg.AsyncCursor[Row]) -> list[Row]:
    """Return the rows, if the result has columns. `cursor.description` would look up each type."""
    return await cursor.fetchall() if cursor.pgresult and cursor.pgresult.nfields else []


def in_transaction(conn: Connection) -> bool:
    """Return whether a transaction is open."""
    return conn.pgconn.transaction_status != TransactionStatus.IDLE


def statement(name: str) -> sql.SQL:
    """Return a statement as a template, to compose it with a compiled filter."""
    return sql.SQL(catalog.text(name))
