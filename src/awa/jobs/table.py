"""The table of jobs in the console: its columns for each state, and sorting by them."""

from typing import Final

from psycopg import sql

from awa.core.db import run
from awa.core.db.reading import bounded
from awa.core.db.run import Connection, Row
from awa.core.paging import BY_JOB
from awa.core.query.filter import JobFilter
from awa.core.query.finding.suspects import Narrowed, narrow
from awa.core.query.hiding import copies
from awa.core.query.hiding.masking import Mask
from awa.core.query.sql import Split, compile_filter
from awa.jobs.read import Page

# The label of each column, and the SQL that sorts by it.
COLUMNS: Final = {
    "kind": ("Job", "j.kind"),
    "state": ("State", "j.state"),
    "queue": ("Queue", "j.queue"),
    "priority": ("Priority", "j.priority"),
    "attempt": ("Attempt", "j.attempt"),
    "when": ("When", "coalesce(j.finalized_at, j.attempted_at, greatest(j.run_at, j.ready_at))"),
    "tags": ("Tags", "j.tags"),
    "ready": ("Waiting since", "j.ready_at"),
    "due": ("Due", "j.run_at"),
    "next": ("Next attempt", "j.run_at"),
    "timeout": ("Times out", "j.run_at"),
    "worker": ("Worker", "j.runtime_id"),
    "started": ("Running since", "j.attempted_at"),
    "progress": ("Progress", "j.progress -> 'percent'"),
    "error": ("Error", "(j.errors -> -1 ->> 'kind', j.errors -> -1 ->> 'error')"),
    "ended": ("Ended", "j.finalized_at"),
    "duration": ("Duration", "j.finalized_at - j.attempted_at"),
}
_IF_SLOW: Final = "choose a state, search for fewer jobs, or search again without sorting"
_BACKLOG: Final = "awa.available_backlog_of(%(lane_queues)b::text[], %(lane_priority)s::smallint)"
# For each state, the narrowest source of its jobs, and the columns after the first.
_STATES: Final = {
    None: ("awa.jobs", "state queue priority attempt when tags"),
    "available": (_BACKLOG, "queue priority attempt ready tags"),
    "scheduled": ("awa.deferred_places", "queue priority due tags"),
    "retryable": ("awa.deferred_places", "queue error attempt next"),
    "running": ("awa.running_jobs", "queue worker started progress attempt"),
    "waiting_external": ("awa.deferred_places", "queue ready timeout tags"),
    "completed": ("awa.jobs", "queue attempt ended duration tags"),
    "failed": ("awa.finished_places", "queue error attempt ended"),
    "cancelled": ("awa.finished_places", "queue attempt ended tags"),
}


def columns(state: str | None) -> list[tuple[str, str]]:
    """Return the labels and names of the columns for jobs in a state (None: any)."""
    return [(COLUMNS[name][0], name) for name in ("kind", *_STATES[state][1].split())]


async def sorted_page(
    conn: Connection,
    job_filter: JobFilter,
    sort: str,
    *,
    limit: int,
    cursor: str | None,
    mask: Mask,
) -> Page:
    """Return a page of all matching jobs in the order of a column. Raises TooSlow.

    No index has these orders, so the cursor is simply the number of jobs on earlier pages.
    """
    source = _STATES[job_filter.state][0]
    skipped = BY_JOB.decode(cursor) or 0
    order = COLUMNS[sort.removeprefix("-")][1] + (" DESC" if sort.startswith("-") else "")
    params = {**Split.of(job_filter).lanes, "skipped": skipped, "max_rows": limit + 1}
    async with bounded(conn, "sorting these jobs", _IF_SLOW):
        if source == "awa.jobs" or job_filter.operation_id:
            narrowed = await narrow(conn, job_filter)
        else:
            narrowed = Narrowed(sql.SQL(source), compile_filter(job_filter))
        statement = run.statement("jobs/sorted").format(
            source=narrowed.jobs, predicate=narrowed.predicate.sql, order=sql.SQL(order)
        )
        fetched = await run.rows_of(conn, statement, narrowed.predicate.params | params)
    rows, following = BY_JOB.page(fetched, limit, lambda _: skipped + limit)
    await copies.hide_omitted(conn, rows, mask)
    return Page([mask.row(row)[0] for row in rows], following)


async def add_workers(conn: Connection, jobs: list[Row]) -> None:
    """Add the runtime of each job as `worker`."""
    runtimes = await run.rows(conn, "jobs/runtimes", {"ids": [job["runtime_id"] for job in jobs]})
    by_id = {row["id"]: row for row in runtimes}
    for job in jobs:
        job["worker"] = by_id.get(job["runtime_id"], job.get("worker"))
