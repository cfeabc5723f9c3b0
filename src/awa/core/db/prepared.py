"""Prepare the frequent statements on connections that have a session to themselves.

They are prepared only outside of transactions. The server refuses an outdated statement before it
runs any of it, so it can then be sent again, which an aborted transaction wouldn't allow.
"""

import re
from typing import Any, Final
from weakref import WeakKeyDictionary, WeakSet

import psycopg
from psycopg import errors as pg
from psycopg.rows import tuple_row

from awa.core.db import catalog

# Calls of functions with built-in parameter types, and statements about one lease. Their plans
# depend on neither the parameters nor the number of jobs.
FREQUENT: Final = (
    "engine/enqueue_alone",
    "engine/enqueue_many",
    "engine/claim",
    "awa.confirm_claim",
    "awa.complete",
    "awa.finish",
    "engine/get_job",
    "awa.heartbeat",
    "working/heartbeat_unless_locked",
    "engine/mark_idle",
    "engine/has_ended",
    "awa.mark_busy",
    "awa.announce_line",
    "awa.notify_line",
    "awa.send_notifications",
    "worker/queues_to_wake",
    "maintenance/lease_left",
    "maintenance/renew_lease",
    "awa.journal_rows",
    "workflows/record",
    "workflows/advance",
    "celery/publish_alone",
    "testing/pending_work",
)
# The name in a statement's text. Comparing whole texts would make each producer load all functions.
_NAME: Final = re.compile(r"/\* awa:(\S+)|[A-Z *]+(awa\.\w+)\(")
# Preparing takes a round trip, which a connection that is used only a few times never gains back.
PREPARE_AFTER_RUNS: Final = 5

connections: Final[WeakSet[psycopg.AsyncConnection[Any]]] = WeakSet()
_has_pooler: Final[WeakKeyDictionary[psycopg.AsyncConnection[Any], bool]] = WeakKeyDictionary()


def allow(conn: psycopg.AsyncConnection[Any]) -> None:
    """Let a connection without a pooler prepare the frequent statements."""
    version = conn.info.server_version
    # Before 15.5 and 16.1, a prepared CALL doesn't notice that its procedure was replaced.
    if version >= 150005 and version != 160000:
        connections.add(conn)


def forbid(conn: psycopg.AsyncConnection[Any]) -> None:
    """Keep a connection from preparing statements, whatever options it was opened with."""
    connections.discard(conn)
    conn.prepare_threshold = None


async def is_unsafe(conn: psycopg.AsyncConnection[Any]) -> bool:
    """Return whether the application's idle connection would prepare statements behind a pooler."""
    if conn.prepare_threshold is None:
        return False
    if conn not in _has_pooler:
        async with conn.cursor(row_factory=tuple_row) as cursor:
            await cursor.execute(catalog.text("db/server_pid"), prepare=False)
            _has_pooler[conn] = await cursor.fetchone() != (conn.info.backend_pid,)
        if not conn.autocommit:
            await conn.commit()  # a rollback would drop the application's prepared statements
    return _has_pooler[conn]


def applies(conn: psycopg.AsyncConnection[Any], statement: object) -> bool:
    """Return whether this connection prepares this statement."""
    named = _NAME.match(statement) if isinstance(statement, str) else None
    return named is not None and (named[1] or named[2]) in FREQUENT and conn in connections


async def execute(cursor: psycopg.AsyncCursor[Any], statement: Any, params: Any) -> None:
    """Run a frequent statement outside of a transaction."""
    conn = cursor.connection
    # Only for this statement, because the application runs its own SQL on the same connection.
    threshold = conn.prepare_threshold
    if threshold is None:
        conn.prepare_threshold = PREPARE_AFTER_RUNS
    try:
        await cursor.execute(statement, params)
    except psycopg.Error as error:
        if not _is_outdated(error):
            raise
        async with conn.transaction(force_rollback=True):
            pass  # after a rollback, the driver drops all prepared statements
        await cursor.execute(statement, params)
    finally:
        if threshold is None:
            conn.prepare_threshold = None


def _is_outdated(error: psycopg.Error) -> bool:
    """Return whether a migration changed a statement's columns, or the session was reset."""
    if isinstance(error, pg.FeatureNotSupported):
        return error.diag.source_function == "RevalidateCachedQuery"
    return isinstance(error, pg.InvalidSqlStatementName | pg.DuplicatePreparedStatement)
