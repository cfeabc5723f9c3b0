"""List jobs for `client.list_jobs` and `awa job list`, with remarks about the search."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, NamedTuple

from awa import workflows
from awa.core.db import reading, run
from awa.core.db.run import Connection
from awa.core.errors import invalid_field
from awa.core.job import Job
from awa.core.query import operations
from awa.core.query.advising import history, near_matches, remarks
from awa.core.query.advising.listed_jobs import KnownJobs
from awa.core.query.filter import JobFilter
from awa.core.query.finding import walk
from awa.core.states import WAITING_STATES, JobState
from awa.jobs import wait_reasons
from awa.toolkit import merge, selection
from awa.toolkit.fleet import Target, takes_target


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
