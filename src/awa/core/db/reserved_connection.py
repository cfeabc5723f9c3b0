"""The connection on which a process sends its heartbeats and renews its lease.

It is the listener's session, which is open anyway and runs no other work. While that is down, the
calls go to the front of the pool's line. If heartbeats are late because it is silent, `recover`
replaces all connections of the process.
"""

import threading
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Final

from psycopg.errors import InsufficientPrivilege

from awa.core.db import dead_connections, disk
from awa.core.db.errors import is_read_only, is_refusal, mapped_errors, sqlstate
from awa.core.db.listener import Listener
from awa.core.db.own_pool import OwnPool
from awa.core.db.pool import Pool, connect_like, first_in_line
from awa.core.db.run import Connection
from awa.core.errors import AwaError

# While heartbeats are late, a connection counts as silent after this time.
SILENT_S: Final = 1.0


class ReservedConnection:
    """A connection beside a pool. If it `is_bounded`, nothing opens a further one."""

    def __init__(self, pool: OwnPool, client_pool: Pool, *, is_bounded: bool) -> None:
        self.is_bounded = is_bounded
        self.listener: Listener | None = None
        self.pool = pool
        self._session: Connection | None = None
        self._client_pool = client_pool
        self._server_process: dead_connections.Session | None = None
        self._lent = threading.Lock()
        if is_bounded:
            pool.probe = self.connection

    @property
    def is_lent(self) -> bool:
        """True while another thread uses the place of the listener's connection."""
        return self._lent.locked()

    def use(self, session: Connection) -> None:
        """Use this connection of the listener from now on."""
        self._server_process = dead_connections.session_of(session)
        self._session = session

    @asynccontextmanager
    async def connection(self) -> AsyncIterator[Connection]:
        """Borrow the connection for a few short statements. Its errors are AwaErrors."""
        listener = self.listener
        if listener is None or not listener.is_connected_by(self._session):
            async with first_in_line(self.pool) as conn:
                yield conn
            return
        try:
            with mapped_errors():
                async with listener.session() as conn:
                    yield conn
        except Exception as error:
            disk.note(self.pool, error)
            if is_read_only(error):  # after a switchover
                listener.lost.set()
            elif sqlstate(error) == InsufficientPrivilege.sqlstate:  # listen_url has another role
                self._session = None
            raise

    @asynccontextmanager
    async def recover(
        self, timeout_s: float, report: Callable[[], object]
    ) -> AsyncIterator[Connection]:
        """Like `from_thread`. If a connection is silent, first close all that run no statement.

        Connections that handlers have borrowed are checked by their own pool.
        """
        old = [conn for conn in (*self.pool.connections(), self._session) if conn]
        if not any(dead_connections.may_be_silent(conn, SILENT_S) for conn in old):
            old.clear()
        async with self.from_thread(timeout_s) as probe:
            unused = {
                c: s
                for c in old
                if (s := await dead_connections.unused_session(c, probe, SILENT_S))
            }
            if unused:
                report()
                if isinstance(self._client_pool, OwnPool):
                    self._client_pool.disconnect_idle()
            for conn, session in unused.items():
                dead_connections.disconnect(conn)
                await dead_connections.end_session(session, probe)
            yield probe

    @asynccontextmanager
    async def from_thread(self, timeout_s: float | None = None) -> AsyncIterator[Connection]:
        """Open a connection in another thread, because the event loop may be blocked.

        If the budget or the server has no room for it, it replaces the listener's connection, which
        is reopened afterwards.
        """
        async with AsyncExitStack() as stack:
            conn = None if self.is_bounded else await self._connect_unless_refused(timeout_s)
            if conn is None:
                stack.enter_context(self._lent)
                conn = await self._replace_listener(timeout_s)
            yield await stack.enter_async_context(conn)

    async def _connect_unless_refused(self, timeout_s: float | None) -> Connection | None:
        try:
            return await connect_like(self.pool, timeout_s)
        except AwaError as problem:
            if not is_refusal(problem):
                raise
            return None

    async def _replace_listener(self, timeout_s: float | None) -> Connection:
        server_process = self._server_process
        if self.listener is not None:
            self.listener.interrupt()
        conn = await connect_like(self.pool, timeout_s)
        if server_process is not None:
            await dead_connections.end_session(server_process, conn)
        return conn
