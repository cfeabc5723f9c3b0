"""The HTTP API of queues."""

from datetime import datetime
from typing import Any

from fastapi import Request, Response
from pydantic import BaseModel, Field, StrictInt

from awa import batch
from awa.core.checks import PAGE_DEFAULT_ROWS, check_queue
from awa.core.options import UNCHANGED
from awa.queues import fleet, read, service
from awa.queues.service import QueueSettings, queue_limits
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import actor_of, changing, changing_in_steps, reading, with_etag
from awa.toolkit.http.fleet import target_of
from awa.toolkit.http.openapi import (
    COUNT,
    NO_REASON,
    Reason,
    fields_of,
    like,
    page_of,
    problems,
    shown,
)
from awa.toolkit.http.responses import page_response
from awa.toolkit.http.route import Limit, NameCursor, QueueName, Search, api_router


class QueueChange(BaseModel):
    """New limits. Null removes a limit; missing ones don't change."""

    model_config = shown(
        {"max_running": 20}, {"rate_limit": 100, "rate_period_s": 1}, {"max_running": None}
    )

    max_running: StrictInt | None = Field(
        default=None, description="maximum number of running jobs, for all workers together"
    )
    rate_limit: StrictInt | None = Field(
        default=None,
        description="maximum number of jobs started within the period, for all workers together",
    )
    rate_period_s: float | None = Field(
        default=None, description="the period in seconds, 0.1 to 86,400; 1 by default"
    )


class Drained(BaseModel):
    """The result of draining a queue."""

    model_config = shown({"queue": "email", "drained": 47000, "more": False})

    queue: str
    drained: int = Field(description="number of cancelled jobs")
    more: bool = Field(
        description="true if jobs are left because of a time limit; repeat the request"
    )


_SETTINGS: dict[str, Any] = {
    "queue": "email",
    "paused": False,
    "paused_by": None,
    "paused_at": None,
    "paused_reason": None,
    "description": None,
    "enqueue_shards": 1,
    "max_running": None,
    "rate_limit": 100,
    "rate_period_s": 1.0,
}
_PAUSE = {"paused": True, "paused_by": "deploy", "paused_reason": "the mail provider is down"}


class QueueState(fields_of(service.QueueState)):  # type: ignore[misc]
    """The settings of a queue."""

    model_config = shown(
        _SETTINGS | _PAUSE | {"paused_at": "2026-06-01T09:30:00Z", "max_running": 20}, extra="allow"
    )


DRAIN_MAX_S = 20.0


async def drain(
    request: Request, queue: str, reason: str | None, before: datetime | None = None
) -> batch.Result:
    """Cancel the waiting jobs of a queue, and wait for up to `DRAIN_MAX_S` seconds."""
    async with changing_in_steps(request) as caller:
        return await service.drain(batch.Bulk(*caller, DRAIN_MAX_S), queue, reason, before)


router = api_router("/api/queues", "queues")

_LIST_HINT = "see: GET /api/queues"
_QUEUE: dict[str, Any] = {
    **_SETTINGS,
    "depth": {"available": COUNT},
    "waiting_for_key": COUNT,
    "blocked": COUNT,
    "held": COUNT,
    "by_priority": {"1": COUNT},
    "oldest_available_at": "2026-06-01T09:30:00Z",
    "oldest_available_age_s": 12.5,
    "rate_in_per_s": 120.0,
    "rate_out_per_s": 310.5,
    "started_per_s": 312.0,
    "failed_per_s": 0.5,
    "empty_in_s": 244.8,
    "worked_off_in_s": 150.6,
    "trend": "shrinking",
    "workers": 3,
    "slots": 150,
    "free_slots": 0,
    "shared_slots": 10,
    "shared_with": {"exports": 4},
    "obstacle": "rate",
    "held_by": "rate",
    "runnable": COUNT,
    "runnable_age_s": 12.5,
    "not_runnable": COUNT,
    "passed": {"held": COUNT},
    "passed_kinds": [],
    "ahead": COUNT,
    "starts_in_s": 470.0,
    "expected_per_s": 100.0,
}

_DETAILS: dict[str, Any] = {
    "runtimes": [],
    "operations": [],
    "unknown_kinds": [
        {
            "kind": "send_sms",
            "jobs": 12,
            "since": "2026-06-01T09:30:00Z",
            "workers": 3,
            "knowing": 0,
        }
    ],
    "series": [],
}


@router.get("", summary="List", response_model=page_of("QueuePage", _QUEUE, "Queues, by name."))
@needs(Right.READ)
async def list_queues(
    request: Request,
    limit: Limit = PAGE_DEFAULT_ROWS,
    cursor: NameCursor = None,
    search: Search = None,
) -> Response:
    """List queues by name, with their depth, rates and workers."""
    page = await fleet.page(target_of(request), limit=limit, cursor=cursor, search=search)
    return page_response(request, page)


@router.get("/{queue:name}", summary="Get", **like({**_QUEUE, **_DETAILS}, 404))
@needs(Right.READ)
async def get_queue(request: Request, queue: QueueName) -> Response:
    """Return a queue with its workers, its recent operations and its last hour."""
    async with reading(request) as conn:
        return with_etag(request, await read.detail(conn, queue))


@router.patch("/{queue:name}", summary="Limit", response_model=QueueState)
@needs(Right.CHANGE)
async def change_queue(request: Request, queue: QueueName, body: QueueChange) -> QueueSettings:
    """Set the limits of a queue for all workers together. Null removes a limit. Running jobs
    finish.
    """
    check_queue(queue)
    limits = {name: getattr(body, name) for name in body.model_fields_set}
    changes = queue_limits(
        limits.get("max_running", UNCHANGED),
        limits.get("rate_limit", UNCHANGED),
        limits.get("rate_period_s"),
        period_field="rate_period_s",
    )
    async with changing(request) as conn:
        return await service.set_limits(conn, queue, changes)


@router.post("/{queue:name}/pause", summary="Pause", response_model=QueueState)
@needs(Right.CHANGE)
async def pause_queue(
    request: Request, queue: QueueName, body: Reason = NO_REASON
) -> QueueSettings:
    """Pause a queue. Running jobs finish. Pausing it again keeps the first actor and reason."""
    async with changing(request, urgent=True) as conn:
        return await service.pause(conn, queue, actor_of(request).name, body.reason)


@router.post(
    "/{queue:name}/resume", summary="Resume", response_model=QueueState, responses=problems(404)
)
@needs(Right.CHANGE)
async def resume_queue(
    request: Request, queue: QueueName, body: Reason = NO_REASON
) -> QueueSettings:
    """Resume a queue. Returns 404 for a queue that was never paused or configured."""
    async with changing(request) as conn:
        return await service.resume(conn, queue, reason=body.reason, hint=_LIST_HINT)


@router.post(
    "/{queue:name}/drain", summary="Drain", response_model=Drained, responses=problems(404)
)
@needs(Right.CHANGE)
async def drain_queue(request: Request, queue: QueueName, body: Reason = NO_REASON) -> Drained:
    """Cancel all waiting jobs of a queue with a batch operation. Running jobs finish.

    Waits for some seconds. If `more` is true, repeat the request.
    """
    async with reading(request) as conn:
        await service.require(conn, queue, hint=_LIST_HINT)
    result = await drain(request, queue, body.reason)
    return Drained(queue=queue, drained=result.changed, more=result.more)
