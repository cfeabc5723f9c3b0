"""Store the jobs that a preview has announced as skipped, so that no chunk changes them.

The reason for a skip can end while an operation runs. For example, a retry of two jobs with the
same unique key skips the second. But if the first has completed by then, the key is free again.
"""

from typing import Final
from uuid import UUID

from psycopg import sql

from awa.batch.kinds.base import UNDO
from awa.batch.request import consequence_counts as cases
from awa.batch.request.candidates import Candidates, count_of, values_after
from awa.batch.request.consequences.change import Applied, Change
from awa.batch.request.plan import Count, ParsedOperation
from awa.core.db.run import Connection, Row
from awa.core.errors import TooSlow
from awa.core.logs import Log

log = Log("awa.operations")


_MAY_PASS: Final = frozenset({"unique_conflict", "not_waiting"})


async def store(
    conn: Connection,
    operation_id: UUID,
    request: ParsedOperation,
    jobs: Candidates,
    *,
    planned: Count,
    counts: list[Row],
    max_ms: int,
) -> int:
    """Store the skips of a new operation, and return how many a preview would announce now."""
    count, by = count_of(counts)
    has_unrestorable = not _MAY_PASS.isdisjoint(by.get("why", ()))
    if not (planned.skipped or has_unrestorable):
        return 0
    change = Change(request.spec, None if request.spec.name == UNDO else request.subject.filter)
    try:
        async with jobs.reading(conn, max_ms, "each chunk decides which of them it skips"):
            if has_unrestorable:
                await jobs.read(conn, "submit/announce_unrestorable", operation=operation_id)
            if not planned.skipped:
                return 0
            await _store_cases(conn, operation_id, change, jobs)
            hints = await cases.hints_of(conn, change, jobs)
            return cases.skipped(await cases.count(conn, change, jobs, hints, count.jobs), count)
    except TooSlow as error:
        log.warning("operation %s can't fix its skips in advance: %s", operation_id, error.message)
        return planned.skipped


async def _store_cases(
    conn: Connection, operation_id: UUID, change: Change, jobs: Candidates
) -> None:
    skips = [applied for applied in change.cases if applied.is_counted_skip]
    for applied in sorted(skips, key=_rank):
        holes = {
            "hint": sql.SQL(applied.hint or "true"),
            "after": values_after(change),
            "condition": sql.SQL(applied.condition),
        }
        params = {"operation": operation_id, "skip": applied.case.skips}
        await jobs.read(conn, "submit/announce_skips", holes, **params)


def _rank(applied: Applied) -> tuple[bool, bool, bool]:
    """Order the cases as a chunk tests them. A job that is skipped otherwise takes no key."""
    is_conflict = applied.case.skips == "unique_conflict"
    return is_conflict, not applied.is_enforced, applied.is_looked_up
