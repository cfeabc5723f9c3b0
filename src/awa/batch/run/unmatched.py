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
ITEMS_FIRST: Final = {"item_id": 0}
"""Add this to the first cursor if the items are few. If they have all values, nothing is walked."""
ITEMS_PAGE_ROWS: Final = 500

Cursor = dict[str, Any]


async def begin(
    conn: Connection, operation: BatchOperation, job_filter: JobFilter
) -> Cursor | None:
    """Return the first cursor of the phase, or None if the filter doesn't need it."""
    if job_filter.args_in is None and (job_filter.ids_in is None or job_filter.ids is not None):
        return None
    values = await listed_jobs.values_of(conn, job_filter)
    first_item = {"id": operation.id, "after": 0, "rows": 1}
    if len(values) == 1 and await run.value(conn, "run/last_of_items", first_item):
        return None  # every item has that value
    await run.count(conn, "run/unmatched_begin", {"id": operation.id, "values": values})
    return {"phase": PHASE, "id": (operation.scan_bound or 0) + 1}


async def page(
    conn: Connection, operation: BatchOperation, job_filter: JobFilter, cursor: Cursor, rows: int
) -> Cursor | None:
    """Examine about `rows` jobs, and return the next cursor."""
    if cursor.get("item_id") is not None:
        return await _items_page(conn, operation, job_filter, cursor, min(rows, ITEMS_PAGE_ROWS))
    _, least = await next_range(conn, suspects.EVERYWHERE, cursor["id"], rows)
    listed = listed_jobs.in_any_state(job_filter)
    ids = await suspects.in_range(conn, compile_prefilter(listed), least, cursor["id"])
    were_left = await _examine(conn, operation, job_filter, range(least, cursor["id"]), ids)
    return {**cursor, "id": least} if were_left and least > 1 else None


async def _items_page(
    conn: Connection, operation: BatchOperation, job_filter: JobFilter, cursor: Cursor, rows: int
) -> Cursor | None:
    """Remove the values of the next items, and return the next cursor."""
    after = cursor["item_id"]
    params = {"id": operation.id, "after": after, "rows": rows}
    last_id = await run.value(conn, "run/last_of_items", params)
    items = range(after + 1, (last_id or after) + 1)
    were_left = await _examine(conn, operation, job_filter, items, [])
    return {**cursor, "item_id": last_id} if were_left else None


async def _examine(
    conn: Connection, operation: BatchOperation, job_filter: JobFilter, items: range, ids: list[int]
) -> bool:
    """Examine the items in a range of ids, and these jobs. Returns whether any value was left."""
    predicate = compile_filter(listed_jobs.in_any_state(job_filter), reads_few=True)
    statement = run.statement("run/unmatched_page").format(
        key=listed_jobs.key_of(job_filter), filter=predicate.sql
    )
    params = {"id": operation.id, "from_id": items.start, "below_id": items.stop, "suspects": ids}
    (row,) = await run.rows_of(conn, statement, predicate.params | params)
    return bool(row["are_left"])


async def note_ids(
    conn: Connection, operation: BatchOperation, job_filter: JobFilter, ids: list[int]
) -> None:
    """Record the unmatched IDs of a page, so that the filter field `ids` needs no extra phase."""
    if job_filter.args_in is None:
        statement = run.statement("run/unmatched_ids").format(
            ids=run.statement("run/ids_without_item")
        )
        await run.together(conn, [(statement, {"id": operation.id, "ids": ids})])
