"""The HTTP API for the results of each job, the unmatched values and the events of an operation."""

from collections.abc import AsyncIterator, Iterable
from typing import Annotated, Any
from uuid import UUID

from fastapi import Header, Query, Request, Response
from pydantic import BaseModel, Field

from awa.batch import rows, service
from awa.batch.operation import ItemState
from awa.batch.preview.counting import list_reports
from awa.batch.report import progress
from awa.batch.report.progress import Progress
from awa.batch.request.records import read
from awa.batch.request.records.short_ids import resolve
from awa.batch.rows import Item
from awa.core.checks import PAGE_DEFAULT_ROWS
from awa.core.formats.tables import CSV, NDJSON
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import ServerContext, reading, served, with_etag
from awa.toolkit.http.fleet import databases_of, target_of, with_gaps
from awa.toolkit.http.openapi import as_text, fields_of, problems, shown
from awa.toolkit.http.responses import download, downloads, format_of, page_response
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
    async with target_of(request) as target:
        operation_id = await resolve(target, id)
    if last_event_id and last_event_id.endswith(_DONE):
        return Response(status_code=204)

    async def read_again(before: Progress | None) -> Progress:
        async with databases_of(context, ServerContext.reading, {}) as target:
            return await progress.read_progress(target, operation_id, before)

    context = served(request)
    topic = Topic(("batch operation", operation_id), read_again, POLL_INTERVAL_S)
    return EventStream(request, topic, ProgressEvents(operation_id, last_event_id))


class ProgressEvents:
    """Remembers what a client has received."""

    def __init__(self, operation_id: UUID, last_event_id: str | None) -> None:
        self._operation_id = operation_id
        self._sent_id = _number(last_event_id)
        self._sent: dict[str, Any] | None = None

    def __call__(self, latest: Progress) -> Iterable[Event]:
        """Return the events that the client hasn't received."""
        for event in latest.events:
            if event["id"] > self._sent_id:
                self._sent_id = event["id"]
                yield Event("transition", event, str(self._sent_id))
        operation = latest.as_document()
        if operation is None:
            deleted = {"id": str(self._operation_id)}
            yield Event("gone", deleted, f"{self._sent_id}{_DONE}", last=True)
            return
        if operation != self._sent:
            self._sent = operation
            yield Event("progress", operation, str(self._sent_id))
        if latest.is_over:
            yield Event("done", operation, f"{self._sent_id}{_DONE}", last=True)


def _number(last_event_id: str | None) -> int:
    """Return the id of the last received event, or 0 if it isn't one of ours."""
    text = last_event_id or ""
    return int(text) if text.isascii() and text.isdecimal() and len(text) < 19 else 0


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


@router.get("/{id}/items", summary="Items", response_model=ItemPage, responses=problems(404))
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
    async with target_of(request) as target:
        page = await service.items_page(
            target, id, outcome=outcome, reason=reason, limit=limit, cursor=cursor
        )
    return page_response(request, page)


REPORT_PAGE_ROWS = 1_000
_COLUMNS = ("job_id", "state", "reason", "error", "processed_at", "before")
_JOB_COLUMNS = ("job_state", "job_queue", "job_priority", "job_attempt", "job_finalized_at")
_EXAMPLES = {
    CSV: "job_id,state,reason,error,processed_at,before\r\n"
    "41007,skipped,claimed,,2026-06-01T09:30:05Z,\r\n",
    NDJSON: '{"job_id":41007,"state":"skipped","reason":"claimed","error":null}\n',
}


@downloads(router, "/{id}/report", "the report, streamed", _EXAMPLES, 404)
@needs(Right.READ)
async def report(
    request: Request,
    id: OperationId,
    *,
    outcome: Outcome = None,
    reason: Reason = None,
    with_jobs: WithJobs = False,
) -> Response:
    """Download all items."""
    form = format_of(request)
    names = _COLUMNS + _JOB_COLUMNS if with_jobs else _COLUMNS

    # Each page has its own transaction, because a snapshot that lasts for a whole download would
    # prevent the truncation of old ring slots. The items of an ended operation don't change.
    async def page(after: int) -> list[Item]:
        async with reading(request) as conn:
            part = await resolve(conn, id), after, REPORT_PAGE_ROWS
            return await read.items(
                conn, *part, outcome=outcome, reason=reason, with_jobs=with_jobs
            )

    async def blocks(items: list[Item]) -> AsyncIterator[bytes]:
        yield form.head(names)
        while items:
            yield form.rows(items, names)
            items = await page(items[-1]["job_id"]) if len(items) == REPORT_PAGE_ROWS else []

    # Read before the response starts, so that an unknown operation returns 404.
    return download(f"operation-{id}", form, blocks(await page(0)))


_UNMATCHED = "order_id,reason\r\n17,no_job\r\n"


class Unmatched(
    fields_of(rows.Unmatched, without=["similar"], optional=["other_list"])  # type: ignore[misc]
):
    """The values or ids of a list that select no job."""

    model_config = shown(
        {"path": "order_id", "no_job": ["17"], "not_eligible": ["18"], "unchecked": []}
    )


@router.get(
    "/{id}/unmatched",
    summary="Unmatched values",
    response_model=Unmatched,
    responses=problems(404, 409),
)
@needs(Right.READ)
async def unmatched(request: Request, id: OperationId) -> Response:
    """List the values or ids of an operation's list for which its scan found no job to change."""
    async with target_of(request) as target:
        report = await service.unmatched(target, id)
    return with_etag(request, with_gaps(request, {**report}))


@router.get(
    "/{id}/unmatched.csv",
    summary="Unmatched values as CSV",
    response_class=Response,
    responses=problems(404, 409) | as_text("text/csv", _UNMATCHED, "each value with its reason"),
)
@needs(Right.READ)
async def unmatched_csv(request: Request, id: OperationId) -> Response:
    """Download the unmatched values. Cells that look like formulas begin with an apostrophe."""
    async with target_of(request) as target:
        return unmatched_file(await service.unmatched(target, id))


def unmatched_file(report: rows.Unmatched) -> Response:
    """Return a report as a file."""
    headers = {"Content-Disposition": 'attachment; filename="awa-unmatched.csv"'}
    return Response(list_reports.as_csv(report), media_type=CSV.media_type, headers=headers)
