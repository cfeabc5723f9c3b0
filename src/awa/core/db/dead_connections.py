"""Find connections that stay open but no longer deliver anything, for example behind a hung proxy.

The proxy still acknowledges TCP keepalives. A time limit would also end statements that are only
slow, and leave them running on the server. So a new connection asks the server about them. The
kernel already knows when a socket was last used, so statements do no extra work.
"""

import asyncio
import select
import socket
import struct
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final
from weakref import WeakKeyDictionary

import psycopg

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import AwaError
from awa.core.logs import Log

CHECK_INTERVAL_S: Final = 5.0
SILENT_AFTER_S: Final = 10.0
RESPONSE_MAX_S: Final = 30.0
# tcpi_last_data_sent and tcpi_last_data_recv of Linux's struct tcp_info, in milliseconds
_LAST_DATA: Final = struct.Struct("44xI4xI")

Session = dict[str, float | None]

log = Log("awa")

# When the server process of each connection started (None behind a pooler). After a failover, its
# process id alone may belong to another session.
backend_start_s: Final[WeakKeyDictionary[Connection, float | None]] = WeakKeyDictionary()


def is_silent(conn: Connection, for_s: float) -> bool:
    """Return whether a connection is known to have waited this long without any traffic."""
    return _is_waiting(conn) and (_quiet_s(conn) or 0.0) > for_s


def may_be_silent(conn: Connection, for_s: float) -> bool:
    """Like `is_silent`, but for any thread. A wait of unknown length counts."""
    try:
        quiet_s = _quiet_s(conn)
        return conn.lock.locked() and not has_input(conn) and (quiet_s is None or quiet_s > for_s)
    except psycopg.OperationalError:  # it is closed
        return False


async def unused_session(conn: Connection, probe: Connection, age_s: float) -> Session | None:
    """Return the session of an open connection, if it has done nothing for `age_s` or is gone."""
    try:
        session = session_of(conn)
    except psycopg.OperationalError:  # it is closed
        return None
    return None if await run.value(probe, "db/is_working", session | {"age_s": age_s}) else session


async def end_session(session: Session, probe: Connection) -> None:
    """End the session of a lost connection, which may hold locks or wait for one."""
    with suppress(AwaError):  # a role may lack the right; other errors recur in the next call
        await run.rows(probe, "db/end_session", session)


class ServerWatch:
    """Disconnects a waiting connection if its server doesn't respond to a new one either."""

    def __init__(self, conn: Connection, conninfo: Any, interval_s: float) -> None:
        """`conninfo` comes from the pool: a string, or an async function that returns one."""
        self.has_given_up = False
        self._conn = conn
        self._conninfo = conninfo
        self._interval_s = interval_s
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


def session_of(conn: Connection) -> Session:
    """Return the parameters that identify the server process of a connection."""
    return {"pid": conn.info.backend_pid, "start_s": backend_start_s.get(conn)}


@contextmanager
def response_limit(conn: Connection) -> Iterator[None]:
    """Disconnect if the block takes too long. Only for statements that are never slow."""

    def expire() -> None:
        if not conn.closed and not has_input(conn):  # otherwise the event loop was blocked
            give_up(conn)

    timer = asyncio.get_running_loop().call_later(RESPONSE_MAX_S, expire)
    try:
        yield
    finally:
        timer.cancel()


def give_up(conn: Connection) -> None:
    """Disconnect a silent connection, with a warning."""
    log.warning(
        "closing a database connection that hasn't responded for %.0f s; if this happens again, "
        "check the proxies and firewalls in front of the database",
        _quiet_s(conn) or RESPONSE_MAX_S,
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


def _quiet_s(conn: Connection) -> float | None:
    """Return for how long a connection has had no traffic, or None if that is unknown."""
    if sys.platform == "linux":
        with suppress(OSError), _socket_of(conn) as sock:  # a Unix socket
            info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _LAST_DATA.size)
            return float(min(_LAST_DATA.unpack(info))) / 1000
    return None


def _socket_of(conn: Connection) -> socket.socket:
    return socket.socket(fileno=socket.dup(conn.fileno()))
