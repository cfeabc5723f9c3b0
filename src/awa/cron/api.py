"""The HTTP API of schedules."""

from typing import Annotated, Any

from fastapi import Path, Query, Request, Response
from pydantic import BaseModel, Field, StrictBool, StrictStr

from awa.core.checks import PAGE_DEFAULT_ROWS, PAGE_MAX_ROWS
from awa.core.db.run import Connection
from awa.cron import backfill, bulk_changes, history, service
from awa.cron.backfill import Backfill
from awa.cron.bulk_changes import Action, Change, CronChange
from awa.cron.schedule import check_schedule_name
from awa.cron.service import CronJob
from awa.cron.times import pause_time
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import actor_of, changing, reading, served, with_etag
from awa.toolkit.http.fleet import target_of
from awa.toolkit.http.openapi import JOB, NO_REASON, Reason, like, page_of, shown
from awa.toolkit.http.route import Limit, NameCursor, api_router
from awa.toolkit.http.shares import Use

router = api_router("/api/cron", "schedules")

ScheduleName = Annotated[str, Path(examples=["daily-report"])]
SCHEDULE: dict[str, Any] = {
    "name": "daily-report",
    "app": "default",
    "cron_expr": "0 9 * * 1-5",
    "every_s": None,
    "description": "At 09:00 on Monday through Friday",
    "timezone": "Europe/Berlin",
    "missed": "coalesce",
    "jitter_s": 0,
    "offset_s": 0,
    "start_at": None,
    "end_at": None,
    "kind": "report",
    "queue": "reports",
    "priority": 2,
    "max_attempts": 25,
    "args": {"to": "ada@example.com"},
    "tags": None,
    "metadata": None,
    "ordering_key": None,
    "concurrency_key": None,
    "concurrency_limit": None,
    "unique_opts": None,
    "state": "active",
    "versions": 1,
    "next_fire_at": "2026-06-01T07:00:00Z",
    "next_fires": ["2026-06-01T07:00:00Z", "2026-06-02T07:00:00Z"],
    "last_tick_at": "2026-05-29T07:00:00Z",
    "fired_at": "2026-05-29T07:00:00.2Z",
    "fired_count": 12,
    "skipped_count": 0,
    "last_job_id": 41007,
    "last_job_state": "completed",
    "last_error": None,
    "paused_at": None,
    "paused_by": None,
    "retired_at": None,
    "declared_at": "2026-05-01T12:00:00Z",
    "created_at": "2026-05-01T12:00:00Z",
    "recorded_since": "2026-05-01T12:00:00Z",
    "now": "2026-05-31T12:00:00Z",
}
_HISTORY: dict[str, Any] = SCHEDULE | {
    "ticks": [
        {
            "tick": "2026-05-29T07:00:00Z",
            "state": "run",
            "job_id": 41007,
            "job_state": "completed",
            "backfilled_at": None,
        }
    ],
    "has_older_ticks": True,
    "counted_ticks": 20,
    "missed_ticks": 2,
    "first_missed_at": "2026-05-26T07:00:00Z",
}
_BACKFILL: dict[str, Any] = {
    "name": "daily-report",
    "timezone": "Europe/Berlin",
    "kind": "report",
    "queue": "reports",
    "since": "2026-05-24T22:00:00Z",
    "until": "2026-05-31T12:00:00Z",
    "ticks": ["2026-05-26T07:00:00Z", "2026-05-27T07:00:00Z"],
    "recorded": 3,
    "job_ids": [],
    "queued": 0,
}
_CHANGE: dict[str, Any] = {
    "action": "pause",
    "count": 1,
    "unchanged": 0,
    "declared": 0,
    "sample": [{"name": "report-42", "kind": "report", "queue": "reports"}],
}
_TIME = "a time, a date in the schedule's zone, or a duration before now such as 3d"


class TickRange(BaseModel):
    """A range of ticks, with both ends included."""

    model_config = shown({"since": "2026-05-25"})

    since: StrictStr = Field(description=_TIME)
    until: StrictStr | None = Field(None, description=f"{_TIME}; now by default")


class BackfillBody(TickRange):
    """The ticks to backfill, and why."""

    model_config = shown({"since": "2026-05-25", "reason": "it was paused by mistake"})

    reason: StrictStr | None = None


class ChangeBody(BaseModel):
    """An action for the schedules with a `kind`, a `search` in their name, or both."""

    model_config = shown({"action": "pause", "kind": "report"})

    action: Action
    kind: StrictStr | None = None
    search: StrictStr | None = None
    to_kind: StrictStr | None = Field(None, description="for change; requires the role admin")
    to_queue: StrictStr | None = Field(None, description="for change")
    paused_since: StrictStr | None = Field(
        None, description="for resume: only schedules paused since this time, or an age such as 2h"
    )
    reason: StrictStr | None = None
    preview: StrictBool = Field(
        False, description="only return the count, the sample and a plan_token"
    )
    plan_token: StrictStr | None = Field(
        None, description="of a preview; only the schedules of that preview change"
    )


@router.get(
    "", summary="List", response_model=page_of("SchedulePage", SCHEDULE, "Schedules, by name.")
)
@needs(Right.READ)
async def list_schedules(
    request: Request,
    *,
    limit: Limit = PAGE_DEFAULT_ROWS,
    cursor: NameCursor = None,
    retired: Annotated[
        bool, Query(description="include retired schedules, which no running program declares")
    ] = False,
    search: Annotated[str | None, Query(description="a part of the name")] = None,
    kind: Annotated[str | None, Query(description="the kind of their jobs")] = None,
) -> Response:
    """List schedules by name, with their next runs and the state of their last job."""
    async with reading(request) as conn:
        items, next_cursor = await service.page(
            conn, retired=retired, limit=limit, cursor=cursor, search=search, kind=kind
        )
    return with_etag(request, {"items": items, "next_cursor": next_cursor})


@router.patch("", summary="Change many", **like(_CHANGE, 409))
@needs(Right.CHANGE)
async def change_schedules(request: Request, body: ChangeBody) -> CronChange:
    """Pause or resume many schedules, or remove or change many dynamic schedules."""
    since = pause_time(body.paused_since)
    change = Change(body.action, body.kind, body.search, body.to_kind, body.to_queue, since)
    if body.preview:
        return await bulk_changes.apply(
            target_of(request), change, preview=True, plan_token=body.plan_token
        )
    return await apply_change(request, change, body.reason, body.plan_token)


async def apply_change(
    request: Request, change: Change, reason: str | None, plan_token: str | None
) -> CronChange:
    """Change many schedules. Only admins choose a task, which could reveal hidden arguments."""
    if change.to_kind:
        served(request).access.check_right(actor_of(request), Right.ADMIN)
    return await bulk_changes.apply(
        target_of(request, Use.CHANGE), change, reason=reason, plan_token=plan_token
    )


async def remove_one(
    request: Request, conn: Connection, name: str, reason: str | None = None
) -> CronJob:
    """Delete a schedule. Only admins may delete a schedule that was declared in code."""
    if await service.app_of(conn, check_schedule_name(name)):
        served(request).access.check_right(actor_of(request), Right.ADMIN)
    return await service.remove(conn, name, reason=reason)


@router.get("/{name:name}", summary="Get", **like(_HISTORY, 404))
@needs(Right.READ)
async def get_schedule(
    request: Request,
    name: ScheduleName,
    ticks: Annotated[
        int, Query(ge=1, le=PAGE_MAX_ROWS, description="maximum number of ticks")
    ] = history.SHOWN_TICKS,
    before: Annotated[str | None, Query(description=f"only earlier ticks: {_TIME}")] = None,
) -> Response:
    """Return a schedule with its last ticks: whether each has run, has failed or was missed."""
    async with reading(request) as conn:
        return with_etag(request, await history.get(conn, name, ticks=ticks, before=before))


@router.post(
    "/{name:name}/backfill/preview", summary="Preview a backfill", **like(_BACKFILL, 404, 409)
)
@needs(Right.READ)
async def preview_backfill(request: Request, name: ScheduleName, body: TickRange) -> Backfill:
    """Return the missed ticks of a range, and change nothing."""
    async with reading(request) as conn:
        return await backfill.preview(conn, name, body.since, body.until)


@router.post(
    "/{name:name}/backfill",
    summary="Backfill",
    **like(_BACKFILL | {"job_ids": [41008, 41009]}, 404, 409),
)
@needs(Right.CHANGE)
async def backfill_schedule(request: Request, name: ScheduleName, body: BackfillBody) -> Backfill:
    """Enqueue a job for each missed tick of a range. Repeating the request adds no more jobs."""
    async with changing(request) as conn:
        return await backfill.backfill(conn, name, body.since, body.until, reason=body.reason)


@router.post("/{name:name}/pause", summary="Pause", **like(SCHEDULE, 404))
@needs(Right.CHANGE)
async def pause_schedule(request: Request, name: ScheduleName, body: Reason = NO_REASON) -> CronJob:
    """Pause a schedule. Pausing it again keeps the first actor."""
    async with changing(request) as conn:
        return await service.pause(conn, name, actor_of(request).name, reason=body.reason)


@router.post("/{name:name}/resume", summary="Resume", **like(SCHEDULE, 404))
@needs(Right.CHANGE)
async def resume_schedule(
    request: Request, name: ScheduleName, body: Reason = NO_REASON
) -> CronJob:
    """Resume a schedule with its next run. Ticks that it missed while paused aren't enqueued."""
    async with changing(request) as conn:
        return await service.resume(conn, name, reason=body.reason)


@router.post(
    "/{name:name}/trigger",
    summary="Trigger",
    **like(
        {"name": "daily-report", "job_id": JOB["id"], "queue": "reports", "insertion": "inserted"},
        404,
        409,
    ),
)
@needs(Right.CHANGE)
async def trigger_schedule(
    request: Request, name: ScheduleName, body: Reason = NO_REASON
) -> dict[str, Any]:
    """Enqueue the schedule's job now. This doesn't change its times, and a paused schedule stays
    paused.
    """
    async with changing(request) as conn:
        job = await service.trigger(conn, name, reason=body.reason)
    return {"name": name, "job_id": job.id, "queue": job.queue, "insertion": job.insertion}


@router.delete("/{name:name}", summary="Remove", **like(SCHEDULE, 404, 409))
@needs(Right.CHANGE)
async def remove_schedule(request: Request, name: ScheduleName) -> CronJob:
    """Delete a dynamic schedule, but not its jobs. Admins can also delete a retired schedule."""
    async with changing(request) as conn:
        return await remove_one(request, conn, name)
