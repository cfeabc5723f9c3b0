"""Connections for an event loop other than the one that owns a client's pool.

Threaded web servers run each async view on a new event loop. A pool connects in background tasks,
which can keep such a loop from ending, so these connections are opened by their callers.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import TypeVar

from awa.core.db import run
from awa.core.db.errors import is_read_only, mapped_errors
from awa.core.db.pool import Pool, connect_like
from awa.core.db.run import Connection
from awa.core.db.silence import has_input
from awa.core.errors import DatabaseError

T = TypeVar("T")


def for_this_loop(values: dict[asyncio.AbstractEventLoop, T], create: Callable[[], T]) -> T:
    """Return the value for the running event loop. Adding one removes those of closed loops."""
    loop = asyncio.get_running_loop()
    if loop not in values:
        for other in list(values):
            if other.is_closed():
                values.pop(other, None)
        values[loop] = create()
    return values[loop]


class SpareConnections:
    """Up to as many connections as `pool` has. They are closed when the event loop ends."""

    def __init__(self, pool: Pool) -> None:
        self._pool = pool
        self._idle: list[Connection] = []
        self._room = asyncio.Semaphore(pool.max_size)
        # `asyncio.run` cancels all tasks at its end.
        self._keeper = asyncio.create_task(asyncio.Event().wait(), name="awa connections")
        self._keeper.add_done_callback(lambda _: self.close())

    def close(self) -> None:
        """Close the idle connections now, and the others when they are returned."""
        self._keeper.cancel()
        for conn in self._idle:
            conn.pgconn.finish()
        self._idle.clear()

    @asynccontextmanager
    async def connection(self) -> AsyncIterator[Connection]:
        """Yield a connection in autocommit mode. Its errors are AwaErrors."""
        try:
            async with asyncio.timeout(self._pool.timeout):
                await self._room.acquire()
        except TimeoutError:
            raise DatabaseError(
                f"no connection became free within {self._pool.timeout:g} s",
                hint="raise AWA_POOL_MAX_SIZE",
            ) from None
        conn = None
        try:
            with mapped_errors():
                while self._idle and has_input(self._idle[-1]):  # the server has closed it
                    await self._idle.pop().close()
                conn = self._idle.pop() if self._idle else await self._connect()
                yield conn
        except DatabaseError as error:
            if conn is not None and is_read_only(error):  # the server may have become a standby
                await conn.close()
            raise
        finally:
            self._room.release()
            if conn is not None and (self._keeper.done() or run.in_transaction(conn)):
                await conn.close()
            elif conn is not None and not conn.closed:
                self._idle.append(conn)

    async def _connect(self) -> Connection:
        return await connect_like(self._pool, private=False)
