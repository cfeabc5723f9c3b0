"""Name the operations whose undo would restart jobs that a cancellation finds already cancelled.

A second bulk cancellation leaves no trace on such a job, so the first one's undo can't know of it.
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any, Final

from awa.batch.kinds import other_states
from awa.batch.kinds.base import Kind
from awa.batch.kinds.cancel import Cancel
from awa.batch.records.short_ids import short
from awa.batch.selecting.candidates import matching
from awa.batch.selecting.time_limits import rows_if_quick
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.query.filter import JobFilter
from awa.core.query.finding import suspects
from awa.core.states import JobState
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Coded, Mention

EXAMINED_MAX_JOBS: Final = 5_000
NAMED_MAX_OPERATIONS: Final = 3
RECENT_MAX_OPERATIONS: Final = 200
SEARCH_MAX_MS: Final = 3_000


async def for_preview(conn: Connection, spec: Kind, job_filter: JobFilter) -> list[Row]:
    """As `read`. If the search is too slow, return the latest cancellations instead."""
    if not isinstance(spec, Cancel):
        return []
    rows = await read(conn, spec, job_filter, SEARCH_MAX_MS)
    if rows is not None:
        return rows
    params = {"recent": RECENT_MAX_OPERATIONS, "limit": NAMED_MAX_OPERATIONS}
    return await run.rows(conn, "advice/latest_cancellations", params)


async def read(
    conn: Connection, spec: Kind, job_filter: JobFilter, max_ms: int | None = None
) -> list[Row] | None:
    """Return the operations that have cancelled matching jobs, or None if that takes too long."""
    cancelled = run.statement("advice/cancelled_jobs")
    relation = suspects.relation_for(job_filter, by_id=cancelled, by_walk=cancelled)
    jobs = replace(matching(spec, job_filter), jobs=relation)
    query = partial(jobs.read, conn, "advice/cancelled_by", limit=EXAMINED_MAX_JOBS)
    return await rows_if_quick(conn, query, max_ms)


def warnings(rows: Iterable[Row], shown_filter: Mapping[str, Any]) -> list[str]:
    """Return the warning about the rows that `read` has returned in all databases."""
    rows = sorted(rows, key=lambda row: row["submitted_at"], reverse=True)
    if not rows:
        return []
    mentions = list({row["id"]: _mention(row) for row in rows}.values())
    named = tuple(mentions[:NAMED_MAX_OPERATIONS])
    names = " or ".join(mention.name for mention in named)
    if len(mentions) > len(named):
        names += f" or {quantity(len(mentions) - len(named), 'other operation')}"
    discard = other_states.advice(Cancel.name, shown_filter, [JobState.CANCELLED])
    would = "would" if all(row["is_sure"] for row in rows) else "might"
    text = (
        f"Undoing {names} {would} restart matching jobs that are already cancelled. To prevent "
        f"that, discard them{discard}"
    )
    return [Coded(Code.ALREADY_CANCELLED, text, named)]


def _mention(row: Row) -> Mention:
    by = f" by {row['submitted_by']}" if row["submitted_by"] else ""
    return Mention(row["id"], f"operation {short(row['id'])}{by}")
