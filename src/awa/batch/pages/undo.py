"""The page that undoes an operation: which jobs are still as it left them, and a form that
submits.
"""

from functools import partial
from typing import Any, Final

from fastapi import APIRouter, Request, Response

from awa.batch import service, wording
from awa.batch.api.operations import check_may_submit
from awa.batch.kinds.base import KINDS, UNDO
from awa.batch.kinds.undo import Undo, undo_spec
from awa.batch.pages import check as pages
from awa.batch.pages.check import Refusal, form_context, submit_checked, undo_commands
from awa.batch.records.parts import as_known
from awa.batch.rows import Operation
from awa.batch.selecting.plan import PlanSubject
from awa.batch.undoing.undo import preview_undo, undo
from awa.core.errors import Conflict, TooSlow, ValidationError
from awa.core.query.filter import JobFilter
from awa.toolkit.console.pages import PageRoute
from awa.toolkit.console.render import render
from awa.toolkit.fleet import Target
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import served
from awa.toolkit.http.fleet import target_of
from awa.toolkit.http.forms import Form, read_form
from awa.toolkit.http.shares import Use

_NOT_SUBMITTED: Final = Refusal()

router = APIRouter(route_class=PageRoute, include_in_schema=False)


@router.get("/operations/{operation_id}/undo")
@needs(Right.PREVIEW)
async def check_undo(request: Request, operation_id: str) -> Response:
    """Show what would be restored."""
    return await _page(request, operation_id)


@router.post("/operations/{operation_id}/undo")
@needs(Right.CHANGE)
async def submit_undo(request: Request, operation_id: str) -> Response:
    """Submit what was checked, or show what has changed since and ask again."""
    form = await read_form(request)
    async with target_of(request) as target:
        spec = undo_spec(await service.get(target, operation_id))
    if spec["op_kind"] in KINDS:
        check_may_submit(request, spec["op_kind"])

    async def submit_with(target: Target, **options: Any) -> Operation:
        return await undo(target, operation_id, **options)

    try:
        subject = PlanSubject(UNDO, JobFilter(), spec)
        outcome = await submit_checked(request, form, subject, submit_with)
    except Conflict:  # another user has undone it, and the page shows who
        outcome = Refusal(409)
    if isinstance(outcome, Response):
        return outcome
    return await _page(request, operation_id, form=form, refusal=outcome)


async def _page(
    request: Request,
    operation_id: str,
    *,
    form: Form | None = None,
    refusal: Refusal = _NOT_SUBMITTED,
) -> Response:
    check, refused = None, None
    limits, max_ms = served(request).settings.plan_limits, pages.CHECK_MAX_MS
    async with target_of(request, Use.SEARCH) as target:
        operation = await service.get(target, operation_id)
        preview = partial(preview_undo, target, operation_id, plan_limits=limits, max_ms=max_ms)
        try:
            check = await pages.check(target, Undo.parse(undo_spec(operation)), preview)
        except (Conflict, ValidationError) as error:
            refused = error.message
        except TooSlow:
            pass  # the page shows that
    return render(
        request,
        "batch/undo_operation.html",
        status=refusal.status,
        operation=operation,
        title=wording.headline(as_known(operation)),
        refused=refused,
        **form_context(request, form, refusal, check),
        commands=undo_commands(request, operation["id"]),
    )
