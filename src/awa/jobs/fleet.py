"""Page through the jobs of a search, in one database or in all databases of a fleet."""

import heapq
from datetime import datetime
from itertools import islice
from typing import Final

from awa.core.checks import JOB_ID_MAX
from awa.core.db import reading
from awa.core.db.run import Connection, Row
from awa.core.fleet.gather import Databases, as_databases, gather, is_fleet, sole
from awa.core.paging import BY_JOB, Cursor
from awa.core.query.filter import JobFilter
from awa.core.query.finding import count
from awa.core.query.redaction.masking import Mask
from awa.core.query.searching import search
from awa.core.units.formatting import Count, totals_by_key
from awa.jobs import read, suggest, table
from awa.toolkit.fleet import Target, each

# The cursor of each database that has more jobs.
_BY_DATABASE: Final = Cursor[dict[str, str | None]](dict[str, str | None])


async def list_jobs(
    target: Target,
    job_filter: JobFilter,
    *,
    limit: int,
    cursor: str | None,
    mask: Mask,
    sort: str = "",
) -> read.Page:
    """Return a page of jobs, newest first. A single database can `sort` them by a column."""
    if is_fleet(target):
        return await _merged_page(
            as_databases(target), job_filter, limit=limit, cursor=cursor, mask=mask
        )
    async with sole(target) as conn:
        if sort.removeprefix("-") in table.COLUMNS:
            return await table.sorted_page(
                conn, job_filter, sort, limit=limit, cursor=cursor, mask=mask
            )
        return await read.list_jobs(conn, job_filter, limit=limit, cursor=cursor, mask=mask)


async def _merged_page(
    databases: Databases, job_filter: JobFilter, *, limit: int, cursor: str | None, mask: Mask
) -> read.Page:
    """Merge a page of each database, newest first. Each job gets the name of its `database`."""
    cursors = _BY_DATABASE.decode(cursor) or dict.fromkeys(databases)

    async def page_of(name: str, conn: Connection) -> read.Page:
        if name not in cursors:
            return read.Page([], None)
        page = await read.list_jobs(conn, job_filter, limit=limit, cursor=cursors[name], mask=mask)
        return read.Page([{**row, "database": name} for row in page.rows], page.next_cursor)

    pages = (await gather(databases, page_of)).check().results
    lists = (page.rows for page in pages.values())
    rows = list(islice(heapq.merge(*lists, key=lambda row: row["created_at"], reverse=True), limit))
    for name, page in pages.items():
        listed_ids = [row["id"] for row in rows if row["database"] == name]
        if len(listed_ids) < len(page.rows):
            cursors[name] = BY_JOB.encode(listed_ids[-1]) if listed_ids else cursors[name]
        elif page.next_cursor:
            cursors[name] = page.next_cursor
        else:
            cursors.pop(name, None)
    return read.Page(rows, _BY_DATABASE.encode(cursors) if cursors.keys() & pages else None)


def positions(target: Target, cursor: str) -> dict[str, int]:
    """Return the id below which a search continues, for each database that has more jobs."""
    cursors = _BY_DATABASE.decode(cursor) if is_fleet(target) else None
    cursors = cursors or dict.fromkeys(as_databases(target), cursor)
    return {name: BY_JOB.decode(position) or JOB_ID_MAX for name, position in cursors.items()}


async def counts_by_state(
    target: Target, job_filter: JobFilter, *, waiting: int | None = None, exact: bool = False
) -> dict[str, Count]:
    """Count the matching jobs by state. With `exact`, nothing is estimated."""
    at_most = count.ALL_JOBS if exact else count.AT_MOST_JOBS
    counts = await each(
        target,
        lambda conn: count.counts_by_state(conn, job_filter, at_most=at_most, waiting=waiting),
    )
    return totals_by_key(counts.values())


async def add_workers(target: Target, jobs: list[Row]) -> None:
    """Add the `worker` of each running job."""
    await each(target, lambda conn: table.add_workers(conn, jobs))


async def similar_searches(target: Target, query: search.Search) -> list[str]:
    """Return the suggestions of the database that has the most."""
    suggestions = await each(target, lambda conn: suggest.similar_searches(conn, query))
    return max(suggestions.values(), key=len)


async def clock(target: Target) -> datetime:
    """Return the latest time of the databases."""
    return max((await each(target, reading.clock)).values())
