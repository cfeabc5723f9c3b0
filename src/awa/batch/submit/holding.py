"""Complete the provisional hold of an operation. `sql/holds.sql` explains these holds."""

from dataclasses import replace
from typing import Final
from uuid import UUID

from psycopg import sql

from awa.batch.kinds.cancel import Cancel
from awa.batch.request.candidates import matching
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.query.filter import JobFilter

_IF_SLOW: Final = "narrow the filter by queue, state or priority, or turn hold_jobs off"


async def at_submission(
    conn: Connection, operation_id: UUID, search: JobFilter, max_ms: int
) -> None:
    """Record the jobs of a new hold by ids, and settle it if it has begun. Raises `TooSlow`."""
    hold = await run.row(conn, "submit/provisional_hold", {"id": operation_id})
    if hold is None:
        return
    await _record_ids(conn, operation_id, hold, search, max_ms)
    if hold["has_begun"]:
        await run.value(conn, "awa.settle_hold", {"operation": operation_id})


async def before_scan(conn: Connection, operation_id: UUID, search: JobFilter, max_ms: int) -> bool:
    """Settle the hold if it is provisional, and return whether it was. Raises `TooSlow`."""
    hold = await run.row(conn, "submit/provisional_hold", {"id": operation_id})
    if hold is None:
        return False
    await run.row(conn, "run/by_any_plan")
    await _record_ids(conn, operation_id, hold, search, max_ms)
    await run.value(conn, "awa.settle_hold", {"operation": operation_id})
    return True


async def _record_ids(
    conn: Connection, operation_id: UUID, hold: Row, search: JobFilter, max_ms: int
) -> None:
    if hold["is_by_ids"]:
        ids = await _search(conn, search, max_ms) if hold["needs_search"] else None
        await run.value(conn, "awa.record_held_ids", {"operation": operation_id, "ids": ids})


async def _search(conn: Connection, search: JobFilter, max_ms: int) -> str | None:
    """Return the ids of the matching jobs that wait, or that workers may hand back."""
    waiting = matching(Cancel(), search)
    both = run.statement("submit/waiting_or_claimed").format(
        waiting=waiting.jobs, claimed=run.statement("request/claimed_jobs")
    )
    jobs = replace(waiting, jobs=sql.SQL("({})").format(both), if_slow=_IF_SLOW)
    async with jobs.reading(conn, max_ms):
        (row,) = await jobs.read(conn, "request/ids_of_jobs", among=None, last_id=None)
    ids: str | None = row["ids"]
    return ids
