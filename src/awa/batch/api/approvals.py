"""The HTTP API for answering requests for an approval."""

from fastapi import Request

from awa.batch import rows, service
from awa.batch.api.models import Operation
from awa.batch.api.operations import check_may_continue
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import actor_of, served
from awa.toolkit.http.fleet import changing_all
from awa.toolkit.http.openapi import NO_REASON, Reason, problems
from awa.toolkit.http.route import OperationId, api_router

router = api_router("/api/batch-ops", "batch operations")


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
    async with changing_all(request) as target:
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
    days = served(request).settings.batch_op_retention_days
    async with changing_all(request, urgent=True) as target:
        return await service.reject(
            target, id, actor=actor_of(request).name, reason=body.reason, retention_days=days
        )
