"""The last phase of a scan: find the values of the operation's list that got no item.

It walks through the jobs in every state, from the newest, until no value is left. The report is
made here and not at the submission, so that a job that starts in between isn't missed.
"""

from typing import Any, Final

from awa.batch.operation import BatchOperation
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.query.advising import listed_jobs
from awa.core.query.filter import JobFilter
from awa.core.query.finding import suspects
from awa.core.query.finding.walk import next_range
from awa.core.query.prefilter import compile_prefilter
from awa.core.query.sql import compile_filter

PHASE: Final = "unmatched"

Cursor = dict[str, Any]


async def begin(
    conn: Connection, operation: BatchOperation, job_filter: JobFilter
) -> Cursor | None:
    """Return the first cursor of the phase, or None if the filter doesn't need it."""
    if job_filter.args_in is None and (job_filter.ids_in is None or job_filter.ids is not None):
        return None
    params = {"id": operation.id, "values": await listed_jobs.values_of(conn, job_filter)}
    await run.count(conn, "running/unmatched_begin", params)
    return {"phase": PHASE, "id": (operation.scan_bound or 0) + 1}


async def page(
    conn: Connection, operation: BatchOperation, job_filter: JobFilter, cursor: Cursor, rows: int
) -> Cursor | None:
    """Examine about `rows` jobs, and return the next cursor."""
    _, least = await next_range(conn, suspects.EVERYWHERE, cursor["id"], rows)
    listed = listed_jobs.in_any_state(job_filter)
    ids = await suspects.in_range(conn, compile_prefilter(listed), least, cursor["id"])
    predicate = compile_filter(listed, reads_few=True)
    statement = run.statement("running/unmatched_page").format(
        key=listed_jobs.key_of(job_filter), filter=predicate.sql
    )
    params = {"id": operation.id, "from_id": least, "below_id": cursor["id"], "suspects": ids}
    (row,) = await run.rows_of(conn, statement, predicate.params | params)
    return {**cursor, "id": least} if row["are_left"] and least > 1 else None


async def note_ids(
    conn: Connection, operation: BatchOperation, job_filter: JobFilter, ids: list[int]
) -> None:
    """Record the unmatched IDs of a page, so that the filter field `ids` needs no extra phase."""
    if job_filter.args_in is None:
        await run.count(conn, "running/unmatched_ids", {"id": operation.id, "ids": ids})
