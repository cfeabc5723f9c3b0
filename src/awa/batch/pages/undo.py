"""The pages that undo and continue an operation: a preview, and a form that submits it."""

from collections.abc import Awaitable, Callable
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from typing import Any

from fastapi import APIRouter, Request, Response

from awa.batch import kinds, service
from awa.batch.api.operations import check_may_continue, limits_of
from awa.batch.kinds.base import UNDO
from awa.batch.kinds.undo import undo_spec
from awa.batch.pages import check as pages
from awa.batch.pages.check import Refusal, form_context, submit_checked
from awa.batch.pages.next_steps import after_undo
from awa.batch.preview.outline import with_fixed_search
from awa.batch.request import holds, wording
from awa.batch.request.options import inherited
from awa.batch.request.plan import PlanSubject
from awa.batch.request.records import chains
from awa.batch.request.records.parts import as_known
from awa.batch.rows import Preview
from awa.batch.submit.continuation import (
    Continuation,
    preview_continuation,
    submit_continuation,
)
from awa.batch.submit.undo import preview_undo, undo
from awa.core.errors import Conflict, TooSlow, ValidationError
from awa.core.query.searching import search, search_text
from awa.toolkit.console.pages import PageRoute
from awa.toolkit.console.render import render
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.fleet import target_of
from awa.toolkit.http.forms import Form, read_form
from awa.toolkit.http.shares import Use

router = APIRouter(route_class=PageRoute, include_in_schema=False)


@router.get("/operations/{operation_id}/undo")
@needs(Right.PREVIEW)
async def check_undo(
    request: Request, operation_id: str, q: str = "", also_ran: str = ""
) -> Response:
    """Show what would be restored."""
    return await _undo_page(request, operation_id, q, also_ran=bool(also_ran))


@router.post("/operations/{operation_id}/undo")
@needs(Right.CHANGE)
async def submit_undo(request: Request, operation_id: str) -> Response:
    """Submit what was checked, or show what has changed since and ask again."""
    form = await read_form(request)
    job_filter = _search(form.get("q")).filter
    also_ran = "also_ran" in form
    async with target_of(request) as target:
        await check_may_continue(request, target, operation_id)
        spec = undo_spec(await service.get(target, operation_id), also_ran=also_ran)
    submit = partial(undo, id_or_prefix=operation_id, filter=job_filter, also_ran=also_ran)
    outcome = await _submit(request, form, PlanSubject(UNDO, job_filter, spec), submit)
    if isinstance(outcome, Response):
        return outcome
    return await _undo_page(
        request, operation_id, form.get("q"), also_ran=also_ran, form=form, refusal=outcome
    )


def _search(text: str) -> search.Search:
    return search.parse_for_change(text, now=datetime.now(UTC))


async def _undo_page(
    request: Request, operation_id: str, q: str, *, also_ran: bool, **posted: Any
) -> Response:
    hidden = {"also_ran": "1"} if also_ran else {}
    context: dict[str, Any] = {"q": q, "also_ran": also_ran, "hidden": hidden}
    context["kept"] = request.query_params
    try:
        typed = _search(q)
    except ValidationError as error:
        return await _page(request, operation_id, "undo", None, context | {"problem": error})
    job_filter = typed.filter
    context["typed"] = typed
    if job_filter.given():  # with absolute times, which mean the same at the submission
        hidden["q"] = search_text.write(job_filter)
    preview = partial(preview_undo, filter=job_filter, also_ran=also_ran)
    context["commands"] = pages.undo_commands(request, operation_id, job_filter.to_json(), also_ran)
    return await _page(request, operation_id, "undo", preview, context, **posted)


@router.get("/operations/{operation_id}/continue")
@needs(Right.PREVIEW)
async def check_continuation(request: Request, operation_id: str) -> Response:
    """Show what a continuation would change, with the options that it keeps."""
    return await _continuation_page(request, operation_id)


@router.post("/operations/{operation_id}/continue")
@needs(Right.CHANGE)
async def continue_operation(request: Request, operation_id: str) -> Response:
    """Submit what was checked, or show what has changed since and ask again."""
    form = await read_form(request)
    async with target_of(request) as target:
        await check_may_continue(request, target, operation_id)
        subject = await (await Continuation.of(target, operation_id)).subject(target)
    outcome = await _submit(
        request, form, subject, partial(submit_continuation, id_or_prefix=operation_id)
    )
    if isinstance(outcome, Response):
        return outcome
    return await _continuation_page(request, operation_id, form=form, refusal=outcome)


async def _continuation_page(
    request: Request, operation_id: str, form: Form | None = None, **posted: Any
) -> Response:
    async with target_of(request) as target:
        kept_options = inherited(await service.get(target, operation_id))
    context: dict[str, Any] = {
        "hidden": {},
        "commands": pages.continuation_commands(request, operation_id),
    }
    trial = kept_options.get("trial") or {}
    options = {**kept_options, "trial": trial.get("jobs"), "min_success": trial.get("min_success")}
    context["kept"] = {name: str(value or "") for name, value in options.items()}
    preview = partial(preview_continuation, with_rivals=True)
    return await _page(request, operation_id, "continue", preview, context, form=form, **posted)


async def _submit(
    request: Request, form: Form, subject: PlanSubject, submit: Callable[..., Any]
) -> Response | Refusal:
    try:
        return await submit_checked(request, form, subject, submit, confirms_all=True)
    except Conflict:  # another user was first, and the page says so
        return Refusal(409)


async def _page(
    request: Request,
    operation_id: str,
    step: str,
    preview: Callable[..., Awaitable[Preview]] | None,
    context: dict[str, Any],
    *,
    form: Form | None = None,
    refusal: Refusal = pages.NOT_SUBMITTED,
) -> Response:
    check = None
    refused = None
    limits = limits_of(request) | {"max_ms": pages.CHECK_MAX_MS}
    async with target_of(request, Use.SEARCH) as target:
        operation = await service.get(target, operation_id)
        chain = (
            chains.OperationChain([])
            if operation["undo_of"]
            else await chains.of(target, operation)
        )
        try:
            if preview is not None:
                spec = (
                    kinds.parse(UNDO, undo_spec(operation))
                    if step == "undo"
                    else kinds.parse(operation["op_kind"], operation["spec"])
                )
                read_preview = partial(preview, target, operation_id, **limits)
                check = await pages.check(target, spec, read_preview)
                check = replace(check, preview=with_fixed_search(check.preview))
                if step == "continue":
                    choice = None if form is None else holds.from_form(form)
                    check = check.with_hold(choice, holds.chosen_for(operation))
        except (Conflict, ValidationError) as error:
            refused = error.message
        except TooSlow:
            pass  # the page shows that
    next_steps = {}
    if check and step == "undo":
        next_steps = after_undo(request, chain, operation["id"], check.preview)
    return render(
        request,
        "batch/undo_operation.html",
        status=refusal.status if preview else 422,
        step=step,
        operation=operation,
        title=wording.headline(as_known(operation)),
        refused=refused,
        is_move=undo_spec(operation)["op_kind"] == "move_queue",
        next_steps=next_steps,
        **form_context(request, form, refusal, check, context.get("kept", {})) | context,
    )
