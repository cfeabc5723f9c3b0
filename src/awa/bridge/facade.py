"""Give any library's connection the parts of psycopg's async interface that Awa uses on it."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from types import SimpleNamespace
from typing import Any, Self

from psycopg.rows import dict_row, tuple_row

from awa.bridge.adapter import DriverAdapter, Params, Result, Statement
from awa.core.db.errors import mapped_errors


class _Rollback(Exception):
    """Ends a block that has succeeded with a rollback."""


class Facade:
    """Stands in for an AsyncConnection."""

    def __init__(self, adapter: DriverAdapter) -> None:
        self.adapter = adapter

    def cursor(self, *, binary: bool = False, row_factory: Any = tuple_row) -> _Cursor:
        """Return a cursor with tuples, or with dicts for `dict_row`."""
        return _Cursor(self.adapter, binary=binary, named=row_factory is dict_row)

    async def origin(self) -> object:
        """Return an object that outlives this one, and always leads to the same database."""
        return await self.adapter.origin()

    @asynccontextmanager
    async def transaction(self, *, force_rollback: bool = False) -> AsyncIterator[None]:
        """Run a block atomically. After an error, the caller's transaction is still usable."""
        with mapped_errors(), suppress(_Rollback):
            async with self.adapter.atomic():
                yield
                if force_rollback:
                    raise _Rollback


class _Cursor:
    def __init__(self, adapter: DriverAdapter, *, binary: bool, named: bool) -> None:
        self._adapter = adapter
        self._binary = binary
        self._named = named
        self._result = Result((), ())

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        pass

    async def execute(self, statement: Statement, params: Params = None) -> None:
        self._result = await self._adapter.run(statement, params, binary=self._binary)

    @property
    def pgresult(self) -> SimpleNamespace:
        return SimpleNamespace(nfields=len(self._result.columns))

    async def fetchall(self) -> list[Any]:
        columns, rows = self._result
        if self._named:
            return [dict(zip(columns, row, strict=True)) for row in rows]
        return [tuple(row) for row in rows]
