"""Keep a commit from counting as durable if its wait for a synchronous standby was cancelled.

PostgreSQL can't roll back a commit that waits for a standby. If it receives a cancel request then,
it makes the transaction visible and reports success, with only a warning. A failover can still lose
that transaction.
"""

import asyncio
from collections.abc import Sequence
from typing import Final
from weakref import WeakSet, ref

import psycopg

from awa.core.db import run
from awa.core.db.dead_connections import disconnect
from awa.core.db.errors import unknown_outcome
from awa.core.db.run import Connection, Row, Statement
from awa.core.errors import DatabaseError

# The warning has no code of its own, and its text is translated.
_WAITING_FUNCTION: Final = "SyncRepWaitForLSN"

_unreplicated: Final[WeakSet[Connection]] = WeakSet()


def watch_commits(conn: Connection) -> None:
    """Note the server's warnings for `take_unreplicated_error`."""
    weak_conn = ref(conn)  # the connection keeps its handlers

    def note(warning: psycopg.errors.Diagnostic) -> None:
        if warning.source_function == _WAITING_FUNCTION and (warned := weak_conn()) is not None:
            _unreplicated.add(warned)

    conn.add_notice_handler(note)


def take_unreplicated_error(conn: Connection) -> DatabaseError | None:
    """Return an error if the wait of a commit was cancelled since the last call."""
    if conn not in _unreplicated:
        return None
    _unreplicated.remove(conn)
    error = unknown_outcome("the wait for a synchronous standby was cancelled during a commit")
    # With this cause, callers handle it like a lost response.
    error.__cause__ = psycopg.OperationalError(error.message)
    return error


async def commit_with(conn: Connection, statements: Sequence[Statement] = ()) -> list[list[Row]]:
    """Send the last statements of a transaction together with its commit, and return their rows.

    If the caller is cancelled, the driver would send a cancel request. This breaks the connection
    instead, so that other sessions don't see the changes before the standby has them.
    """
    sending = asyncio.create_task(run.together(conn, [*statements, run.COMMIT]))
    try:
        return (await asyncio.shield(sending))[:-1]
    except asyncio.CancelledError:
        disconnect(conn)
        await asyncio.gather(sending, return_exceptions=True)  # fails with the broken connection
        raise
