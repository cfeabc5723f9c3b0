"""Continue a search of the console that stopped at its time limit before its page was full.

The browser asks for one step after the other. Each request says how far the search has come, so the
server keeps no state, and does no work for a page that was closed.
"""

from collections import Counter
from dataclasses import dataclass
from datetime import datetime
from typing import Annotated, Final

from pydantic import Field

from awa.core.checks import JOB_ID_MAX
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.fleet.gather import gather
from awa.core.paging import Cursor
from awa.core.query.filter import JobFilter
from awa.core.query.redaction.masking import Mask
from awa.core.units.formatting import NONE_SAMPLED, STATES, Count
from awa.jobs import fleet
from awa.jobs.read import Page
from awa.toolkit.fleet import Target

PAGE_ROWS: Final = 50

_Ids = Annotated[list[Annotated[int, Field(ge=1, le=JOB_ID_MAX)]], Field(max_length=PAGE_ROWS - 1)]
STEP: Final = Cursor[tuple[str, list[int]]](tuple[str, _Ids])
"""The cursor at which a search continues, and the ids of the jobs that are on its page."""


@dataclass(frozen=True, slots=True)
class Progress:
    """How far an unfinished search has come."""

    next_step: str
    reached: datetime | None = None
    """When the newest job that wasn't searched yet was created."""
    share: float = 0.0
    """The searched share of the time since the oldest job was created."""


async def next_page(
    target: Target, job_filter: JobFilter, cursor: str, ids: list[int], *, mask: Mask
) -> Page:
    """Continue the search at the cursor. The page has the jobs in `ids`, then the new matches."""
    older = await fleet.list_jobs(
        target, job_filter, limit=PAGE_ROWS - len(ids), cursor=cursor, mask=mask
    )
    by_id = job_filter.model_copy(update={"ids": ids})
    listed = await fleet.list_jobs(target, by_id, limit=PAGE_ROWS, cursor=None, mask=mask)
    # Databases can share the ids from before they joined a fleet, so a job can be in both lists.
    jobs = {(job.get("database"), job["id"]): job for job in listed.rows + older.rows}
    return Page(list(jobs.values()), older.next_cursor)


async def progress(target: Target, page: Page) -> Progress | None:
    """Return the progress of an unfinished page. In a fleet, the slowest database decides."""
    if page.next_cursor is None or not page.is_unfinished(PAGE_ROWS):
        return None
    positions = fleet.positions(target, page.next_cursor)

    async def read(name: str, conn: Connection) -> Row | None:
        return await run.row(conn, "jobs/search_progress", {"below_id": positions.get(name, 1)})

    step = STEP.encode((page.next_cursor, [job["id"] for job in page.rows]))
    parts = [Progress(step, **row) for row in (await gather(target, read)).results.values() if row]
    return min(parts, key=lambda part: part.share, default=Progress(step))


def known_counts(job_filter: JobFilter, page: Page) -> dict[str, Count] | None:
    """Return the counts by state if a first page has the matches of all states."""
    if page.next_cursor is not None or job_filter.state is not None:
        return None
    return corrected(dict.fromkeys(map(str, STATES), NONE_SAMPLED), job_filter, page)


def corrected(counts: dict[str, Count], job_filter: JobFilter, page: Page) -> dict[str, Count]:
    """Return the counts by state, with estimates corrected by the jobs on the first page."""
    listed = Counter(job["state"] for job in page.rows)
    better = dict(counts)
    for state in map(str, [job_filter.state] if job_filter.state else STATES):
        if counts[state].exact:
            continue
        if page.next_cursor is None:
            better[state] = Count(listed[state])
        elif listed[state] > counts[state].jobs:
            better[state] = Count(listed[state], "at_least")
    return better
