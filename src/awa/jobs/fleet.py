"""Search for jobs in one database, or in all databases of a fleet."""

import heapq
from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime
from itertools import islice
from typing import Any, Final, NamedTuple

from awa import workflows
from awa.core.checks import JOB_ID_MAX
from awa.core.db import reading, run
from awa.core.db.run import Connection, Row
from awa.core.errors import invalid_field
from awa.core.fleet.gather import Databases, as_databases, gather, is_fleet, sole
from awa.core.job import Job
from awa.core.paging import BY_JOB, Cursor
from awa.core.query import operations
from awa.core.query.advising import history, near_matches, remarks
from awa.core.query.advising.listed_jobs import KnownJobs
from awa.core.query.filter import JobFilter
from awa.core.query.finding import causes, count, walk
from awa.core.query.redaction.masking import Mask
from awa.core.query.searching import search
from awa.core.states import WAITING_STATES, JobState
from awa.core.tasks.prepare import NewJob
from awa.core.units.formatting import Count, totals_by_key
from awa.jobs import change, read, suggest, table, wait_reasons
from awa.toolkit import merge, selection
from awa.toolkit.fleet import Target, each, takes_target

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


async def jobs_for_program(
    target: Target,
    filter: JobFilter | Mapping[str, Any] | str | None,
    fields: dict[str, Any],
    *,
    limit: int,
    before_id: int | None,
) -> list[Job[Any]]:
    """Return the jobs that match a filter or a search and more `fields`, with their results."""
    job_filter = _with_fields(await selection.for_reading(target, filter), fields)
    job_filter = await operations.resolved(target, job_filter)
    jobs = await _jobs_with_results(target, job_filter, limit=limit, before_id=before_id)
    if isinstance(filter, str) and before_id is None:
        remarks.log(await _about_listing(target, job_filter, jobs))
    return jobs


async def _about_listing(target: Target, job_filter: JobFilter, jobs: list[Job[Any]]) -> list[str]:
    """Return remarks about a search. Names are looked up only if the jobs don't confirm them."""
    if jobs and not (job_filter.tags_none or job_filter.exclude):
        return remarks.about_spelling(job_filter)
    return await remarks.about(target, job_filter, without=getattr(jobs, "unreachable", ()))


@takes_target(merge.jobs)
async def _jobs_with_results(
    conn: Connection, job_filter: JobFilter, *, limit: int, before_id: int | None
) -> list[Job[Any]]:
    async with reading.omitting_large(conn, reading.PYTHON_FACTOR):
        listed = await near_matches.accept(conn, job_filter)
        remarks.log(listed.remarks)
        jobs = await walk.list_jobs(conn, listed.filter, limit=limit, before_id=before_id)
        if before_id is None:
            remarks.log(await near_matches.about_page(conn, job_filter, _found(jobs, limit)))
        ids = [job.id for job in jobs if job.state is JobState.COMPLETED]
        results = dict(await run.tuples(conn, "jobs/results", {"ids": ids})) if ids else {}
    return [replace(job, result=results[job.id]) if job.id in results else job for job in jobs]


def _found(jobs: list[Job[Any]], limit: int) -> KnownJobs:
    return KnownJobs([job.id for job in jobs], is_all=len(jobs) < limit)


def _with_fields(job_filter: JobFilter, fields: dict[str, Any]) -> JobFilter:
    """Return a filter with more fields. Raises ValidationError."""
    filter_fields = job_filter.given()
    if twice := filter_fields.keys() & fields.keys():
        raise invalid_field(min(twice), "is in the filter and in an argument; keep one of them")
    return JobFilter.parse(filter_fields | fields)


class Listing(NamedTuple):
    """Jobs, with what a reader should know about the search."""

    jobs: list[Job[Any]]
    warnings: list[str]
    waits: dict[int, Any]
    """For the ids of workflows, what they wait for."""
    wait_reasons: dict[int, list[str]]
    """For the ids of waiting jobs, why they can't start."""
    advice: list[str]
    reach: history.Reach
    """If nothing was found, how far back the search could look."""


@takes_target()
async def jobs_for_reader(
    conn: Connection, chosen: JobFilter, *, limit: int, before_id: int | None
) -> Listing:
    """Return jobs with placeholders for large values, and explain an empty result.

    The caller has resolved the operations that the filter names.
    """
    async with reading.omitting_large(conn):
        settled = await near_matches.accept(conn, chosen)
        job_filter = settled.filter
        jobs = await walk.list_jobs(conn, job_filter, limit=limit, before_id=before_id)
        misses = []
        if before_id is None:
            misses = await near_matches.check_page(conn, chosen, job_filter, _found(jobs, limit))
        warnings = await _about_listing(conn, job_filter, jobs)
        is_empty = not (jobs or before_id)
        waiting_ids = [job.id for job in jobs if job.state in WAITING_STATES]
        return Listing(
            jobs,
            [*warnings, *settled.remarks, *misses],
            await workflows.waits(conn, [job.id for job in jobs]),
            await wait_reasons.of_jobs(conn, waiting_ids),
            [*await history.other_states(conn, job_filter), *history.advice(job_filter)]
            if is_empty
            else [],
            await history.reach_of(conn, job_filter) if is_empty else history.Reach(),
        )


@takes_target()
async def failure_causes(
    conn: Connection, *, queue: str | None, kind: str | None
) -> tuple[list[Row], list[str]]:
    """Return the groups for `causes.merged`, and remarks if there are none."""
    rows = await causes.groups(conn, queue=queue, kind=kind)
    terms = {name: value for name, value in (("queue", queue), ("kind", kind)) if value is not None}
    return rows, [] if rows else await remarks.about(conn, terms)


@takes_target(merge.first)
async def cancel_key_holder(
    conn: Connection, key: NewJob, reason: str | None
) -> tuple[Job[Any], list[str]]:
    """Cancel the job that holds a unique key. Returns it, and the warnings for an operator."""
    warnings: list[str] = []
    job = await change.cancel_by_unique_key(conn, key, reason=reason, warn=warnings.extend)
    return job, warnings
