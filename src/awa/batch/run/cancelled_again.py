"""The last phase of a scan, for the selected jobs that are cancelled already.

A cancellation records them, and its undo takes that back: see `sql/cancelled_again.sql`. The phase
comes last, so that it also finds the jobs that another operation has cancelled during the scan.
"""

from typing import Any, Final

from awa.batch.kinds.base import Kind
from awa.batch.kinds.cancel import Cancel
from awa.batch.kinds.undo import Undo
from awa.batch.operation import BatchOperation
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.query.filter import JobFilter, is_by_id
from awa.core.query.sql import compile_filter

PHASE: Final = "cancelled_again"
PAGE_JOBS: Final = 10_000


async def begin(conn: Connection, operation: BatchOperation, spec: Kind) -> dict[str, Any] | None:
    """Return the first position of the phase, or None if the operation doesn't need it."""
    if isinstance(spec, Undo):
        # A limit says how many jobs to restore, but not which of these decisions to reverse.
        is_needed = spec.op_kind == Cancel.name and operation.max_jobs is None
        return {"phase": PHASE, "id": 0} if is_needed else None
    if not isinstance(spec, Cancel) or operation.continues:
        return None
    since = await run.value(conn, "run/reselect_since", {"id": operation.id})
    return since and {"phase": PHASE, "since": since, "id": 0}


async def page(
    conn: Connection, operation: BatchOperation, job_filter: JobFilter, cursor: dict[str, Any]
) -> dict[str, Any] | None:
    """Do one page of the phase. Returns the next cursor, or None at the end."""
    predicate = compile_filter(job_filter, whole_rows=True)
    params = {"id": operation.id, "rows": PAGE_JOBS, **predicate.params}
    if operation.undo_of is None and job_filter.queue is not None and not is_by_id(job_filter):
        name, column, key = "run/reselect_queue_page", "last_id", "id"
        params |= {"since": cursor["since"], "queue": job_filter.queue, "after": cursor[key]}
    elif operation.undo_of is None:
        name, column, key = "run/reselect_page", "until", "since"
        params |= {"since": cursor[key], "rows": None if is_by_id(job_filter) else PAGE_JOBS}
    else:
        name, column, key = "run/switch_reselected", "last_id", "id"
        has_search = bool(job_filter.given())
        params |= {"undo_of": operation.undo_of, "after": cursor[key], "has_search": has_search}
    (row,) = await run.rows_of(conn, run.statement(name).format(filter=predicate.sql), params)
    return row[column] and cursor | {key: row[column]}
