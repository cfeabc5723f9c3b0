"""The page that submits a fleet's operation to the databases that were unreachable."""

from fastapi import APIRouter, Request, Response

from awa.batch import kinds, service
from awa.batch.api.models import MissingRequest
from awa.batch.api.operations import preview_missing, submit_missing
from awa.batch.pages.check import PLAN_FIELD, Check
from awa.batch.pages.next_steps import why_not_continue
from awa.batch.preview.outline import jobs_to_change, with_fixed_search
from awa.batch.request import wording
from awa.core.errors import Conflict
from awa.core.units.formatting import quantity
from awa.toolkit.console.pages import PageRoute, go, is_confirmed, must_be_typed
from awa.toolkit.console.render import render
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.fleet import target_of
from awa.toolkit.http.forms import read_form

router = APIRouter(route_class=PageRoute, include_in_schema=False)


@router.get("/operations/{operation_id}/missing")
@needs(Right.PREVIEW)
async def check(request: Request, operation_id: str) -> Response:
    """Show what the missing parts would change."""
    return await _page(request, operation_id)


@router.post("/operations/{operation_id}/missing")
@needs(Right.CHANGE)
async def submit(request: Request, operation_id: str) -> Response:
    """Submit what was previewed, or show why not."""
    form = await read_form(request)
    previewed_jobs = form.get("seen")[:20]
    if not (previewed_jobs.isdecimal() and is_confirmed(form, int(previewed_jobs))):
        return await _page(request, operation_id, 422, "the number doesn't match")
    try:
        await submit_missing(request, operation_id, MissingRequest(plan_token=form.get(PLAN_FIELD)))
    except Conflict as error:
        return await _page(request, operation_id, 409, error.message)
    return go(request, "/operations/{}", operation_id, notice="Submitted.")


async def _page(
    request: Request, operation_id: str, status: int = 200, refusal: str = ""
) -> Response:
    preview = with_fixed_search(await preview_missing(request, operation_id))
    async with target_of(request) as target:
        operation = await service.get(target, operation_id)
    spec = kinds.parse(operation["op_kind"], operation["spec"])
    jobs = jobs_to_change(preview)
    button = f"Change {quantity(jobs)} in {', '.join(preview['databases'])}"
    return render(
        request,
        "batch/missing_parts.html",
        status=status,
        operation=operation,
        cannot_continue=why_not_continue(request, operation),
        title=wording.headline(operation),
        check=Check(preview, button, spec, wording.effects(spec, jobs)),
        must_be_typed=must_be_typed(jobs),
        refusal=refusal,
    )
