"""The time limits of the statements that read a selection."""

from collections.abc import Awaitable, Callable
from typing import Final

from awa.core.db import run
from awa.core.db.errors import Failure, classify
from awa.core.db.run import Connection, Row
from awa.core.errors import AwaError

PREVIEW_MAX_MS: Final = 60_000
QUICK_MAX_MS: Final = 500


async def rows_if_quick(
    conn: Connection, read: Callable[[], Awaitable[list[Row]]], max_ms: int | None = None
) -> list[Row] | None:
    """Return the rows, or None if reading them takes longer than `max_ms` or half a second."""
    try:
        async with conn.transaction(force_rollback=True):  # which restores the caller's time limit
            await run.row(conn, "batch/bounds", {"statement_ms": max_ms or QUICK_MAX_MS})
            return await read()
    except AwaError as error:
        if classify(error) is Failure.TRY_AGAIN:
            return None
        raise
