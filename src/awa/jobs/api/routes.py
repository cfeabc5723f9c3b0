"""The HTTP API of jobs."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from fastapi import Depends, Request, Response

from awa.core.checks import PAGE_DEFAULT_ROWS
from awa.core.db.run import Connection
from awa.core.engine import change as engine
from awa.core.errors import invalid_field
from awa.core.job import Job
from awa.core.json import to_json
from awa.core.query.advising import history, near_matches, remarks
from awa.core.states import WAITING_STATES
from awa.core.units.formatting import Count
from awa.jobs import change as jobs_change
from awa.jobs import fleet
from awa.jobs import read as jobs
from awa.jobs.api.models import (
    Counted,
    Enqueue,
    EnqueuedJobs,
    JobChange,
    JobDetail,
    JobPage,
    Reveal,
    ShownJob,
    filter_fields,
    from_query,
    mask_unless,
)
from awa.jobs.edit import edit_job_args
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import (
    actor_of,
    changing,
    check_version,
    reading,
    served,
    version_of,
    with_actor,
    with_etag,
)
from awa.toolkit.http.fleet import select_key, target_of, unreachable, with_gaps
from awa.toolkit.http.openapi import COUNT, NO_REASON, Reason, problems
from awa.toolkit.http.route import (
    Cursor,
    IfMatch,
    JobId,
    Limit,
    api_router,
    job_number,
    mask_of,
)
from awa.toolkit.http.shares import Use

router = api_router("/api/jobs", "jobs")

# Proxies limit the size of headers.
HEADER_MAX_WARNINGS = 3

_EDITABLE = (
    "id",
    "state",
    "queue",
    "priority",
    "run_at",
    "attempt",
    "max_attempts",
    "tags",
    "args",
)


@router.get("", summary="List", response_model=JobPage, dependencies=[Depends(filter_fields)])
@needs(Right.READ)
async def list_jobs(
    request: Request, limit: Limit = PAGE_DEFAULT_ROWS, cursor: Cursor = None
) -> Response:
    """List jobs, newest first. Secrets are hidden.

    Each request searches for a limited time, so a page may be short or empty and still have a
    `next_cursor`.
    """
    async with target_of(request, Use.SEARCH) as target:
        job_filter = await from_query(request, target)
        page = await fleet.list_jobs(
            target, job_filter, limit=limit, cursor=cursor, mask=mask_of(request)
        )
        warnings = [] if cursor else await near_matches.about_page(target, job_filter, page.found)
        warnings += (
            remarks.about_spelling(job_filter)
            if page.rows or cursor
            else await remarks.about(target, job_filter, without=unreachable(request))
        )
        listing: dict[str, Any] = {"items": page.rows, "next_cursor": page.next_cursor}
        if page.is_unfinished(limit):
            warnings.append("The search is unfinished. Continue it with next_cursor.")
        elif not (page.rows or cursor):
            listing |= history.field(
                await history.hints(target, job_filter, without=unreachable(request))
            )
    return with_etag(request, with_gaps(request, remarks.added(listing, warnings)))


@router.get(
    "/counts",
    summary="Count by state",
    response_model=dict[str, Counted],
    responses={200: {"content": {"application/json": {"example": {"available": COUNT}}}}},
    dependencies=[Depends(filter_fields)],
)
@needs(Right.READ)
async def count_jobs(request: Request) -> Response:
    """Count the matching jobs by state. A `state` in the filter is ignored.

    The header `Awa-Warnings` may have a JSON list of remarks: what the counts cover if retention
    has deleted jobs, and unknown names if nothing matches. Only while databases of a fleet are left
    out, `unreachable` has their errors.
    """
    async with target_of(request, Use.SEARCH) as target:
        job_filter = await from_query(request, target)
        counts = await fleet.counts_by_state(target, job_filter)
        warnings = (
            []
            if any(count.jobs for count in counts.values())
            else await remarks.about(target, job_filter, without=unreachable(request))
        )
        all_states = job_filter.model_copy(update={"state": None})
        warnings[:0] = await history.coverage(target, all_states, without=unreachable(request))
    bounds = {state: Count(count.jobs, "at_least") for state, count in counts.items()}
    response = with_etag(request, with_gaps(request, bounds) if unreachable(request) else counts)
    if warnings:  # not in the body, where programs expect only states
        response.headers["Awa-Warnings"] = json.dumps(warnings[:HEADER_MAX_WARNINGS])
    return response


@router.post(
    "",
    summary="Enqueue",
    status_code=201,
    response_model=ShownJob | EnqueuedJobs,
    responses=problems(409, 413, 415),
)
@needs(Right.CHANGE)
async def enqueue_jobs(request: Request, body: Enqueue) -> Response:
    """Enqueue one job, or several as `jobs`. Either all are enqueued or none.

    `insertion` is inserted, or ignored or replaced for a duplicate. Returns 200 if there is no new
    job, and 409 with `details.job_id` if another job has the unique key and `on_conflict` is
    reject.
    """
    new_jobs = [
        body.model_dump(include={"task_options"}, exclude_none=True)
        | job.model_dump(exclude={"jobs", "args", "key"}, exclude_none=True)
        | {"args": job.args}
        for job in body.jobs or [body]
    ]
    await select_key(request, body.key)
    async with changing(request) as conn:
        inserted, warnings = await jobs_change.enqueue(
            conn, new_jobs, several=body.jobs is not None, names=served(request).new_names
        )
    rows = await mask_of(request).rows(
        {**_row(job), "insertion": job.insertion} for job in inserted
    )
    status = 201 if any(job.insertion == "inserted" for job in inserted) else 200
    result = rows[0] if body.jobs is None else {"items": rows}
    return Response(to_json(remarks.added(result, warnings)), status, media_type="application/json")


@router.get("/{id}", summary="Get", response_model=JobDetail, responses=problems(404))
@needs(Right.READ)
async def get_job(request: Request, id: JobId, reveal: Reveal = False) -> Response:
    """Return a job with its history and the possible actions."""
    mask = mask_unless(request, reveal, "see")
    async with reading(request) as conn:
        logs_url = served(request).settings.logs_url
        detail = await jobs.detail(conn, job_number(id), mask=mask, logs_url=logs_url)
    return _versioned(request, detail["job"] | {k: v for k, v in detail.items() if k != "job"})


@router.post(
    "/{id}/cancel",
    summary="Cancel",
    response_model=ShownJob,
    responses=problems(404, 409, 412, 413, 415),
)
@needs(Right.CHANGE)
async def cancel_job(
    request: Request, id: JobId, body: Reason = NO_REASON, if_match: IfMatch = None
) -> Response:
    """Cancel a waiting or running job. Returns 409 if it has ended.

    If it is cancelled already, the request still keeps an undo from restarting it.
    """
    warnings: list[str] = []
    async with _editing(request, id, if_match) as conn:
        reason = with_actor(request, body.reason)
        job = await jobs_change.cancel_job(
            conn, job_number(id), reason=reason, actor=actor_of(request).name, warn=warnings.extend
        )
    return _versioned(request, remarks.added(_shown(request, job), warnings))


@router.post(
    "/{id}/retry", summary="Retry", response_model=ShownJob, responses=problems(404, 409, 412)
)
@needs(Right.CHANGE)
async def retry_job(request: Request, id: JobId, if_match: IfMatch = None) -> Response:
    """Run a failed, cancelled, retryable or scheduled job now. Returns 409 in other states."""
    warnings: list[str] = []
    async with _editing(request, id, if_match) as conn:
        job = await jobs_change.retry_job(
            conn, job_number(id), actor=actor_of(request).name, warn=warnings.extend
        )
    return _versioned(request, remarks.added(_shown(request, job), warnings))


@router.patch(
    "/{id}",
    summary="Reprioritise, move, reschedule or edit",
    response_model=ShownJob,
    responses=problems(404, 409, 412, 413, 415),
)
@needs(Right.CHANGE)
async def change_job(
    request: Request, id: JobId, body: JobChange, if_match: IfMatch = None
) -> Response:
    """Change the priority, queue or due time of a waiting job. Returns 409 if it doesn't wait.

    `args` edits the arguments, also of a failed or cancelled job, and requires the role admin.
    """
    if body.args is not None:
        served(request).access.check_right(actor_of(request), Right.ADMIN)
    job_id = job_number(id)
    actor = actor_of(request).name
    job = None
    warnings: list[str] = []
    async with _editing(request, id, if_match) as conn:
        if body.args is not None:
            job = await edit_job_args(conn, job_id, body.args, actor=actor, warn=warnings.extend)
        if body.queue is not None:
            job = await jobs_change.move_job(
                conn, job_id, body.queue, body.priority, actor=actor, warn=warnings.extend
            )
        elif body.priority is not None:
            job = await jobs_change.set_job_priority(
                conn, job_id, body.priority, actor=actor, warn=warnings.extend
            )
        if body.run_at is not None:
            job = await jobs_change.reschedule_job(
                conn, job_id, body.run_at, actor=actor, warn=warnings.extend
            )
    if job is None:
        raise invalid_field("priority", "pass at least one of priority, queue, run_at and args")
    return _versioned(request, remarks.added(_shown(request, job), warnings))


@asynccontextmanager
async def _editing(request: Request, id: str, if_match: str | None) -> AsyncIterator[Connection]:
    """Begin a change. With If-Match, lock the job and check that it still has that version.

    Jobs that don't wait need no lock: every edit changes their state, so a second one conflicts.
    """
    async with jobs_change.committing_repeated_cancellation(changing(request)) as conn:
        if if_match is not None:
            locked = await engine.lock_waiting(conn, [job_number(id)])
            job = await engine.get_job(conn, job_number(id))
            is_being_changed = not locked and job.state in WAITING_STATES
            check_version(if_match, None if is_being_changed else _version(_shown(request, job)))
        yield conn


def _version(job: dict[str, Any]) -> str:
    return version_of([job[name] for name in _EDITABLE])


def _versioned(request: Request, job: dict[str, Any]) -> Response:
    return with_etag(request, job, version=_version(job))


def _shown(request: Request, job: Job[Any]) -> dict[str, Any]:
    return mask_of(request).row(_row(job))[0]


def _row(job: Job[Any]) -> dict[str, Any]:
    return {name: getattr(job, name) for name in ShownJob.model_fields}
