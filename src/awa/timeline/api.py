"""The HTTP API of the timeline."""

from typing import Annotated, Any

from fastapi import Depends, Query, Request, Response

from awa.core.checks import PAGE_DEFAULT_ROWS
from awa.core.formats.tables import CSV, NDJSON
from awa.timeline import service
from awa.timeline.service import EventFilter
from awa.timeline.wording import ACTIONS, TYPES
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.fleet import target_of
from awa.toolkit.http.openapi import page_of
from awa.toolkit.http.responses import download, downloads, format_of, page_response
from awa.toolkit.http.route import Cursor, Limit, api_router

router = api_router("/api/events", "timeline")

_EVENT: dict[str, Any] = {
    "id": 17,
    "at": "2026-06-01T09:30:00Z",
    "actor": "on-call",
    "login": "awa",
    "action": "queue.paused",
    "subject": "email",
    "description": "Paused the queue email",
    "queues": ["email"],
    "reason": "the provider is down",
    "details": {},
}
_TIME = "a time with a UTC offset, or a duration before now such as 2h"


async def conditions(
    *,
    since: Annotated[str | None, Query(description=_TIME)] = None,
    until: Annotated[str | None, Query(description=_TIME)] = None,
    actor: Annotated[str | None, Query(description="an actor or a database user")] = None,
    queue: Annotated[str | None, Query(description="only events that name this queue")] = None,
    action: Annotated[str | None, Query(json_schema_extra={"enum": [*TYPES, *ACTIONS]})] = None,
    subject: Annotated[str | None, Query(description="the name or id of what changed")] = None,
) -> EventFilter:
    """Return the conditions of the query."""
    return EventFilter.parse(since, until, actor=actor, queue=queue, action=action, subject=subject)


Conditions = Annotated[EventFilter, Depends(conditions)]


@router.get(
    "", summary="List", response_model=page_of("TimelinePage", _EVENT, "Events, newest first.")
)
@needs(Right.READ)
async def list_events(
    request: Request,
    conditions: Conditions,
    limit: Limit = PAGE_DEFAULT_ROWS,
    cursor: Cursor = None,
) -> Response:
    """List who changed what, when and why, newest first."""
    page = await service.page(target_of(request), conditions, limit=limit, cursor=cursor)
    return page_response(request, page)


_EXAMPLES = {
    CSV: "at,actor,action\r\n2026-06-01T09:30:00+00:00,on-call,queue.paused\r\n",
    NDJSON: '{"at":"2026-06-01T09:30:00Z","actor":"on-call","action":"queue.paused"}\n',
}


@downloads(router, "/export", "the events, streamed", _EXAMPLES)
@needs(Right.READ)
async def export_events(request: Request, conditions: Conditions) -> Response:
    """Download all matching events, newest first."""
    form = format_of(request)
    return download("events", form, await service.export(target_of(request), conditions, form))
