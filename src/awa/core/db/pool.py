"""Connection pools that also work behind a pooler in transaction mode.

Connections are in autocommit mode and depend on no session state. Each one finds out whether it
has a session to itself: a pooler gives the driver another process id than the server's, or none.
"""

import asyncio
import inspect
import math
import os
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final

import psycopg
from psycopg import IsolationLevel
from psycopg.conninfo import conninfo_to_dict, make_conninfo
from psycopg_pool import AsyncConnectionPool, PoolTimeout

from awa.core.db import disk, forwarding, jit, own_pool, prepared, run
from awa.core.db.arrays import register_dumpers
from awa.core.db.commits import take_unreplicated_error, watch_commits
from awa.core.db.dead_connections import backend_start_s, has_input, response_limit
from awa.core.db.errors import NoUrl, is_read_only, is_refusal, mapped_errors, translate
from awa.core.db.large_results import EagerConnection
from awa.core.db.loaders import register_loaders
from awa.core.db.own_pool import OwnPool, source_of
from awa.core.db.source import Source
from awa.core.db.urls import checked
from awa.core.support.waiting import in_daemon_thread
from awa.core.telemetry.background import suppressed, trace_only_jobs, traced_if_wanted, untraced

CONNECT_TIMEOUT_S = 10.0
POOL_TIMEOUT_S = 30.0
# The pool doubles its wait after each failed attempt. Starting again keeps it short after an
# outage.
RECONNECT_TIMEOUT_S = 3.0
# An application's pool keeps unused connections for longer than Awa's own pools do.
CLIENT_UNUSED_MAX_S = 10.0

# Detects a network that drops packets after about half a minute, instead of two hours.
SILENT_NETWORK = {
    "keepalives_idle": "10",
    "keepalives_interval": "5",
    "keepalives_count": "4",
    "tcp_user_timeout": "30000",
}

# A file that can't exist. libpq then connects without a client certificate.
NO_CERTIFICATE: Final = f"{os.devnull}/none"

# The isolation levels that the engine accepts.
READ_COMMITTED: Final = frozenset({"read committed", "read uncommitted"})

Pool = AsyncConnectionPool[psycopg.AsyncConnection[Any]]
Url = str | Callable[[], str | Awaitable[str]]


def connection_string(
    url: str, *, application_name: str = "awa", connect_timeout_s: float | None = None
) -> str:
    """Add time limits and an application name to a URL. Raises ValidationError."""
    timeout_s = math.ceil(connect_timeout_s or CONNECT_TIMEOUT_S)
    defaults = {"connect_timeout": str(timeout_s), "application_name": application_name}
    url_params = conninfo_to_dict(checked(url))
    if "service" not in url_params and _seeks_certificate_in_locked_home():
        defaults["sslcert"] = NO_CERTIFICATE
    return make_conninfo("", **SILENT_NETWORK | defaults | url_params)


def _seeks_certificate_in_locked_home() -> bool:
    """Return whether libpq would give up on TLS, because it can't look into `~/.postgresql`."""
    if os.environ.get("PGSSLCERT") or os.environ.get("PGSERVICE"):
        return False
    try:
        Path("~/.postgresql").expanduser().stat()
    except (OSError, RuntimeError) as error:  # RuntimeError: the user has no home folder
        return isinstance(error, PermissionError)
    return False


def _conninfo(url: Url, **options: Any) -> str | Callable[[], Awaitable[str]]:
    """Return the connection string, or a function that returns one for each new connection."""
    if isinstance(url, str):
        return connection_string(url, **options)

    async def current() -> str:
        try:
            # A synchronous function may wait for a token service.
            returned = url() if inspect.iscoroutinefunction(url) else await in_daemon_thread(url)
            text = await returned if inspect.isawaitable(returned) else returned
            if not isinstance(text, str):
                raise TypeError(f"expected a URL, got {type(text).__name__}")
            return connection_string(text, **options)
        except Exception as error:  # retried like any other failure to connect
            message = f"the function for its URL failed: {type(error).__name__}: {error}"
            raise NoUrl(message) from error

    return current


async def connect(
    url: Url, *, application_name: str = "awa", private: bool = False
) -> psycopg.AsyncConnection[Any]:
    """Open a connection in autocommit mode. Raises DatabaseError."""
    pool = make_pool(url, application_name=application_name, private=private)
    return await pool.connect()


def make_pool(
    url: Url,
    *,
    min_size: int = 1,
    max_size: int = 10,
    timeout_s: float = POOL_TIMEOUT_S,
    prepare: bool | None = False,
    application_name: str = "awa",
    private: bool = False,
    fail_fast: bool = False,
    connect_timeout_s: float | None = None,
) -> OwnPool:
    """Return a closed pool. Open it with `start` or `open`.

    `prepare` lets the driver prepare all statements; None means the frequent ones, unless there is
    a pooler.
    `private` means that only Awa's own statements use the pool, so it can have a safe search_path.
    With `fail_fast`, callers don't wait for a server that refuses connections.
    """
    may_prepare = prepare is not False
    source = Source(
        _conninfo(url, application_name=application_name, connect_timeout_s=connect_timeout_s),
        {"autocommit": True, "prepare_threshold": 5 if prepare else None},
        configure=partial(_set_up, private=private, may_prepare=may_prepare),
        may_prepare=may_prepare,
    )
    is_released = OwnPool.is_in_worker_process
    pool = OwnPool(
        source,
        min_size=0 if is_released else min_size,
        max_size=max_size,
        timeout=timeout_s,
        max_idle=own_pool.UNUSED_MAX_S if private or is_released else CLIENT_UNUSED_MAX_S,
        reconnect_timeout=0.0 if fail_fast else RECONNECT_TIMEOUT_S,
    )
    pool.fails_fast = fail_fast
    return pool


async def _set_up(
    conn: psycopg.AsyncConnection[Any],
    *,
    private: bool,
    may_prepare: bool,
    is_background: bool = False,
) -> None:
    """Prepare a new connection, so that defaults of the role or the database do no harm.

    Behind a pooler, most settings of the session would reach other programs. The isolation level is
    then set for each transaction, and JIT for each statement.
    """
    conn = untraced(conn)
    threshold, conn.prepare_threshold = conn.prepare_threshold, None
    if is_background:
        trace_only_jobs(conn)
    register_dumpers(conn.adapters)  # with `-X lazy_imports=all`, they aren't registered yet
    register_loaders(conn)
    watch_commits(conn)
    forwarding.add_outbox(conn)
    await conn.set_isolation_level(IsolationLevel.READ_COMMITTED)
    with response_limit(conn), suppressed():
        if private:
            await run.row(conn, "db/pin_search_path", {"pid": conn.info.backend_pid})
        (session,) = await run.rows(conn, "db/begin_session", {"pid": conn.info.backend_pid})
    backend_start_s[conn] = session["start_s"]
    if session["isolation"] not in READ_COMMITTED:
        run.needs_transaction.add(conn)
    if session["own"] is not None or may_prepare:  # behind a pooler, only with `prepare=True`
        conn.prepare_threshold = threshold
    if session["own"] is None:
        jit.connections.add(conn)
    elif may_prepare:
        prepared.allow(conn)


class connection:  # noqa: N801 (every job uses it, and a class is faster than a generator)
    """Borrow a connection of the pool, and translate its errors to AwaError.

    A transaction that the block leaves open is committed, or rolled back after an error.
    """

    def __init__(self, pool: Pool, timeout_s: float | None = None) -> None:
        self._pool, self._timeout_s = pool, timeout_s

    async def __aenter__(self) -> psycopg.AsyncConnection[Any]:
        with mapped_errors():
            self._conn, self._threshold = await _borrow(self._pool, self._timeout_s)
        self._outbox = forwarding.outboxes.get(self._conn) or forwarding.Outbox()
        self._outbox.is_open = True
        return traced_if_wanted(self._conn)

    async def __aexit__(self, kind: Any, error: BaseException | None, trace: Any) -> None:
        if error is not None:
            disk.note(self._pool, error)
        with mapped_errors():
            try:
                if run.in_transaction(self._conn):
                    await self._conn.__aexit__(kind, error, trace)
                if self._outbox.unsent and not isinstance(error, asyncio.CancelledError):
                    await self._outbox.send(traced_if_wanted(self._conn))
            finally:
                self._outbox.is_open = False
                if error is not None and is_read_only(error):
                    await self._reconnect()
                unreplicated = take_unreplicated_error(self._conn)
                await _give_back(self._pool, self._conn, self._threshold)
        if isinstance(error, psycopg.Error):
            raise translate(error) from error
        if unreplicated is not None and error is None:
            raise unreplicated

    async def _reconnect(self) -> None:
        """After a switchover, only a new connection reaches the server that accepts writes."""
        if isinstance(self._pool, OwnPool):
            await self._pool.renew()
        else:
            self._conn.pgconn.finish()


class first_in_line(connection):  # noqa: N801
    """Borrow a connection ahead of the other callers that wait for one."""

    async def __aenter__(self) -> psycopg.AsyncConnection[Any]:
        token = own_pool.IS_URGENT.set(True)
        try:
            return await super().__aenter__()
        finally:
            own_pool.IS_URGENT.reset(token)


async def _borrow(pool: Pool, timeout_s: float | None) -> tuple[run.Connection, int | None]:
    """Return a connection that the server hasn't closed. The pool replaces closed ones.

    If the pool can't connect, the error names the cause. Behind a pooler, a connection of the
    application's pool prepares nothing until `_give_back` restores the returned threshold.
    """
    while True:
        try:
            conn = await pool.getconn(timeout_s)
        except PoolTimeout as timeout:
            problem = pool.problem if isinstance(pool, OwnPool) else None
            if problem is None:
                raise
            raise translate(problem) from timeout
        threshold, may_be_closed = None, True
        try:
            may_be_closed = has_input(conn)
            if not isinstance(pool, OwnPool):
                register_dumpers(conn.adapters)  # it may have connected before Awa was loaded
                jit.connections.add(conn)
                if await prepared.is_unsafe(untraced(conn)):
                    threshold, conn.prepare_threshold = conn.prepare_threshold, None
            if may_be_closed:
                await pool.check_connection(untraced(conn))
            return conn, threshold
        except BaseException as error:
            await _give_back(pool, conn, threshold)
            if not (may_be_closed and isinstance(error, psycopg.OperationalError)):
                raise


def _give_back(pool: Pool, conn: run.Connection, threshold: int | None) -> Awaitable[None]:
    if threshold is not None:
        conn.prepare_threshold = threshold
    return pool.putconn(conn)


def is_exhausted(pool: Pool, error: BaseException) -> bool:
    """Return whether a caller has waited in vain for a connection of a server that is running."""
    problem = pool.problem if isinstance(pool, OwnPool) else None
    return isinstance(error.__cause__, PoolTimeout) and (problem is None or is_refusal(problem))


# A worker has a small pool of its own, because handlers may use all connections of the client's
# pool while results must be sent in time.
TIMEOUT_S: Final = 5.0


def pool_like(
    pool: Pool, max_size: int, *, private: bool = True, pool_class: type[OwnPool] = OwnPool
) -> OwnPool:
    """Return a closed pool for the same database, with the `configure` of the application."""
    source = source_of(pool)
    configure = partial(
        _set_up, private=private, may_prepare=source.may_prepare, is_background=private
    )
    source = replace(source, configure=configure)
    if private and source.connection_class is psycopg.AsyncConnection:
        source.connection_class = EagerConnection
    is_released = OwnPool.is_in_worker_process and not private
    return pool_class(
        source,
        min_size=0 if is_released else 1,
        max_size=max_size,
        timeout=TIMEOUT_S if private else pool.timeout,
        max_idle=own_pool.UNUSED_MAX_S if private or is_released else CLIENT_UNUSED_MAX_S,
        reconnect_timeout=RECONNECT_TIMEOUT_S,
    )


async def connect_like(pool: Pool, timeout_s: float | None = None) -> psycopg.AsyncConnection[Any]:
    """Open a connection to the same database, in `timeout_s` per host. Raises DatabaseError."""
    return await pool_like(pool, 1).connect(timeout_s)
