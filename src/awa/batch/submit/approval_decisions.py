"""Approve and reject requests. `sql/approvals.sql` decides who may."""

from typing import Unpack
from uuid import UUID

from awa.batch.operation import BatchOperation
from awa.batch.request.approval import is_requested
from awa.batch.request.candidates import Candidates, candidates, count_of
from awa.batch.request.plan import ParsedOperation, PlanSubject
from awa.batch.request.records import held_jobs, read
from awa.batch.request.time_limits import PREVIEW_MAX_MS
from awa.batch.rows import Operation
from awa.batch.submit.control import Author, checked_author, release_parked
from awa.batch.submit.submission import apply_policy
from awa.batch.submit.undo import UndoTarget
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import Conflict, Forbidden
from awa.core.units.formatting import quantity


async def counted(conn: Connection, operation_id: UUID) -> Operation:
    """Return an operation, after counting the jobs of a request that SQL has submitted."""
    await _check_role(conn)
    async with conn.transaction():
        operation = await read.locked(conn, operation_id)
        if is_requested(operation.approval) and operation.approval["jobs"] is None:
            subject, jobs = await _jobs(conn, operation)
            async with jobs.reading(conn, PREVIEW_MAX_MS, "nothing was approved"):
                await apply_policy(conn, operation_id, subject, jobs)
    return await read.get(conn, operation_id)


async def approve(conn: Connection, operation_id: UUID, **author: Unpack[Author]) -> Operation:
    """Approve the request of somebody else, and return the operation.

    Raises `NotFound`, and `Conflict` if there is no request, it is the caller's own, or it has
    expired.
    """
    params = {"id": operation_id, "jobs": None, **checked_author(**author)}
    async with conn.transaction():
        await counted(conn, operation_id)
        await run.value(conn, "awa.approve_batch_operation", params)
        operation = await read.locked(conn, operation_id)
        if operation.confirmed is None and operation.undo_of is None:
            await _refuse_outgrown(conn, operation)
    return await read.get(conn, operation_id)


async def _refuse_outgrown(conn: Connection, operation: BatchOperation) -> None:
    """Refuse a request that an older release has counted, if it would fail at its limit."""
    _, selected = await _jobs(conn, operation)
    async with selected.reading(conn, PREVIEW_MAX_MS, "nothing was approved"):
        selected = await selected.narrowed(conn)
        count, _ = count_of(await selected.count(conn))
    jobs = min(count.jobs, operation.max_jobs or count.jobs)
    requested = operation.approval["jobs"] or 0
    limit = operation.approval["limit"]
    if limit is not None and jobs > limit:
        raise Conflict(
            f"the request is for {quantity(requested)}, but {jobs:,} match now",
            hint="reject it, and submit it again",
        )


async def reject(
    conn: Connection,
    operation_id: UUID,
    **author: Unpack[Author],
) -> Operation:
    """Reject a request, and return the cancelled operation. Raises `NotFound`, `Conflict`."""
    params = {"id": operation_id, "retention_days": None, **checked_author(**author)}
    await _check_role(conn)
    async with conn.transaction():
        operation = await read.locked(conn, operation_id)
        if is_requested(operation.approval):
            await held_jobs.store_count(conn, operation)
        await run.value(conn, "awa.reject_batch_operation", params)
    await release_parked(conn, operation)
    return await read.get(conn, operation_id)


async def _check_role(conn: Connection) -> None:
    if not await run.value(conn, "request/may_answer"):
        raise Forbidden(
            "approving or rejecting an operation needs the database role of an operator",
            hint="the owner can grant it: SELECT awa.grant_role('NAME', 'operator')",
        )


async def _jobs(conn: Connection, operation: BatchOperation) -> tuple[PlanSubject, Candidates]:
    if operation.undo_of is None:
        parsed = ParsedOperation.of(operation)
        return parsed.subject, candidates(parsed)
    target = UndoTarget(await read.get(conn, operation.undo_of))
    return target.subject, await target.candidates(conn)
