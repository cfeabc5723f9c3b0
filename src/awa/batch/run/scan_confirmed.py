"""Decide whether a scan looks up the confirmed jobs by id, instead of walking through the backlog.

Such a scan doesn't see the jobs that the operation leaves out, so `records/remaining.py` counts
them when the operation ends.

The lookup isn't a phase of its own. Its cursor is the ordinary first cursor with one more key.
"""

from functools import partial
from typing import Final

from awa.batch.operation import BatchOperation
from awa.batch.request.candidates import matching
from awa.batch.request.plan import ParsedOperation
from awa.batch.request.time_limits import rows_if_quick
from awa.core.db.run import Connection
from awa.core.query.filter import is_by_id

POSITION: Final = "confirmed_id"
"""The cursor's key for the last id that was looked up."""
CONFIRMED_MAX_JOBS: Final = 50_000
# A lookup costs several times as much as a row of a walk.
BACKLOG_MIN_FACTOR: Final = 10
# A walk doesn't read the jobs that these fields rule out.
_NARROWING_FIELDS: Final = {"queue", "queues", "priority", "state"}


async def is_faster(conn: Connection, operation: BatchOperation, parsed: ParsedOperation) -> bool:
    """Return whether the confirmed jobs are a small part of the jobs that a walk would read."""
    confirmed = operation.confirmed or 0
    if not 0 < confirmed <= CONFIRMED_MAX_JOBS or _needs_its_phases(operation, parsed):
        return False
    if operation.max_jobs is not None and operation.max_jobs < confirmed:
        return False  # the order of the walk chooses the jobs, and the walk ends at the limit
    backlog = matching(parsed.spec, parsed.filter.only(_NARROWING_FIELDS))
    ask = partial(backlog.read, conn, "run/has_jobs", jobs=BACKLOG_MIN_FACTOR * confirmed)
    rows = await rows_if_quick(conn, ask)
    return rows is None or bool(rows[0]["has_jobs"])


def _needs_its_phases(operation: BatchOperation, parsed: ParsedOperation) -> bool:
    """Return whether the scan does something else than a walk through the backlog."""
    source = parsed.spec.jobs
    return (
        operation.undo_of is not None
        or is_by_id(parsed.filter)
        or source.has_history
        or source.comparison is not None
    )
