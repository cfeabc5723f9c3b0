"""The connection on which a process sends its heartbeats and renews its lease.

It is the listener's session, which is open anyway and runs no other work. While that is down, the
calls go to the front of the pool's line.
"""

from __future__ import annotations

import threading
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress

from psycopg.errors import InsufficientPrivilege

from awa.core.db import disk, run
from awa.core.db.errors import is_read_only, is_refusal, mapped_errors, sqlstate
from awa.core.db.listener import Listener
from awa.core.db.own_pool import OwnPool
from awa.core.db.pool import connect_like, first_in_line
from awa.core.db.run import Connection
from awa.core.db.silence import session_of
from awa.core.errors import AwaError


class Lifeline:
    """The lifeline beside a pool. If it `is_bounded`, nothing opens a further connection."""

    def __init__(self, pool: OwnPool, *, is_bounded: bool) -> None:
        self.is_bounded = is_bounded
        self.listener: Listener | None = None
        self.pool = pool
        self._session: Connection | None = None
        self._server_process: dict[str, float | None] | None = None
        self._lent = threading.Lock()
        if is_bounded:
            pool.probe = self.connection

    @property
    def is_lent(self) -> bool:
        """True while another thread uses the place of the listener's connection."""
        return self._lent.locked()

    def use(self, session: Connection) -> None:
        """Use this connection of the listener from now on."""
        self._session, self._server_process = session, session_of(session)
        if not self.is_bounded:  # otherwise the watchdog's `from_thread` ends a silent session
            self.pool.watch(session)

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
    async def from_thread(self) -> AsyncIterator[Connection]:
        """Open a connection in another thread, because the event loop may be blocked.

        If the budget or the server has no room for it, it takes the place of the listener's, which
        is reopened afterwards.
        """
        async with AsyncExitStack() as stack:
            conn = None if self.is_bounded else await self._connect_unless_refused()
            if conn is None:
                stack.enter_context(self._lent)
                conn = await self._replace_listener()
            yield await stack.enter_async_context(conn)

    async def _connect_unless_refused(self) -> Connection | None:
        try:
            return await connect_like(self.pool)
        except AwaError as problem:
            if not is_refusal(problem):
                raise
            return None

    async def _replace_listener(self) -> Connection:
        server_process, self._server_process = self._server_process, None
        if self.listener is not None:
            self.listener.interrupt()
        conn = await connect_like(self.pool)
        # A server process that waits for a lock doesn't notice that its connection is gone.
        if server_process is not None:
            with suppress(AwaError):  # a role may lack the right; other errors recur in the caller
                await run.rows(conn, "db/end_session", server_process)
        return conn
