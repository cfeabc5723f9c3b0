"""Opens the connections of one pool, and knows why the latest attempt has failed."""

import inspect
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any
from weakref import WeakKeyDictionary

import psycopg

from awa.core.db import assumed_role, catalog
from awa.core.db.dead_connections import response_limit
from awa.core.db.run import Connection
from awa.core.telemetry.background import suppressed, untraced

Configure = Callable[[Connection], Awaitable[None]]


@dataclass
class Source:
    """The arguments for new connections. As in psycopg's pool, the first two may be functions."""

    conninfo: Any
    kwargs: Any
    connection_class: type[Connection] = psycopg.AsyncConnection
    application_configure: Configure | None = None
    configure: Configure | None = None
    """Awa's own preparation, which follows the application's."""
    may_prepare: bool = False
    """The connections prepare the frequent statements, unless they lead through a pooler."""
    problem: Exception | None = field(default=None, init=False)
    """Why the latest attempt to connect failed or hasn't ended yet. None after a success."""
    unused: Connection | None = field(default=None, init=False)
    """An open connection that the next call of `connect` returns."""
    _opened: WeakKeyDictionary[Connection, None] = field(
        default_factory=WeakKeyDictionary, init=False
    )

    def connections(self) -> list[Connection]:
        """Return the open connections. May be called from any thread."""
        return [conn for ref in self._opened.keyrefs() if (conn := ref()) and not conn.closed]

    async def connect(self) -> Connection:
        """Return a connection for the pool. Raises psycopg.Error."""
        self.problem = self.problem or psycopg.OperationalError("the server doesn't respond")
        conn, self.unused = self.unused, None
        try:
            conn = conn or await self.connect_apart()
        except Exception as problem:
            self.problem = problem
            raise
        self.problem = self._opened[conn] = None
        return conn

    async def connect_apart(self, timeout_s: float | None = None) -> Connection:
        """Open a connection that belongs to the caller. Raises psycopg.Error."""
        conninfo, kwargs = await _value(self.conninfo), dict(await _value(self.kwargs) or {})
        if timeout_s:
            kwargs["connect_timeout"] = max(round(timeout_s), 1)
        conninfo, role = assumed_role.split(conninfo or "")
        conn = await self.connection_class.connect(conninfo, **kwargs)
        try:
            await conn.set_autocommit(True)
            if role is not None:
                with response_limit(conn), suppressed():
                    await untraced(conn).execute(catalog.text("db/assume_role"), {"role": role})
            for configure in filter(None, (self.application_configure, self.configure)):
                await configure(conn)
        except BaseException:
            await conn.close()
            raise
        return conn


class FromSource(psycopg.AsyncConnection[Any]):
    """The `connection_class` with which psycopg's pool gets its connections from a source."""

    @classmethod
    async def connect(cls, conninfo: str = "", **kwargs: Any) -> Any:
        """Return a connection of the argument `source`."""
        return await kwargs["source"].connect()


async def _value(given: Any) -> Any:
    value = given() if callable(given) else given
    return await value if inspect.isawaitable(value) else value
