"""The interface between Awa's statements and a database library."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import Any, Final, NamedTuple, TypeAlias

import psycopg
from psycopg import errors, sql

Statement: TypeAlias = "str | sql.Composable"
Params: TypeAlias = "Mapping[str, Any] | None"


class Result(NamedTuple):
    """The result of a statement."""

    columns: Sequence[str]
    rows: Sequence[Sequence[Any]]


class _Block(NamedTuple):
    """The statements that begin, keep and undo a block of statements."""

    begin: str
    keep: str
    undo: tuple[str, ...]


_TRANSACTION: Final = _Block("BEGIN ISOLATION LEVEL READ COMMITTED", "COMMIT", ("ROLLBACK",))
_SAVEPOINT: Final = _Block("SAVEPOINT awa", "RELEASE awa", ("ROLLBACK TO awa", "RELEASE awa"))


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
        block = _SAVEPOINT if await self.in_transaction() else _TRANSACTION
        await self.run(block.begin, None, binary=False)
        try:
            yield
        except BaseException:
            with suppress(psycopg.Error):  # the first error explains a lost connection
                for statement in block.undo:
                    await self.run(statement, None, binary=False)
            raise
        await self.run(block.keep, None, binary=False)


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
        raise _of_psycopg(error) from error


def _of_psycopg(error: BaseException) -> psycopg.Error:
    """Return the psycopg error for the driver's error, which may be wrapped by libraries."""
    inner = error
    while isinstance(inner.__cause__, psycopg.Error) or _sqlstate(inner.__cause__) is not None:
        inner = inner.__cause__  # type: ignore[assignment]
    if isinstance(inner, psycopg.Error):
        return inner
    state = _sqlstate(inner)
    try:
        return errors.lookup(state)(str(inner)) if state else psycopg.DatabaseError(str(inner))
    except KeyError:
        return psycopg.DatabaseError(str(inner))


def _sqlstate(error: BaseException | None) -> str | None:
    code = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
    return code if isinstance(code, str) else None
