"""The HTTP API for the results of each job, and the events of an operation."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from typing import Annotated, Any
from uuid import UUID

from fastapi import Header, Query, Request, Response
from fastapi.responses import StreamingResponse
from pydantic import BaseModel, Field

from awa.batch import progress, report, service
from awa.batch.operation import ItemState
from awa.batch.progress import Progress
from awa.batch.short_ids import resolve
from awa.core import tables
from awa.core.checks import PAGE_DEFAULT_ROWS
from awa.core.db.run import Row
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import ServerContext, reading, served, with_etag
from awa.toolkit.http.fleet import databases_of, reading_all, with_gaps
from awa.toolkit.http.openapi import as_text, problems, shown
from awa.toolkit.http.route import Cursor, Limit, OperationId, api_router
from awa.toolkit.http.sse import MEDIA_TYPE, Event, EventStream
from awa.toolkit.http.watch import Topic

router = api_router("/api/batch-ops", "batch operations")

POLL_INTERVAL_S = 1.0
_DONE = "-done"
_EXAMPLE = """retry: 2000

event: transition
id: 2
data: {"id":2,"actor":null,"from_state":"scanning","to_state":"running","at":"2026-06-01T09:30:02Z"}

event: progress
id: 2
data: {"state":"running","total_matched":47000,"processed":12000,"pending":34969}
"""


@router.get(
    "/{id}/events",
    summary="Live events",
    response_class=Response,
    responses=problems(404, 429)
    | as_text(MEDIA_TYPE, _EXAMPLE, "server-sent events until the operation ends")
    | {
        204: {
            "description": "the operation has ended and the client has received its last event; "
            "browsers stop reconnecting"
        },
    },
)
@needs(Right.READ)
async def watch_operation(
    request: Request,
    id: OperationId,
    last_event_id: Annotated[
        str | None, Header(max_length=100, description="the last event that the browser received")
    ] = None,
) -> Response:
    """Send `transition` and `progress` events, and at the end `done` (or `gone` after a deletion).

    All clients share one query per second. `transition` events have ids, so a reconnecting browser
    gets what it missed.
    """
    async with reading_all(request) as target:
        operation_id = await resolve(target, id)
    if last_event_id and last_event_id.endswith(_DONE):
        return Response(status_code=204)

    async def read(before: Progress | None) -> Progress:
        if context.members:
            databases = databases_of(context, ServerContext.reading, {})
            return await progress.read_progress(databases, operation_id, before)
        async with context.reading() as target:
            return await progress.read_progress(target, operation_id, before)

    context = served(request)
    topic = Topic(("batch operation", operation_id), read, POLL_INTERVAL_S)
    return EventStream(request, topic, ProgressEvents(operation_id, last_event_id))


class ProgressEvents:
    """Remembers what a client has received."""

    def __init__(self, operation_id: UUID, last_event_id: str | None) -> None:
        self._operation_id = operation_id
        self._sent_id = _number(last_event_id)
        self._sent: dict[str, Any] | None = None

    def __call__(self, seen: Progress) -> Iterable[Event]:
        """Return the events that the client hasn't received."""
        for event in seen.events:
            if event["id"] > self._sent_id:
                self._sent_id = event["id"]
                yield Event("transition", event, str(self._sent_id))
        operation = seen.as_document()
        if operation is None:
            gone = {"id": str(self._operation_id)}
            yield Event("gone", gone, f"{self._sent_id}{_DONE}", last=True)
            return
        if operation != self._sent:
            self._sent = operation
            yield Event("progress", operation, str(self._sent_id))
        if seen.is_over:
            yield Event("done", operation, f"{self._sent_id}{_DONE}", last=True)


def _number(last_event_id: str | None) -> int:
    """Return the id of the last received event, or 0 if it isn't one of ours."""
    given = last_event_id or ""
    return int(given) if given.isascii() and given.isdecimal() and len(given) < 19 else 0


REASON_CODE_MAX_CHARS = 200

Outcome = Annotated[ItemState | None, Query(description="only items with this outcome")]
Reason = Annotated[
    str | None,
    Query(
        max_length=REASON_CODE_MAX_CHARS, description="only items with this reason, such as claimed"
    ),
]
WithJobs = Annotated[
    bool,
    Query(description="include the current state of each job; takes about twenty times as long"),
]
_ITEM: dict[str, Any] = {
    "operation_id": "0d8f2f8e-4a39-4a7c-9a53-0a4e7b1c9f10",
    "job_id": 41007,
    "state": "skipped",
    "reason": "claimed",
    "error": None,
    "processed_at": "2026-06-01T09:30:05Z",
    "before": None,
}


class ItemPage(BaseModel):
    """A page of items, by job id."""

    model_config = shown({"items": [_ITEM], "next_cursor": None})

    items: list[dict[str, Any]] = Field(
        description="operation_id, job_id, state (pending, processed, skipped, errored), reason, "
        "error, processed_at, and before (the previous values)"
    )
    next_cursor: str | None


@router.get(
    "/{id}/items",
    summary="Items",
    response_model=ItemPage,
    responses=problems(404),
)
@needs(Right.READ)
async def list_items(
    request: Request,
    id: OperationId,
    *,
    outcome: Outcome = None,
    reason: Reason = None,
    limit: Limit = PAGE_DEFAULT_ROWS,
    cursor: Cursor = None,
) -> Response:
    """List the result of each job of an operation, by job id."""
    async with reading_all(request) as target:
        items, next_cursor = await service.items_page(
            target, id, outcome=outcome, reason=reason, limit=limit, cursor=cursor
        )
    return with_etag(request, with_gaps(request, {"items": items, "next_cursor": next_cursor}))


_CSV = (
    "job_id,state,reason,error,processed_at,before\r\n"
    "41007,skipped,claimed,,2026-06-01T09:30:05Z,\r\n"
)
_NDJSON = '{"job_id":41007,"state":"skipped","reason":"claimed","error":null}\n'


_REPORT = "the report, streamed"


@router.get(
    "/{id}/report.csv",
    summary="Report as CSV",
    response_class=Response,
    responses=problems(404) | as_text("text/csv", _CSV, _REPORT),
)
@needs(Right.READ)
async def report_csv(
    request: Request,
    id: OperationId,
    *,
    outcome: Outcome = None,
    reason: Reason = None,
    with_jobs: WithJobs = False,
) -> Response:
    """Download all items as CSV. Cells that look like formulas begin with an apostrophe."""
    return await _report(
        request, tables.CSV, id, outcome=outcome, reason=reason, with_jobs=with_jobs
    )


@router.get(
    "/{id}/report.ndjson",
    summary="Report as NDJSON",
    response_class=Response,
    responses=problems(404) | as_text("application/x-ndjson", _NDJSON, _REPORT),
)
@needs(Right.READ)
async def report_ndjson(
    request: Request,
    id: OperationId,
    *,
    outcome: Outcome = None,
    reason: Reason = None,
    with_jobs: WithJobs = False,
) -> Response:
    """Download all items as NDJSON."""
    return await _report(
        request, tables.NDJSON, id, outcome=outcome, reason=reason, with_jobs=with_jobs
    )


async def _report(
    request: Request,
    form: tables.Format,
    operation_id: str,
    *,
    outcome: str | None,
    reason: str | None,
    with_jobs: bool,
) -> Response:
    async def page(after: int) -> list[Row]:
        async with reading(request) as conn:
            return await report.page(
                conn,
                await resolve(conn, operation_id),
                outcome=outcome,
                reason=reason,
                with_jobs=with_jobs,
                after=after,
            )

    # Read before the response starts, so that an unknown operation returns 404.
    first = await page(0)
    name = f"awa-operation-{operation_id}.{form.suffix}"
    return StreamingResponse(
        _body(form, report.columns(with_jobs=with_jobs), first, page),
        media_type=form.media_type,
        headers={"Content-Disposition": f'attachment; filename="{name}"'},
    )


async def _body(
    form: tables.Format,
    names: Sequence[str],
    rows: list[Row],
    page: Callable[[int], Awaitable[list[Row]]],
) -> AsyncIterator[bytes]:
    """Yield the report page by page, without holding a connection."""
    yield form.head(names)
    while rows:
        yield form.rows(rows, names)
        full = len(rows) == report.PAGE_ROWS
        rows = await page(rows[-1]["job_id"]) if full else []
