"""Delete old operations in chunks.

An operation keeps its row until its last item is deleted, so an interrupted deletion continues
later. Active operations, and those that are being undone, stay.
"""

from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import invalid_field

CHUNK_ITEMS: Final = 5_000


async def delete_expired(conn: Connection, now: datetime | None = None) -> int:
    """Delete one chunk of expired data. Returns the number of deleted rows.

    Deleted operations count as rows too. If the result is `CHUNK_ITEMS`, the leader repeats this
    maintenance task at once.
    """
    await run.row(conn, "awa.drop_unused_lists", {"names": []})
    await run.row(conn, "awa.forget_last_attempts")
    deleted = 0
    while deleted < CHUNK_ITEMS:
        chunk = await _chunk(conn, None, now)
        deleted += chunk.items + chunk.operations
        if not chunk.more:
            break
    return min(deleted, CHUNK_ITEMS)


@dataclass(frozen=True, slots=True)
class Purged:
    """The result of one chunk of a purge. Without `more`, nothing is left."""

    operations: int
    items: int
    more: bool


async def purge(conn: Connection, before: datetime, *, now: datetime | None = None) -> int:
    """Delete all operations that ended before a time, regardless of their retention. Returns how
    many.
    """
    operations = 0
    while True:
        chunk = await purge_chunk(conn, before, now=now)
        operations += chunk.operations
        if not chunk.more:
            return operations


async def purge_chunk(conn: Connection, before: datetime, *, now: datetime | None = None) -> Purged:
    """Delete about `CHUNK_ITEMS` items of one operation, and the operation with the last one."""
    if before.utcoffset() is None:
        raise invalid_field("before", f"expected a time with a UTC offset, got {before!r}")
    if before > (now or datetime.now(UTC)):
        raise invalid_field("before", f"must not lie in the future, got {before.isoformat()}")
    return await _chunk(conn, before, now)


async def _chunk(conn: Connection, before: datetime | None, now: datetime | None) -> Purged:
    """Return what one transaction deleted."""
    async with conn.transaction():
        chosen = await run.value(conn, "run/expired", {"before": before, "now": now})
        if chosen is None:
            return Purged(0, 0, more=False)
        (chunk,) = await run.rows(conn, "run/expire", {"id": chosen, "items": CHUNK_ITEMS})
    return Purged(chunk["operations"], chunk["items"], more=True)
