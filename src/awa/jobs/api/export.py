"""The HTTP API that exports jobs."""

from typing import Annotated

from fastapi import Query, Request, Response
from fastapi.responses import StreamingResponse

from awa.core.db.reading import clock
from awa.core.errors import Forbidden
from awa.core.masking import NO_MASK, Mask
from awa.core.tables import CSV, NDJSON, Format
from awa.jobs.api.models import FilterJson, SearchLine, from_query
from awa.jobs.export import Export
from awa.toolkit.fleet import each
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import actor_of, served
from awa.toolkit.http.fleet import reading_each
from awa.toolkit.http.openapi import as_text
from awa.toolkit.http.route import api_router
from awa.toolkit.http.tokens import Role

router = api_router("/api/jobs", "jobs")

Reveal = Annotated[bool, Query(description="include hidden values; requires the role admin")]


_JOBS = "the jobs, streamed; an error aborts it"


@router.get(
    "/export.ndjson",
    summary="Export as NDJSON",
    response_class=Response,
    responses=as_text(
        "application/x-ndjson", '{"id":41007,"kind":"send_email","args":{}}\n', _JOBS
    ),
)
@needs(Right.READ)
async def export_ndjson(
    request: Request, q: SearchLine = None, filter_json: FilterJson = None, reveal: Reveal = False
) -> Response:
    """Download the matching jobs, oldest first, as the lines that `awa enqueue --file` loads."""
    del q, filter_json  # `from_query` reads them
    return await _export(request, NDJSON, reveal=reveal)


@router.get(
    "/export.csv",
    summary="Export as CSV",
    response_class=Response,
    responses=as_text("text/csv", "id,kind,args\r\n41007,send_email,{}\r\n", _JOBS),
)
@needs(Right.READ)
async def export_csv(
    request: Request, q: SearchLine = None, filter_json: FilterJson = None, reveal: Reveal = False
) -> Response:
    """Download the matching jobs as CSV. Cells that look like formulas begin with an apostrophe."""
    del q, filter_json
    return await _export(request, CSV, reveal=reveal)


async def _export(request: Request, form: Format, *, reveal: bool) -> Response:
    if reveal and actor_of(request).role < Role.ADMIN:
        raise Forbidden(
            "only admins can export hidden values",
            hint="omit reveal, or use a token with the role admin",
            details={"reason": "role"},
        )
    databases = reading_each(request, search=True)
    given = from_query(request, max((await each(databases, clock)).values()))
    mask = NO_MASK if reveal else Mask.of(served(request).settings.masked_keys)
    export = await Export.begin(databases, given, form, mask)
    return StreamingResponse(
        export.blocks(),
        media_type=form.media_type,
        headers={"Content-Disposition": f'attachment; filename="awa-jobs.{form.suffix}"'},
    )
