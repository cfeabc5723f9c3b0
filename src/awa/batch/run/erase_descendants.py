"""Erase the descendants of erased workflows.

A workflow can start children until the moment of its erasure, so the scan can't list them. Instead,
`awa.erase_jobs` notes the lowest ID of an erased workflow. Whenever no item is pending, the erasure
reads the next page of jobs after that ID, and adds the children of erased jobs as items. Erasing a
child that is a workflow moves the position back to it.

Children are recognized by their metadata. A journal wouldn't do: it loses its children when the
workflow continues as new, and the journal of a rerun names the children of the original.
"""

import time
from dataclasses import replace
from uuid import UUID

from psycopg import sql

from awa.batch.run import erase_traces
from awa.core.checks import JOB_ID_MAX
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.query.fields import FIELDS
from awa.core.query.finding import suspects
from awa.core.query.sql import Predicate
from awa.core.states import JobState
from awa.core.support.batch_size import AdaptiveBatchSize


def or_descendant(predicate: Predicate) -> Predicate:
    """Return the condition of a chunk, which also holds for the children of the erasure's jobs."""
    either = sql.SQL("({} OR {})").format(predicate.sql, run.statement("run/is_descendant"))
    conditions = predicate.conditions | {"parent_id": FIELDS["parent_id"]}  # it reads the metadata
    return replace(predicate, sql=either, conditions=conditions)


async def are_listed(conn: Connection, operation_id: UUID, pace: AdaptiveBatchSize) -> bool:
    """Search one page of jobs for descendants. Returns whether all of them have had their turn."""
    params = {"id": operation_id}
    if (after := await run.value(conn, "run/descendants_after", params)) is None:
        return True
    began_s = time.perf_counter()
    rows = pace.next_rows()
    walk = {"after": after, "bound": JOB_ID_MAX, "rows": rows, "queues": None, "lane_rows_max": 0}
    (page,) = await run.rows(conn, "run/stored_page", walk)
    listed = await _list(conn, operation_id, after, page["last_id"]) if page["walked"] else 0
    is_last = page["walked"] < rows
    progress = {"listed": listed, "after": None if is_last else page["last_id"]}
    await run.count(conn, "run/descendants_progress", params | progress)
    if not is_last:
        pace.took(rows, time.perf_counter() - began_s)
    return is_last and not listed


async def _list(conn: Connection, operation_id: UUID, after: int, last_id: int) -> int:
    """Add the children of erased jobs in a range of IDs as items, and return their number."""
    is_descendant = Predicate(run.statement("run/is_descendant"), {"id": operation_id}, {})
    if not (ids := await suspects.in_range(conn, is_descendant, after + 1, last_id + 1)):
        return 0
    statement = run.statement("run/scan_stored").format(
        filter=is_descendant.sql,
        lane_rows=run.statement("run/lane_rows"),
        listing=run.statement("run/listing").format(confirmed=sql.SQL("true")),
    )
    params = {"ids": ids, "bound": last_id, "states": sorted(JobState), "left": None}
    (scanned,) = await run.rows_of(conn, statement, params | is_descendant.params)
    await erase_traces.erase_copies(conn, operation_id, scanned["leftovers"])
    return int(scanned["listed"])
