"""The HTTP API of batch operations."""

import time
from typing import Annotated, Any

from fastapi import Body, Query, Request, Response

from awa.batch import kinds, rows, service
from awa.batch.api.models import (
    ContinueRequest,
    Hold,
    MissingRequest,
    MomentOrUnixTime,
    Operation,
    OperationChange,
    OperationPage,
    Preview,
    PreviewRequest,
    Purged,
    SubmitRequest,
    UndoRequest,
)
from awa.batch.kinds.base import KINDS
from awa.batch.kinds.undo import undo_spec
from awa.batch.operation import OperationState, operation_changes
from awa.batch.preview.preview import preview
from awa.batch.request.options import PACE_LABELS
from awa.batch.run import retention
from awa.batch.submit.continuation import preview_continuation, submit_continuation
from awa.batch.submit.submit import confirm_hold, submit
from awa.batch.submit.undo import located, preview_undo, undo
from awa.core.checks import PAGE_DEFAULT_ROWS
from awa.core.errors import invalid_field
from awa.core.logs import Log
from awa.core.query.filter import JobFilter
from awa.toolkit.fleet import Target
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import actor_of, changing, served, with_etag
from awa.toolkit.http.fleet import target_of
from awa.toolkit.http.forms import off_loop
from awa.toolkit.http.openapi import NO_REASON, Reason, problems
from awa.toolkit.http.responses import page_response
from awa.toolkit.http.route import Cursor, Limit, OperationId, api_router
from awa.toolkit.http.shares import Use

router = api_router("/api/batch-ops", "batch operations")


@router.get("/hold", summary="Show whether all operations are frozen", response_model=Hold)
@needs(Right.READ)
async def get_hold(request: Request) -> Response:
    """Return whether all operations are held, and by whom, since when and why."""
    async with target_of(request) as target:
        return with_etag(request, await service.present_hold(target))


@router.post("/hold", summary="Freeze all", response_model=Hold, responses=problems(409))
@needs(Right.CHANGE)
async def hold_operations(request: Request, body: Reason = NO_REASON) -> rows.Hold:
    """Hold all operations after their current chunks. Jobs still run.

    Operations can be submitted, paused and stopped meanwhile. Returns 409 if they are frozen
    already.
    """
    async with target_of(request, Use.URGENT) as target:
        return await service.hold_all(target, actor=actor_of(request).name, reason=body.reason)


@router.post("/release", summary="Unfreeze all", response_model=Hold, responses=problems(409))
@needs(Right.CHANGE)
async def release_operations(request: Request, body: Reason = NO_REASON) -> rows.Hold:
    """Release all operations. Paused ones stay paused. Returns 409 if they aren't held."""
    async with target_of(request, Use.URGENT) as target:
        return await service.release_all(target, actor=actor_of(request).name, reason=body.reason)


log = Log("awa.api")

PURGE_MAX_S = 5.0


def check_may_submit(request: Request, op_kind: str) -> None:
    """Raise Forbidden for a kind that deletes jobs or edits arguments, except for admins."""
    if kinds.get(op_kind).is_for_admins():
        served(request).access.check_right(actor_of(request), Right.ADMIN)


async def check_may_continue(request: Request, target: Target, operation_id: str) -> None:
    """Raise Forbidden if the caller may only stop the operation, not resume it or set its pace."""
    op_kind = undo_spec(await service.get(target, operation_id))["op_kind"]  # also of an undo
    if op_kind in KINDS:
        check_may_submit(request, op_kind)


def options_of(request: Request, **options: Any) -> dict[str, Any]:
    """Return the options of a submission, with the caller and the server's limits for plans."""
    return options | {"actor": actor_of(request).name} | limits_of(request)


def limits_of(request: Request) -> dict[str, Any]:
    """Return the server's limits for plans, as the option of a preview."""
    return {"plan_limits": served(request).settings.plan_limits}


@router.post("/preview", summary="Preview an operation", response_model=Preview)
@needs(Right.PREVIEW)
async def preview_operation(request: Request, body: PreviewRequest) -> rows.Preview:
    """Count and sample the jobs that an operation would change. Changes nothing."""
    job_filter = await off_loop(request, lambda: JobFilter.parse(body.filter))
    async with target_of(request, Use.SEARCH) as target:
        return await preview(target, body.op_kind, job_filter, body.spec, **limits_of(request))


@router.post(
    "", summary="Submit", status_code=201, response_model=Operation, responses=problems(409)
)
@needs(Right.CHANGE)
async def submit_operation(request: Request, body: SubmitRequest) -> rows.Operation:
    """Submit an operation, which the maintenance leader runs.

    `submitted_by` is the authenticated caller. An empty filter needs `"all": true`. With the
    `plan_token` of a preview, jobs that have arrived since are left out, and it returns 409 if many
    older jobs have begun to match. Kinds that delete jobs require the role admin.
    """
    check_may_submit(request, body.op_kind)
    job_filter = await off_loop(request, lambda: JobFilter.parse(body.filter))
    options = options_of(request, **body.options(), allow_all=body.allow_all)
    async with target_of(request, Use.CHANGE) as target:
        operation = await submit(target, body.op_kind, job_filter, body.spec, **options)
    return await confirmed(request, operation)


async def confirmed(request: Request, operation: rows.Operation) -> rows.Operation:
    """Wait for the hold of an operation, after its commit. A fleet has done that already."""
    if not operation["hold_jobs"] or served(request).members:
        return operation
    async with changing(request) as conn:
        return await confirm_hold(conn, operation)


@router.get("", summary="List", response_model=OperationPage)
@needs(Right.READ)
async def list_operations(
    request: Request,
    state: Annotated[
        OperationState | None, Query(description="only operations in this state")
    ] = None,
    limit: Limit = PAGE_DEFAULT_ROWS,
    cursor: Cursor = None,
) -> Response:
    """List operations, newest first."""
    async with target_of(request) as target:
        page = await service.operations_page(target, state=state, limit=limit, cursor=cursor)
    return page_response(request, page)


@router.get("/{id}", summary="Get", response_model=Operation, responses=problems(404))
@needs(Right.READ)
async def get_operation(request: Request, id: OperationId) -> Response:
    """Return an operation with its totals by reason. Supports entity tags."""
    async with target_of(request) as target:
        operation = await service.get(target, id)
    return with_etag(request, operation)


@router.patch(
    "/{id}",
    summary="Pause, resume, cancel or throttle an operation",
    response_model=Operation,
    responses=problems(404, 409),
)
@needs(Right.CHANGE)
async def change_operation(
    request: Request, id: OperationId, body: OperationChange
) -> rows.Operation:
    """Pause, resume or cancel an operation, or change its rate or priority. Returns 409 if its
    state doesn't allow that.

    A pause or cancellation takes effect after the current chunk. Changed jobs stay changed.
    """
    changes = _pace(body)
    author: dict[str, Any] = {"actor": actor_of(request).name, "reason": body.reason}
    async with target_of(request, Use.URGENT) as target:
        if changes or body.state == "running":
            await check_may_continue(request, target, id)
        if changes:
            await service.change(target, id, changes, **author)
        match body.state:
            case "paused":
                return await service.pause(target, id, **author)
            case "running":
                return await service.resume(target, id, **author)
            case "cancelling":
                return await service.cancel(target, id, **author)
            case None:
                return await service.get(target, id)


def _pace(body: OperationChange) -> dict[str, Any]:
    """Return the new rate and priority. Raises `ValidationError` if nothing would change."""
    changes = body.model_dump(include=body.model_fields_set & PACE_LABELS.keys())
    if body.priority is None:
        changes.pop("priority", None)
    if not changes and body.state is None:
        raise invalid_field("state", f"is required unless you pass {' or '.join(PACE_LABELS)}")
    if changes and body.state == "cancelling":
        raise invalid_field(min(changes), "can't be combined with a cancellation")
    return changes and operation_changes(**changes)


@router.delete("", summary="Purge", response_model=Purged)
@needs(Right.ADMIN)
async def purge_operations(
    request: Request,
    before: Annotated[
        MomentOrUnixTime,
        Query(
            description="with a UTC offset, not in the future",
            examples=["2026-01-01T00:00:00Z"],
        ),
    ],
) -> dict[str, Any]:
    """Delete operations that ended before a time, regardless of their retention.

    Works for some seconds. If `more` is true, repeat the request.
    """
    until = time.monotonic() + PURGE_MAX_S
    operations = items = 0
    while True:
        async with changing(request) as conn:
            purged = await retention.purge_chunk(conn, before)
        operations = operations + purged.operations
        items = items + purged.items
        if not purged.more or time.monotonic() >= until:
            break
    log.info(
        "%s purged %s operations that ended before %s", actor_of(request).name, operations, before
    )
    return {"operations": operations, "items": items, "more": purged.more}


_AS_BEFORE = ContinueRequest()


@router.post(
    "/{id}/continue/preview",
    name="preview_of_rest",  # generated clients depend on the OpenAPI ID that this name gives
    summary="Preview a continuation",
    response_model=Preview,
    responses=problems(404, 409, 413),
)
@needs(Right.PREVIEW)
async def preview_of_continuation(request: Request, id: OperationId) -> rows.Preview:
    """Count and sample the jobs that a continuation would change. Changes nothing."""
    async with target_of(request, Use.SEARCH) as target:
        return await preview_continuation(target, id, **limits_of(request))


@router.post(
    "/{id}/continue",
    summary="Continue",
    status_code=201,
    response_model=Operation,
    responses=problems(404, 409),
)
@needs(Right.CHANGE)
async def continue_operation(
    request: Request, id: OperationId, body: Annotated[ContinueRequest, Body()] = _AS_BEFORE
) -> rows.Operation:
    """Submit an operation for the remaining jobs of an ended operation, whose ID is `continues`.

    It keeps the filter, spec, reason, rate, priority and gates. Returns 409 if the operation or its
    continuation is still active.
    """
    async with target_of(request, Use.CHANGE) as target:
        await check_may_continue(request, target, id)
        operation = await submit_continuation(target, id, **options_of(request, **body.options()))
    return await confirmed(request, operation)


_DEFAULT_UNDO = UndoRequest()


@router.post(
    "/{id}/undo/preview",
    summary="Preview an undo",
    response_model=Preview,
    responses=problems(404, 409, 413),
)
@needs(Right.PREVIEW)
async def preview_of_undo(
    request: Request, id: OperationId, body: Annotated[UndoRequest, Body()] = _DEFAULT_UNDO
) -> rows.Preview:
    """Count and sample the jobs that an undo would restore. `ineligible` counts the others by
    reason.

    Changes nothing. Returns 409 if the operation can't be undone.
    """
    job_filter = await off_loop(request, lambda: JobFilter.parse(body.filter))
    async with target_of(request, Use.SEARCH) as target:
        return await preview_undo(
            target, id, job_filter, also_ran=body.also_ran, **limits_of(request)
        )


@router.post(
    "/{id}/undo",
    summary="Undo",
    status_code=201,
    response_model=Operation,
    responses=problems(404, 409),
)
@needs(Right.CHANGE)
async def undo_operation(
    request: Request, id: OperationId, body: Annotated[UndoRequest, Body()] = _DEFAULT_UNDO
) -> rows.Operation:
    """Submit the undo of an ended operation. `undo_of` of the new operation is its id.

    Jobs that were changed since are skipped. Returns 409 if the operation is active, changed
    nothing, or was undone, and with a `plan_token` also if the number of jobs has changed.
    """
    job_filter = await off_loop(request, lambda: JobFilter.parse(body.filter))
    options = options_of(request, **body.options(), also_ran=body.also_ran)
    async with target_of(request, Use.CHANGE) as target:
        async with located(target, id):  # its error explains the id of a rule
            await check_may_continue(request, target, id)
        return await undo(target, id, job_filter, **options)


_UNPLANNED = MissingRequest()


@router.post(
    "/{id}/missing/preview",
    summary="Preview missing parts",
    response_model=Preview,
    responses=problems(404, 409, 413),
)
@needs(Right.PREVIEW)
async def preview_missing(request: Request, id: OperationId) -> rows.Preview:
    """Preview a fleet's operation in the databases that it lists as `missing`."""
    async with target_of(request, Use.SEARCH) as target:
        return await service.preview_missing(target, id, **limits_of(request))


@router.post(
    "/{id}/missing",
    summary="Submit missing parts",
    response_model=Operation,
    responses=problems(404, 409),
)
@needs(Right.CHANGE)
async def submit_missing(
    request: Request, id: OperationId, body: Annotated[MissingRequest, Body()] = _UNPLANNED
) -> rows.Operation:
    """Submit a fleet's operation to the databases that were unreachable.

    Returns 409 if it was paused, cancelled or undone, and 503 if they are still unreachable.
    """
    async with target_of(request, Use.CHANGE) as target:
        await check_may_continue(request, target, id)
        options = options_of(request, plan_token=body.plan_token)
        return await service.submit_missing(target, id, **options)


@router.post(
    "/{id}/approve", summary="Approve", response_model=Operation, responses=problems(404, 409)
)
@needs(Right.CHANGE)
async def approve_operation(
    request: Request, id: OperationId, body: Reason = NO_REASON
) -> rows.Operation:
    """Approve an operation that somebody else has submitted. It needs the role of a submission.

    Returns 409 if it doesn't wait for an approval, is the caller's own, or has expired.
    """
    async with target_of(request, Use.CHANGE) as target:
        await check_may_continue(request, target, id)
        return await service.approve(target, id, actor=actor_of(request).name, reason=body.reason)


@router.post(
    "/{id}/reject", summary="Reject", response_model=Operation, responses=problems(404, 409)
)
@needs(Right.CHANGE)
async def reject_operation(
    request: Request, id: OperationId, body: Reason = NO_REASON
) -> rows.Operation:
    """Reject and cancel an operation. Returns 409 if it doesn't wait for an approval."""
    async with target_of(request, Use.URGENT) as target:
        return await service.reject(target, id, actor=actor_of(request).name, reason=body.reason)
