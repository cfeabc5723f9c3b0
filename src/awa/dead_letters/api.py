"""The HTTP API of dead letters."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Annotated, Any

from fastapi import Body, Query, Request, Response
from pydantic import BaseModel, Field, StrictBool, StrictInt, StrictStr

from awa import batch
from awa.core.checks import PAGE_DEFAULT_ROWS
from awa.core.query.advising import remarks
from awa.core.query.filter import Moment
from awa.dead_letters import service
from awa.dead_letters.service import DeadLetterFilter
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import (
    actor_of,
    changing,
    changing_in_steps,
    reading,
    with_etag,
)
from awa.toolkit.http.openapi import JOB, like, page_of, shown
from awa.toolkit.http.route import (
    Cursor,
    JobId,
    Limit,
    QueueName,
    api_router,
    job_number,
    mask_of,
)

router = api_router("/api/dlq", "dead letters")

WORK_MAX_S = 10.0
_LETTER: dict[str, Any] = {
    **JOB,
    "state": "failed",
    "dlq_at": "2026-06-01T09:30:00Z",
    "reason": "terminal_error",
    "fingerprint": "173cd4f4f7a2",
    "error": "mailbox is full",
}
Text = Annotated[str | None, Query(max_length=200)]
Before = Annotated[
    Moment | None,
    Query(description="only jobs that became dead letters before this time, with a UTC offset"),
]


class Destination(BaseModel):
    """The new values of a retried job. Others stay unchanged."""

    model_config = shown({"queue": "quarantine", "priority": 4})

    queue: StrictStr | None = None
    priority: StrictInt | None = Field(default=None, description="1 (first) to 4")
    run_at: Moment | None = Field(
        default=None, description="earliest time to run, with a UTC offset"
    )


class Choice(BaseModel):
    """Selects dead letters that match all given fields. Without any, `all` is required."""

    model_config = shown({"kind": "send_email", "fingerprint": "173cd4f4f7a2"})

    queue: StrictStr | None = None
    kind: StrictStr | None = None
    fingerprint: StrictStr | None = None
    reason: StrictStr | None = None
    before: Moment | None = None
    all: StrictBool = Field(default=False, description="confirms that every dead letter is meant")


class RetryChoice(Choice):
    """Selects dead letters, and sets new values."""

    model_config = shown({"fingerprint": "173cd4f4f7a2", "to_queue": "quarantine"})

    to_queue: StrictStr | None = None
    to_priority: StrictInt | None = None
    run_at: Moment | None = None


_ANYWHERE = Destination()


@router.get(
    "",
    summary="List",
    response_model=page_of("DeadLetterPage", _LETTER, "Dead letters, newest first."),
)
@needs(Right.READ)
async def list_letters(  # noqa: PLR0917 -- each is a query parameter
    request: Request,
    queue: Text = None,
    kind: Text = None,
    fingerprint: Text = None,
    reason: Text = None,
    before: Before = None,
    limit: Limit = PAGE_DEFAULT_ROWS,
    cursor: Cursor = None,
) -> Response:
    """List dead letters with their jobs, newest first."""
    chosen = DeadLetterFilter(queue, kind, fingerprint, reason, before)
    async with reading(request) as conn:
        rows, next_cursor = await service.page(conn, chosen, limit=limit, cursor=cursor)
        warnings = [] if rows else await remarks.about(conn, chosen.for_jobs())
    page = {"items": await mask_of(request).rows(rows), "next_cursor": next_cursor}
    return with_etag(request, remarks.added(page, warnings))


@router.get(
    "/depth",
    summary="Depth",
    **like(
        {
            "queues": [{"queue": "email", "depth": 47, "enabled": True}],
            "causes": [{"kind": "send_email", "fingerprint": "173cd4f4f7a2", "depth": 47}],
        }
    ),
)
@needs(Right.READ)
async def depth(request: Request, queue: Text = None) -> Response:
    """Return the number of dead letters by queue, and by kind and cause (the 200 most frequent)."""
    async with reading(request) as conn:
        return with_etag(request, await service.summary(conn, queue))


@router.put(
    "/queues/{queue:name}", summary="Switch on", **like({"queue": "email", "dlq_enabled": True})
)
@needs(Right.CHANGE)
async def keep(request: Request, queue: QueueName) -> service.DlqSetting:
    """Keep jobs of a queue that fail from now on as dead letters."""
    async with changing(request) as conn:
        return await service.enable(conn, queue, True)


@router.delete(
    "/queues/{queue:name}", summary="Switch off", **like({"queue": "email", "dlq_enabled": False})
)
@needs(Right.CHANGE)
async def keep_no_more(request: Request, queue: QueueName) -> service.DlqSetting:
    """Stop keeping failed jobs of a queue as dead letters. Existing ones stay."""
    async with changing(request) as conn:
        return await service.enable(conn, queue, False)


@router.post(
    "/retry", summary="Retry all that match", **like({"jobs": 46, "more": False, "kept": 1})
)
@needs(Right.CHANGE)
async def retry_all(request: Request, body: RetryChoice) -> dict[str, Any]:
    """Give matching dead letters all their attempts again. If `more` is true, repeat the request.

    `kept` is the number of those that stay because another job has their unique key.
    """
    chosen = _chosen(body, "retry")
    spec = {"queue": body.to_queue, "priority": body.to_priority, "run_at": body.run_at}
    async with bulk_of(request) as bulk:
        outcome = await bulk.run("retry_from_dlq", chosen.for_jobs(), spec)
    result = {"jobs": outcome.changed, "more": outcome.more, "kept": outcome.operation["errored"]}
    return remarks.added(result, outcome.warnings)


@router.post("/purge", summary="Purge all that match", **like({"jobs": 47, "more": False}))
@needs(Right.ADMIN)
async def purge_all(request: Request, body: Choice) -> dict[str, Any]:
    """Delete matching dead letters permanently. If `more` is true, repeat the request."""
    async with bulk_of(request) as bulk:
        result = await bulk.run("purge_dlq", _chosen(body, "purge").for_jobs(), {})
    return remarks.added({"jobs": result.changed, "more": result.more}, result.warnings)


@router.post(
    "/{id}/retry",
    summary="Retry",
    **like({"id": 41007, "state": "available", "queue": "email"}, 404, 409),
)
@needs(Right.CHANGE)
async def retry(
    request: Request, id: JobId, body: Annotated[Destination, Body()] = _ANYWHERE
) -> dict[str, Any]:
    """Give a dead letter all its attempts again. Returns 409 if another job has its unique key."""
    warnings: list[str] = []
    async with changing(request) as conn:
        job = await service.retry_one(
            conn,
            job_number(id),
            queue=body.queue,
            priority=body.priority,
            run_at=body.run_at,
            actor=actor_of(request).name,
            warn=warnings.extend,
        )
    return remarks.added({"id": job.id, "state": job.state, "queue": job.queue}, warnings)


def _chosen(body: Choice, action: str) -> DeadLetterFilter:
    chosen = DeadLetterFilter(body.queue, body.kind, body.fingerprint, body.reason, body.before)
    chosen.check_scope(action, allow_all=body.all, hint='send "all": true')
    return chosen


@asynccontextmanager
async def bulk_of(request: Request) -> AsyncIterator[batch.Bulk]:
    """Yield the runner for a request's operations, for up to `WORK_MAX_S` seconds."""
    async with changing_in_steps(request) as caller:
        yield batch.Bulk(*caller, WORK_MAX_S)
