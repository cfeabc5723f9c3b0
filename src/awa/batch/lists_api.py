"""The HTTP API for the values of an operation's list that matched nothing."""

from fastapi import Request, Response

from awa.batch import lists, rows, service
from awa.core.tables import CSV
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import with_etag
from awa.toolkit.http.fleet import reading_all, with_gaps
from awa.toolkit.http.openapi import as_text, fields_of, problems, shown
from awa.toolkit.http.route import OperationId, api_router

router = api_router("/api/batch-ops", "batch operations")

_EXAMPLE = "order_id,reason\r\n17,no_job\r\n"


class Unmatched(fields_of(rows.Unmatched)):  # type: ignore[misc]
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
    async with reading_all(request) as target:
        report = await service.unmatched(target, id)
    return with_etag(request, with_gaps(request, {**report}))


@router.get(
    "/{id}/unmatched.csv",
    summary="Unmatched values as CSV",
    response_class=Response,
    responses=problems(404, 409) | as_text("text/csv", _EXAMPLE, "each value with its reason"),
)
@needs(Right.READ)
async def unmatched_csv(request: Request, id: OperationId) -> Response:
    """Download the unmatched values. Cells that look like formulas begin with an apostrophe."""
    async with reading_all(request) as target:
        return download(await service.unmatched(target, id))


def download(report: rows.Unmatched) -> Response:
    """Return a report as a file."""
    headers = {"Content-Disposition": 'attachment; filename="awa-unmatched.csv"'}
    return Response(lists.as_csv(report), media_type=CSV.media_type, headers=headers)
