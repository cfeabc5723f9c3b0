"""The HTTP API that exports jobs."""

import json

from fastapi import Request, Response

from awa.core.formats.tables import CSV, NDJSON
from awa.jobs.api.models import FilterJson, Reveal, SearchLine, from_query, mask_unless
from awa.jobs.export import Export
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.fleet import target_of
from awa.toolkit.http.responses import download, downloads, format_of
from awa.toolkit.http.route import api_router
from awa.toolkit.http.shares import Use

router = api_router("/api/jobs", "jobs")

_EXAMPLES = {
    NDJSON: '{"id":41007,"kind":"send_email","args":{}}\n',
    CSV: "id,kind,args\r\n41007,send_email,{}\r\n",
}


@downloads(router, "/export", "the jobs, streamed; an error aborts it", _EXAMPLES)
@needs(Right.READ)
async def export(
    request: Request, q: SearchLine = None, filter_json: FilterJson = None, reveal: Reveal = False
) -> Response:
    """Download the matching jobs, oldest first. `awa enqueue --file` loads the NDJSON.

    The header `Awa-Warnings` has a JSON list of remarks if values of a list select no job.
    """
    del q, filter_json  # `from_query` reads them
    mask = mask_unless(request, reveal, "export")
    form = format_of(request)
    databases = target_of(request, Use.SEARCH)
    jobs = await Export.begin(databases, await from_query(request, databases), form, mask)
    response = download("jobs", form, jobs.blocks())
    if jobs.warnings:
        response.headers["Awa-Warnings"] = json.dumps(jobs.warnings)
    return response
