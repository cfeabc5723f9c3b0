"""A connection that receives notifications.

LISTEN needs a session of its own, which pooled connections don't have behind a transaction-mode
pooler. So this connection is opened outside of the pool. Nothing depends on it: its owner polls
while it is down. Between calls the event loop watches the socket.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from time import monotonic
from typing import Any, Final, TypeAlias

import psycopg

from awa.core.db import prepared, run
from awa.core.db.dead_connections import disconnect, response_limit
from awa.core.errors import AwaError
from awa.core.support.waiting import wait
from awa.core.telemetry.background import trace_only_jobs, untraced

PING_INTERVAL_S: Final = 60.0

Connect: TypeAlias = Callable[[], Awaitable[psycopg.AsyncConnection[Any]]]
OnNotify: TypeAlias = Callable[[str, str], None]


class Listener:
    """Calls `on_notify(channel, payload)` on the event loop for each notification."""

    def __init__(self, connect: Connect, on_notify: OnNotify) -> None:
        self._connect = connect
        self._on_notify = on_notify
        self._connection: psycopg.AsyncConnection[Any] | None = None
        self._in_call: psycopg.AsyncConnection[Any] | None = None
        self._watched: int | None = None
        self._one_call = asyncio.Lock()
        self._responded_s = 0.0
        self.lost: asyncio.Event = asyncio.Event()

    @property
    def connected(self) -> bool:
        """Return whether the connection is open, as far as is known."""
        return self._connection is not None and not self.lost.is_set()

    async def open(self, statement: str) -> psycopg.AsyncConnection[Any]:
        """Connect and run `statement`, which contains LISTEN. Raises psycopg.Error or AwaError."""
        connection = untraced(await self._connect())
        # Pgpool-II looks like a direct connection, and can hang if a notification arrives during a
        # prepared statement.
        prepared.forbid(connection)
        trace_only_jobs(connection)
        self.lost.clear()
        self._connection = connection
        connection.add_notify_handler(lambda n: self._on_notify(n.channel, n.payload))
        try:
            with response_limit(connection):
                await self.execute(statement)
        except BaseException:
            await self.close()
            raise
        return connection

    def is_connected_by(self, connection: psycopg.AsyncConnection[Any] | None) -> bool:
        """Return whether this is the open connection."""
        return self.connected and connection is self._connection

    @property
    def is_in_call(self) -> bool:
        """True while the session runs a statement."""
        return self._one_call.locked()

    async def wait_until_lost(self) -> None:
        """Wait until the connection is closed or no longer responds."""
        while not await wait(self.lost, PING_INTERVAL_S) and self._connection is not None:
            if monotonic() - self._responded_s < PING_INTERVAL_S / 2:
                continue
            try:
                # The ping waits for a running call, so the limit also ends one that hangs.
                with response_limit(self._connection):
                    await self.execute("db/now")
            except AwaError, psycopg.Error:
                self.lost.set()

    async def execute(
        self, statement: str, params: Mapping[str, Any] | None = None
    ) -> list[run.Row]:
        """Run a named statement in the listener's session, and return its rows."""
        async with self.session() as connection:
            return await run.rows(connection, statement, params)

    @contextlib.asynccontextmanager
    async def session(self) -> AsyncIterator[psycopg.AsyncConnection[Any]]:
        """Borrow the connection. Notifications wait while a statement runs."""
        async with self._one_call:
            connection = self._connection
            if connection is None:
                raise psycopg.OperationalError("the LISTEN connection is closed")
            self._unwatch()
            self._in_call = connection
            try:
                yield connection
                self._responded_s = monotonic()
            finally:
                self._in_call = None
                if connection is not self._connection:
                    await connection.close()
                elif run.in_transaction(connection):  # broken, or interrupted in a statement
                    self.lost.set()
                else:
                    self._deliver(connection)
                    self._watch(connection)

    def interrupt(self) -> None:
        """Break the connection. May be called from any thread."""
        if (connection := self._connection) is not None:
            disconnect(connection)

    async def close(self) -> None:
        """Close the connection, its session and its locks."""
        self._unwatch()
        connection, self._connection = self._connection, None
        self.lost.set()
        if connection is not None and connection is self._in_call:
            disconnect(connection)  # the call closes it; libpq would free memory that it still uses
        elif connection is not None:
            with contextlib.suppress(psycopg.Error):
                await connection.close()

    def _watch(self, connection: psycopg.AsyncConnection[Any]) -> None:
        self._watched = connection.fileno()
        asyncio.get_running_loop().add_reader(self._watched, self._readable, connection)

    def _unwatch(self) -> None:
        if self._watched is not None:
            asyncio.get_running_loop().remove_reader(self._watched)
            self._watched = None

    def _readable(self, connection: psycopg.AsyncConnection[Any]) -> None:
        """Process data from the socket: notifications, or its end."""
        try:
            connection.pgconn.consume_input()
        except psycopg.Error:
            self._unwatch()
            self.lost.set()
            return
        self._deliver(connection)
        self._check(connection)

    def _deliver(self, connection: psycopg.AsyncConnection[Any]) -> None:
        """Pass on notifications that libpq has read but psycopg hasn't requested."""
        while (notification := connection.pgconn.notifies()) is not None:
            self._on_notify(notification.relname.decode(), notification.extra.decode())

    def _check(self, connection: psycopg.AsyncConnection[Any]) -> None:
        if connection.closed or connection.broken:
            self._unwatch()
            self.lost.set()
