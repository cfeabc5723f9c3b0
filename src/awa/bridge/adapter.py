"""The interface between Awa's statements and a database library."""

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import Any, NamedTuple

import psycopg
from psycopg import errors, sql

from awa.bridge.shielding import shielded

type Statement = str | sql.Composable
type Params = Mapping[str, Any] | None


class Result(NamedTuple):
    """The result of a statement."""

    columns: Sequence[str]
    rows: Sequence[Sequence[Any]]


class DriverAdapter(ABC):
    """Wraps a library's connection. In a synchronous adapter, `run` never suspends."""

    blocking = True

    def __init__(self, connection: Any) -> None:
        self._connection = connection

    @abstractmethod
    async def run(self, statement: Statement, params: Params, *, binary: bool) -> Result:
        """Run a statement with psycopg's placeholders. Raises psycopg's errors."""

    async def in_transaction(self) -> bool:
        """Return whether a transaction is open, which the caller commits."""
        return self.has_begun() or not self._connection.autocommit

    async def origin(self) -> object:
        """Return the connection, or the library's object that lasts longer."""
        return self._connection

    def has_begun(self) -> bool:
        """Return whether a transaction has begun, rather than beginning with the next statement."""
        return bool(self._connection.info.transaction_status != psycopg.pq.TransactionStatus.IDLE)

    def current_transaction(self) -> object:
        """Return the library's object for the outermost transaction, or None if it has none."""
        return None

    @asynccontextmanager
    async def atomic(self) -> AsyncIterator[None]:
        """Run a block in a savepoint of the caller's transaction, or in a transaction of its own.

        The libraries' own savepoints do more: SQLAlchemy's, for example, flushes the session.
        """
        block = self._savepoint() if await self.in_transaction() else self._transaction()
        async with block if self.blocking else shielded(block):
            yield

    @asynccontextmanager
    async def _savepoint(self) -> AsyncIterator[None]:
        # Rolling back to a savepoint that doesn't exist would abort the caller's transaction.
        await self.run("SAVEPOINT awa", None, binary=False)
        async with self._undoing("ROLLBACK TO awa", "RELEASE awa"):
            yield
        await self.run("RELEASE awa", None, binary=False)

    @asynccontextmanager
    async def _transaction(self) -> AsyncIterator[None]:
        async with self._undoing("ROLLBACK"):
            await self.run("BEGIN ISOLATION LEVEL READ COMMITTED", None, binary=False)
            yield
            await self.run("COMMIT", None, binary=False)

    @asynccontextmanager
    async def _undoing(self, *statements: str) -> AsyncIterator[None]:
        """Run statements if the block raises or is interrupted."""
        try:
            yield
        except BaseException:
            # They fail if the connection is lost, or if its library has closed it because of the
            # interruption. The server then rolls back, and the first error names the cause.
            with suppress(Exception):
                for statement in statements:
                    await self.run(statement, None, binary=False)
            raise


def fetched(cursor: Any) -> Result:
    """Return the result of a blocking DB-API cursor."""
    columns = [column[0] for column in cursor.description or ()]
    return Result(columns, cursor.fetchall() if columns else ())


@contextmanager
def as_psycopg(*kinds: type[BaseException]) -> Iterator[None]:
    """Convert another driver's errors to psycopg errors."""
    try:
        yield
    except psycopg.Error:
        raise
    except kinds as error:
        inner = _driver_error(error)
        if isinstance(inner, psycopg.Error):
            raise inner from inner.__cause__  # it is the cause of `error`, which would be a cycle
        raise _of_psycopg(inner) from error


def _driver_error(error: BaseException) -> BaseException:
    """Return the driver's error, which may be wrapped by libraries."""
    inner = error
    while isinstance(inner.__cause__, psycopg.Error) or _sqlstate(inner.__cause__) is not None:
        inner = inner.__cause__  # type: ignore[assignment]
    return inner


def _of_psycopg(inner: BaseException) -> psycopg.Error:
    """Return the psycopg error for the error of another driver."""
    state = _sqlstate(inner)
    try:
        return errors.lookup(state)(str(inner)) if state else psycopg.DatabaseError(str(inner))
    except KeyError:
        return psycopg.DatabaseError(str(inner))


def _sqlstate(error: BaseException | None) -> str | None:
    code = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
    return code if isinstance(code, str) else None
