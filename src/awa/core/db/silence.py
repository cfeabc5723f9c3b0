"""Find connections that stay open but no longer deliver anything, such as those of a hung proxy.

The proxy still acknowledges TCP keepalives. A time limit would also end statements that are only
slow, and leave them running on the server. So a new connection asks the server about them. The
kernel already knows when a socket was last used, so statements do no extra work.
"""

from __future__ import annotations

import asyncio
import select
import socket
import struct
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from time import monotonic
from typing import Any, Final
from weakref import WeakKeyDictionary, WeakSet

import psycopg

from awa.core.db import run
from awa.core.db.run import Borrow, Connection
from awa.core.logs import Log

CHECK_INTERVAL_S: Final = 5.0
SILENT_AFTER_S: Final = 10.0
RESPONSE_MAX_S: Final = 30.0
# tcpi_last_data_sent and tcpi_last_data_recv of Linux's struct tcp_info, in milliseconds
_LAST_DATA: Final = struct.Struct("44xI4xI")

log = Log("awa")

# When the server process of each connection started (None behind a pooler). After a failover, its
# process id alone may belong to another session.
backend_start_s: Final[WeakKeyDictionary[Connection, float | None]] = WeakKeyDictionary()


class SilenceCheck:
    """Checks the connections of one pool."""

    def __init__(self) -> None:
        self.connections: WeakSet[Connection] = WeakSet()
        self._suspected_s: dict[Connection, float] = {}

    async def run(self, borrow_probe: Borrow, idle: Iterable[Connection]) -> None:
        """Disconnect those that wait for a statement that isn't running.

        The `idle` ones are then disconnected too, because each would probably delay another call.
        Raises psycopg.Error or AwaError if the server can't be asked.
        """
        before = {c: at for c, at in self._suspected_s.items() if _silent_s(c) > monotonic() - at}
        self._suspected_s = {}
        silent = [conn for conn in self.connections if _silent_s(conn) > SILENT_AFTER_S]
        if not silent:
            return
        async with borrow_probe() as probe:
            with response_limit(probe):
                for conn in silent:
                    # Only the next check decides: a pooler may have queued the statement until now.
                    self._suspected_s[conn] = since_s = before.get(conn, monotonic())
                    if conn in before and await _is_lost(conn, probe, monotonic() - since_s):
                        _give_up(conn, _silent_s(conn))
                        for other in idle:
                            disconnect(other)
                        await run.rows(probe, "db/end_session", session_of(conn))


async def _is_lost(conn: Connection, probe: Connection, suspected_s: float) -> bool:
    return (
        not conn.closed
        and not await run.value(
            probe, "db/is_working", session_of(conn) | {"age_s": suspected_s / 2}
        )
        and _silent_s(conn) > SILENT_AFTER_S
    )


class ServerWatch:
    """Disconnects a waiting connection if its server doesn't respond to a new one either."""

    def __init__(self, conn: Connection, conninfo: Any, interval_s: float) -> None:
        """`conninfo` is that of the pool: a string, or an async function that returns one."""
        self.has_given_up = False
        self._conn, self._conninfo, self._interval_s = conn, conninfo, interval_s
        # Most connections are returned before this, and a timer costs less than a task.
        self._pending: asyncio.TimerHandle | asyncio.Task[None]
        self._pending = asyncio.get_running_loop().call_later(interval_s, self._start)

    def stop(self) -> None:
        """Stop watching."""
        self._pending.cancel()

    def _start(self) -> None:
        self._pending = asyncio.create_task(self._run(), name="awa-server-watch")

    async def _run(self) -> None:
        while True:
            if _is_waiting(self._conn) and await self._times_out() and _is_waiting(self._conn):
                self.has_given_up = True
                disconnect(self._conn)
                return
            await asyncio.sleep(self._interval_s)

    async def _times_out(self) -> bool:
        try:
            conninfo = await self._conninfo() if callable(self._conninfo) else self._conninfo
            await (await psycopg.AsyncConnection.connect(conninfo)).close()
        except psycopg.Error as problem:  # a refusal, such as "too many clients", is a response
            return isinstance(problem, psycopg.errors.ConnectionTimeout)
        return False


def _is_waiting(conn: Connection) -> bool:
    is_busy = not conn.closed and conn.lock.locked() and bool(conn.pgconn.is_busy())
    return is_busy and not has_input(conn)


def session_of(conn: Connection) -> dict[str, float | None]:
    """Return the parameters that identify the server process of a connection."""
    return {"pid": conn.info.backend_pid, "start_s": backend_start_s.get(conn)}


@contextmanager
def response_limit(conn: Connection) -> Iterator[None]:
    """Disconnect if the block takes too long. Only for statements that are never slow."""

    def expire() -> None:
        if not conn.closed and not has_input(conn):  # otherwise the event loop was blocked
            _give_up(conn, RESPONSE_MAX_S)

    timer = asyncio.get_running_loop().call_later(RESPONSE_MAX_S, expire)
    try:
        yield
    finally:
        timer.cancel()


def _give_up(conn: Connection, silent_s: float) -> None:
    log.warning(
        "closing a database connection that hasn't responded for %.0f s; if this happens again, "
        "check the proxies and firewalls in front of the database",
        silent_s,
    )
    disconnect(conn)


def disconnect(conn: Connection) -> None:
    """Break a connection. Unlike `close`, this wakes the task that waits for it."""
    with suppress(OSError, psycopg.OperationalError), _socket_of(conn) as sock:  # already broken
        sock.shutdown(socket.SHUT_RDWR)


def has_input(conn: Connection) -> bool:
    """Return whether a connection has unread data, without a round trip.

    Raises psycopg.OperationalError if it is closed.
    """
    if not hasattr(select, "poll"):  # Windows
        return bool(select.select([conn.fileno()], (), (), 0)[0])
    poller = select.poll()
    poller.register(conn.fileno(), select.POLLIN)
    return bool(poller.poll(0))


def _silent_s(conn: Connection) -> float:
    """Return how long a connection has waited without any traffic, or 0 if that is unknown."""
    if sys.platform == "linux" and _is_waiting(conn):
        with suppress(OSError), _socket_of(conn) as sock:  # a Unix socket
            info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _LAST_DATA.size)
            return float(min(_LAST_DATA.unpack(info))) / 1000
    return 0.0


def _socket_of(conn: Connection) -> socket.socket:
    return socket.socket(fileno=socket.dup(conn.fileno()))
