"""SQLAlchemy sessions and connections.

Statements go through SQLAlchemy, so that its transactions, events and logs include them.
"""

import sys
from typing import Any, Final, cast

from awa.bridge import drivers
from awa.bridge.adapter import DriverAdapter, Params, Result, Statement, as_psycopg
from awa.bridge.statements import named, numbered
from awa.core.errors import invalid_field

DRIVERS: Final = ("psycopg", "psycopg_async", "asyncpg", "psycopg2")


class Alchemy(DriverAdapter):
    """Wraps a Connection or a Session."""

    async def run(self, statement: Statement, params: Params, *, binary: bool) -> Result:
        return _run(self._connection, statement, params)

    async def in_transaction(self) -> bool:
        return not _commits_at_once(self._connection)

    async def origin(self) -> object:
        return _engine_of(self._connection)

    def has_begun(self) -> bool:
        return bool(self._connection.in_transaction())

    def current_transaction(self) -> object:
        return self._connection.get_transaction()


class AsyncAlchemy(DriverAdapter):
    """Wraps an AsyncConnection or an AsyncSession."""

    blocking = False

    async def run(self, statement: Statement, params: Params, *, binary: bool) -> Result:
        return cast("Result", await self._connection.run_sync(_run, statement, params))

    async def in_transaction(self) -> bool:
        return not await self._connection.run_sync(_commits_at_once)

    async def origin(self) -> object:
        return await self._connection.run_sync(_engine_of)

    def has_begun(self) -> bool:
        return bool(self._connection.in_transaction())

    def current_transaction(self) -> object:
        source = getattr(self._connection, "sync_session", None) or self._connection.sync_connection
        return source.get_transaction()


def find(candidate: Any) -> DriverAdapter | None:
    """Return the adapter for a session or connection of SQLAlchemy, or None."""
    engine: Any = sys.modules.get("sqlalchemy.engine")
    if engine is not None and isinstance(candidate, engine.Connection):
        return Alchemy(candidate)
    orm: Any = sys.modules.get("sqlalchemy.orm")
    if orm is not None:
        if isinstance(candidate, orm.scoped_session):
            candidate = candidate.registry()
        if isinstance(candidate, orm.Session):
            return Alchemy(candidate)
    aio: Any = sys.modules.get("sqlalchemy.ext.asyncio")
    if aio is not None:
        if isinstance(candidate, aio.async_scoped_session):
            candidate = candidate.registry()
        if isinstance(candidate, aio.AsyncSession | aio.AsyncConnection):
            return AsyncAlchemy(candidate)
    return None


def _connection_of(source: Any) -> Any:
    """Return the underlying Connection. Raises ValidationError if its driver isn't supported."""
    connection = source if hasattr(source, "exec_driver_sql") else source.connection()
    dialect = connection.dialect
    if dialect.name != "postgresql" or dialect.driver not in DRIVERS:
        raise invalid_field(
            "connection",
            f"this SQLAlchemy connection uses {dialect.name} with {dialect.driver}",
            hint="use PostgreSQL with psycopg, asyncpg or psycopg2: "
            "create_engine('postgresql+psycopg://…')",
        )
    return connection


def _engine_of(source: Any) -> object:
    from sqlalchemy.exc import DBAPIError

    with as_psycopg(DBAPIError):  # a session connects now
        return _connection_of(source).engine


def _run(source: Any, statement: Statement, params: Params) -> Result:
    from sqlalchemy.exc import DBAPIError

    connection = _connection_of(source)
    convert = numbered if connection.dialect.driver == "asyncpg" else named
    with as_psycopg(DBAPIError):
        result = connection.exec_driver_sql(*convert(statement, params))
        return (
            Result(list(result.keys()), result.fetchall())
            if result.returns_rows
            else Result((), ())
        )


def _commits_at_once(source: Any) -> bool:
    """Return whether it uses AUTOCOMMIT, and the program hasn't sent BEGIN itself."""
    pooled = _connection_of(source).connection
    if not pooled.dbapi_connection.autocommit:  # SQLAlchemy begins a transaction
        return False
    driver = drivers.find(pooled.driver_connection)
    return driver is None or not driver.has_begun()
