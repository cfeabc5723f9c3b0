"""The time limits of the statements that read a selection."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from awa.core.db import run
from awa.core.db.errors import Failure, classify
from awa.core.db.run import Connection, Row
from awa.core.errors import AwaError

PREVIEW_MAX_MS: Final = 60_000
QUICK_MAX_MS: Final = 500

type Read = Callable[[], Awaitable[list[Row]]]


async def rows_if_quick(
    conn: Connection, read: Read, max_ms: int | None = None
) -> list[Row] | None:
    """Return the rows, or None if reading them takes longer than `max_ms` or half a second."""
    (rows,) = await each_if_quick(conn, [read], max_ms)
    return rows


async def each_if_quick(
    conn: Connection, reads: Sequence[Read], max_ms: int | None = None
) -> list[list[Row] | None]:
    """As `rows_if_quick` for several reads, of which each has the whole time."""
    results: list[list[Row] | None] = []
    while unread := reads[len(results) :]:
        try:
            async with conn.transaction(force_rollback=True):  # which restores the caller's limit
                await run.row(conn, "batch/bounds", {"statement_ms": max_ms or QUICK_MAX_MS})
                for read in unread:
                    results.append(await read())  # noqa: PERF401 (an error keeps earlier results)
        except AwaError as error:
            if classify(error) is not Failure.TRY_AGAIN:
                raise
            results.append(None)
    return results[: len(reads)]
