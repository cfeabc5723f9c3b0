"""Read several things in one round trip, with a time limit."""

from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final

from psycopg import AsyncConnection, sql

from awa.core.db import run
from awa.core.db.errors import sqlstate
from awa.core.db.run import Connection, Params, Row
from awa.core.errors import AwaError, TooSlow


@dataclass(frozen=True, slots=True)
class Query[T]:
    """A statement with its parameters, and a function that converts its rows."""

    source: str | sql.Composable
    params: Params
    convert: Callable[[list[Row]], T]

    @property
    def statement(self) -> sql.Composable:
        """The statement to send."""
        return run.statement(self.source) if isinstance(self.source, str) else self.source


async def run_query[T](conn: Connection, query: Query[T]) -> T:
    """Return the result of one query."""
    return query.convert(await run.rows_of(conn, query.statement, query.params))


async def run_queries(conn: Connection, queries: Mapping[str, Query[Any]]) -> dict[str, Any]:
    """Run several queries in one round trip. Returns their results by name."""
    statements = [(query.statement, query.params) for query in queries.values()]
    results = await run.rows_of_all(conn, statements)
    return {
        name: query.convert(rows)
        for (name, query), rows in zip(queries.items(), results, strict=True)
    }


def first(rows: list[Row]) -> Row | None:
    """Return the only row, or None."""
    return rows[0] if rows else None


def only(rows: list[Row]) -> Row:
    """Return the only row."""
    (row,) = rows
    return row


def grouped(rows: Iterable[Row], column: str) -> dict[Any, list[Row]]:
    """Return the rows by their value in a column."""
    groups: dict[Any, list[Row]] = {}
    for row in rows:
        groups.setdefault(row[column], []).append(row)
    return groups


STATEMENT_CANCELLED: Final = "57014"
QUERY_MAX_MS: Final = 2_000
# Programs can use larger arguments than people can read. See `omitting_large`.
PYTHON_FACTOR: Final = 64


@asynccontextmanager
async def snapshot(conn: Connection) -> AsyncIterator[None]:
    """Begin a read-only transaction whose statements all see the same jobs.

    Otherwise, a job that changes its state between two counts is counted twice, or not at all.
    Inside another transaction, this is only a savepoint.
    """
    is_outermost = not run.in_transaction(conn)
    async with conn.transaction():
        if is_outermost:
            await run.rows(conn, "db/one_snapshot")
        yield


@asynccontextmanager
async def bounded(
    conn: Connection, what: str, hint: str, *, max_ms: int | None = None
) -> AsyncIterator[None]:
    """Read from one snapshot, and limit each statement to `max_ms` (None: the default).

    Raises TooSlow with `hint`.
    """
    max_ms = QUERY_MAX_MS if max_ms is None else max_ms
    is_nested = run.in_transaction(conn)
    try:
        async with snapshot(conn):
            before = await run.row(conn, "db/bounds", {"statement_ms": max_ms})
            yield
            if is_nested:
                await run.row(conn, "db/unbound", before)
    except AwaError as error:
        if sqlstate(error) != STATEMENT_CANCELLED:
            raise
        raise TooSlow(f"{what} would take longer than {max_ms / 1000:g} s", hint=hint) from error


@asynccontextmanager
async def omitting_large(conn: Connection, factor: int | None = 1) -> AsyncIterator[None]:
    """Begin a transaction that reads a placeholder instead of large arguments and metadata.

    `factor` multiplies the limits. None removes them.
    """
    async with conn.transaction():
        await run.row(conn, "db/omit_large", {"factor": factor})
        yield


@asynccontextmanager
async def without_jit(conn: Any) -> AsyncIterator[None]:
    """Keep the block's plans from being compiled on a framework's connection.

    This takes two round trips there. Other connections don't need it (see jit.py).
    """
    if isinstance(conn, AsyncConnection):
        yield
        return
    async with nullcontext() if run.in_transaction(conn) else conn.transaction():
        await run.row(conn, "db/suspend_jit")
        yield
        await run.row(conn, "db/restore_jit")


async def clock(conn: Connection) -> datetime:
    """Return the database's time."""
    return await run_query(conn, clock_query())


def clock_query() -> Query[datetime]:
    """Return the query for the database's time."""
    return Query("db/now", {}, lambda rows: only(rows)["now"])
