"""The steps of an operation. Each is one transaction.

A step locks the operation, reads its state, and does what that state requires. A failed step is
rolled back, and any later runner can continue.

A step that leaves the state as it is commits together with its last statement. The runner commits
the others.
"""

import time
from collections.abc import Collection
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any, Final
from uuid import UUID

from psycopg.types.json import Jsonb

from awa.batch import metrics
from awa.batch.operation import BatchOperation, OperationState, operation_from_row
from awa.batch.request import (
    approval,
    compared_keys,
    indirect_stops,
    missing_step,
    ordering_keys,
    queue_limits,
    rivals,
)
from awa.batch.request.candidates import candidates
from awa.batch.request.descendants import count_descendants
from awa.batch.request.plan import ParsedOperation
from awa.batch.request.records import read as batch
from awa.batch.request.records import remaining
from awa.batch.request.trial import KINDS_WITHOUT_RUNS
from awa.batch.run import erase_last_phase, scan_confirmed
from awa.batch.run.chunk import ChunkDone, first_pending, give_up_on, run_chunk
from awa.batch.run.order import Neighbours
from awa.batch.run.scan import Scan
from awa.batch.run.time_shares import TimeShares
from awa.batch.submit import holding
from awa.batch.submit.submission import apply_policy
from awa.core.db import run
from awa.core.db.commits import commit_with
from awa.core.db.run import Connection
from awa.core.engine.confirm import confirm_rule
from awa.core.engine.maintaining.leases import Guard
from awa.core.errors import Conflict, ValidationError
from awa.core.query.operations import check_kept
from awa.core.support.batch_size import AdaptiveBatchSize

COUNT_MAX_MS: Final = 60_000
HAND_BACK_MAX_S: Final = 1.0
ERROR_BUDGET_ITEMS: Final = 50


@dataclass(frozen=True, slots=True)
class StepContext:
    """The leader's guard and the time, for all steps."""

    guard: Guard
    now: datetime | None = None
    is_leader: bool = True

    @property
    def actor(self) -> str:
        """The actor of the runner's events."""
        return f"runtime {self.guard.holder}"

    async def set_state(
        self,
        conn: Connection,
        operation: BatchOperation,
        after: OperationState,
        *,
        reason: str | None = None,
        error: str | None = None,
    ) -> BatchOperation:
        """Change the state of the locked operation."""
        updated = await batch.set_state(
            conn,
            operation,
            after,
            actor=self.actor,
            reason=reason,
            error=error,
            runner=self.guard.holder,
            now=self.now,
        )
        if self.is_leader and after is not OperationState.RUNNING:
            await metrics.count_operations(conn, operation.id)
        return updated

    async def fail(self, conn: Connection, operation: BatchOperation, why: str) -> BatchOperation:
        """End an operation that can't continue."""
        return await self.set_state(conn, operation, OperationState.FAILED, reason=why, error=why)


@dataclass(frozen=True, slots=True)
class LockedOperation:
    """A locked operation, whether it passes others, and the operations that it may wait for."""

    operation: BatchOperation
    has_passed: bool
    neighbours: Neighbours


async def enter(
    conn: Connection,
    context: StepContext,
    shares: TimeShares,
    only: UUID | None,
    stepping: Collection[UUID] = (),
) -> LockedOperation | None:
    """Begin a step, and lock the operation whose turn it is. Returns None if none is due."""
    params = shares.params() | {"only": only, "stepping": list(stepping), "now": context.now}
    params["stopping"] = list(KINDS_WITHOUT_RUNS)
    *_, due_rows = await context.guard.enter(
        conn,
        (run.statement("run/by_index"), None),
        (run.statement("run/switch_shared"), None),
        (run.statement("awa.end_waits"), None),
        (run.statement("run/lock_next"), params),
    )
    if not due_rows:
        return None
    (row,) = due_rows
    neighbours = Neighbours(row["earlier"], row["older"], row["newer"])
    return LockedOperation(operation_from_row(row), row["has_passed"], neighbours)


async def rivalry(conn: Connection, operation: BatchOperation) -> str | None:
    """Return why a cancellation that SQL has submitted can't begin behind an earlier operation."""
    if not operation.cursor.get("checks_rivals") or approval.is_requested(operation.approval):
        return None
    try:
        parsed = ParsedOperation.of(operation)
        jobs = candidates(parsed)
        await rivals.refuse(
            conn, parsed, jobs, operation.priority, submitted_at=operation.submitted_at
        )
    except ValidationError as problem:
        return problem.message
    except Conflict as conflict:
        return f"{conflict.message}; {conflict.hint}"
    return None


async def begin(conn: Connection, operation: BatchOperation, context: StepContext) -> None:
    """Start a pending operation: store the limits of its scan, or fail it if it is invalid.

    A request for an approval is due only when it has expired.
    """
    if approval.is_requested(operation.approval):
        # Another runner may have made the request while this one waited for the lock.
        expires_at = datetime.fromisoformat(operation.approval["expires_at"])
        if expires_at <= await run.value(conn, "db/now"):
            reason = "not approved in time"
            await context.set_state(conn, operation, OperationState.CANCELLED, reason=reason)
        return
    if (parsed := await _parse_or_fail(conn, operation, context)) is None:
        return
    try:  # SQL doesn't check this, and the limits or the workers may have changed since
        await queue_limits.check(conn, parsed.spec, parsed.filter)
        await compared_keys.check(conn, parsed.spec, parsed.filter)
        if operation.cursor.get("checks_order"):
            await ordering_keys.check(conn, parsed, candidates(parsed))
    except ValidationError as problem:
        await context.fail(conn, operation, f"{problem.message}; {problem.hint}")
        return
    needed_no_approval = (
        operation.approval.get("state") == "not_needed" and operation.undo_of is None
    )
    if needed_no_approval and await _needs_approval_now(conn, operation, parsed):
        return
    if operation.hold_jobs:
        if await holding.before_scan(conn, operation.id, parsed.filter, COUNT_MAX_MS):
            return  # workers can only confirm a hold that has been committed
        # They hand back their prefetched jobs, which the scan must find.
        await confirm_rule(conn, operation.id, HAND_BACK_MAX_S)
    await context.set_state(conn, operation, OperationState.SCANNING)
    cursor: dict[str, Any] = {"phase": parsed.spec.jobs.phases(parsed.filter)[0]}
    if await scan_confirmed.is_faster(conn, operation, parsed):
        cursor[scan_confirmed.POSITION] = 0
    params = {"id": operation.id, "cursor": Jsonb(cursor), "now": context.now}
    await run.count(conn, "run/begin_scan", params)


async def _needs_approval_now(
    conn: Connection, operation: BatchOperation, parsed: ParsedOperation
) -> bool:
    """Apply the approval policy to an operation that SQL has submitted, or whose jobs have changed
    while it waited: they have more children, or are nearer to their expiry.
    """
    jobs = candidates(parsed)
    subject = parsed.subject
    counted_jobs = operation.approval["jobs"]
    counted_descendants = operation.approval.get("descendants", 0)
    await run.row(conn, "run/by_any_plan")
    await run.row(conn, "batch/bounds", {"statement_ms": COUNT_MAX_MS})
    jobs = await jobs.narrowed(conn)
    if counted_jobs is None:
        return await apply_policy(conn, operation.id, subject, jobs)
    confirmed_by = None if operation.confirmed is None else operation.id
    descendants = await count_descendants(conn, subject, jobs.read, confirmed_by)
    why = await indirect_stops.reason(conn, subject, jobs, descendants)
    if descendants <= counted_descendants and why is None:
        return False
    stored_counts = None if confirmed_by is None else approval.counts_of(operation.approval)
    return await apply_policy(conn, operation.id, subject, jobs, stored=stored_counts, why=why)


async def scan(
    conn: Connection,
    operation: BatchOperation,
    context: StepContext,
    pace: AdaptiveBatchSize,
    travel_s: float,
) -> None:
    """List jobs of a scanning operation for about the time of one chunk.

    `travel_s` is the time of the round trips that a step needs besides its pages.
    """
    if (parsed := await _parse_or_fail(conn, operation, context)) is None:
        return
    scanner = Scan(conn, operation, parsed)
    cursor: dict[str, Any] | None = operation.cursor
    listed = 0
    began = time.perf_counter()
    while cursor is not None:
        page_began = time.perf_counter()
        rows = pace.next_rows()
        page = await scanner.page(cursor, rows)
        if page.rows >= rows:  # other pages may have spent their time on empty lanes
            pace.took(page.rows, travel_s + time.perf_counter() - page_began)
        listed = listed + page.listed
        cursor = page.cursor
        if time.perf_counter() - began >= pace.target_s / 2:
            break
    if operation.confirmed is not None:
        # The other jobs that a continuation finds are mostly those that were changed before it.
        arrived_later = (
            0 if operation.continues else operation.cursor.get("later", 0) + scanner.later
        )
        if cursor is None:
            counts = {
                "id": operation.id,
                "later": arrived_later,
                "listed": listed,
                "by_id": scanner.is_lookup,
            }
            await run.count(conn, "run/confirmed_scanned", counts)
        else:
            cursor = cursor | {"later": arrived_later}
    progress = {
        "id": operation.id,
        "listed": listed,
        "cursor": Jsonb(cursor or {}),
        "runner": context.guard.holder,
    }
    accounting = [(run.statement("run/account_scan"), progress)]
    if cursor is not None:
        await commit_with(conn, accounting)
    else:
        await run.together(conn, accounting)
        # Its rows can cost much more than the scan's rows.
        pace.cap(erase_last_phase.FIRST_PAGE_ROWS)
        await context.set_state(conn, operation, OperationState.RUNNING)


async def change(
    conn: Connection,
    operation: BatchOperation,
    context: StepContext,
    rows: int,
    pages: AdaptiveBatchSize,
) -> ChunkDone | None:
    """Change one chunk of a running operation. Completes the operation after the last one, and
    fails it after too many errors.
    """
    if (parsed := await _parse_or_fail(conn, operation, context)) is None:
        return None
    if not operation.pending:
        await _end_if_due(conn, operation, context, pages)
        return None
    # An operation ends in the step of its last chunk, so that commit needs the result.
    may_end = operation.pending <= rows or _too_many_errors(operation, more=rows)
    chunk = await run_chunk(
        conn, operation, parsed, rows=rows, guard=context.guard, commits=not may_end
    )
    operation = chunk.operation
    if not operation.pending and remaining.is_counted(operation):
        # The chunk's jobs must not stay locked while the remaining ones are counted.
        await commit_with(conn)
        await context.guard.enter(conn, (run.statement("run/by_index"), None))
        operation = await batch.locked(conn, operation.id)
        may_end = operation.state is OperationState.RUNNING
    if may_end:
        await _end_if_due(conn, operation, context, pages)
    return chunk


async def fail_first_item(
    conn: Connection,
    operation: BatchOperation,
    context: StepContext,
    error: str,
    pages: AdaptiveBatchSize,
) -> None:
    """Record the error of the first item of a running operation, and continue after it."""
    job_id = await first_pending(conn, operation)
    if job_id is not None:
        operation = await give_up_on(conn, operation, job_id, error, guard=context.guard)
        metrics.ROWS.add(1, operation.op_kind, "errored", "failed")
    await _end_if_due(conn, operation, context, pages)


async def _parse_or_fail(
    conn: Connection, operation: BatchOperation, context: StepContext
) -> ParsedOperation | None:
    """Return the checked spec and filter, or fail an invalid operation and return None."""
    try:
        parsed = ParsedOperation.of(operation)
        await check_kept(conn, parsed.filter)
    except ValidationError as problem:
        await context.fail(conn, operation, problem.message)
        return None
    return parsed


def _too_many_errors(operation: BatchOperation, more: int = 0) -> bool:
    """Return whether the operation must fail, or would have to after `more` errors."""
    errored = operation.errored + more
    others = operation.processed + operation.skipped
    return errored + others >= ERROR_BUDGET_ITEMS and errored > others


async def _without_conflicts(conn: Connection, operation: BatchOperation) -> BatchOperation:
    """Return the operation with its unique conflicts as skipped, because they never fail it."""
    conflicts = await run.value(conn, "run/conflicts", {"id": operation.id}) or 0
    return replace(
        operation, errored=operation.errored - conflicts, skipped=operation.skipped + conflicts
    )


async def _end_if_due(
    conn: Connection, operation: BatchOperation, context: StepContext, pages: AdaptiveBatchSize
) -> None:
    """Fail or complete the operation if it can't continue."""
    if _too_many_errors(operation) and _too_many_errors(await _without_conflicts(conn, operation)):
        accounted = operation.processed + operation.skipped + operation.errored
        why = f"too many errors: {operation.errored} of {accounted} items errored"
        await context.fail(conn, operation, f"{why}; the last: {operation.last_error}")
        return
    if operation.pending or not await erase_last_phase.is_done(conn, operation, pages):
        return
    if problem := await missing_step.failure(conn, operation):
        await context.fail(conn, operation, problem)
    else:
        await context.set_state(conn, operation, OperationState.COMPLETED)
