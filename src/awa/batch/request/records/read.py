"""Read operations, their items and events, and change their state.

Every state change goes through `set_state`, which checks it and records an event.
"""

from datetime import datetime
from typing import cast
from uuid import UUID

from awa.batch.kinds import KINDS, Kind
from awa.batch.kinds.changes import DEAD_LETTER
from awa.batch.operation import (
    ACTIVE_OPERATION_STATES,
    FINAL_OPERATION_STATES,
    BatchOperation,
    ItemState,
    OperationState,
    check_operation_move,
    chunk_times,
    operation_from_row,
)
from awa.batch.request.records import remaining
from awa.batch.request.records.arguments import shown_items
from awa.batch.rows import Event, Item, Operation
from awa.core.checks import PAGE_DEFAULT_ROWS, check_page
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import Conflict, NotFound, invalid_field
from awa.core.paging import BY_JOB, BY_TIME
from awa.core.query.redaction.stored_filters import mask_filters
from awa.core.states import JobState


async def hold(conn: Connection, operation_id: UUID | str) -> Operation:
    """Lock an operation until the transaction ends, and return its row."""
    row = await run.row(conn, "records/hold", {"id": as_uuid(operation_id)})
    if row is None:
        raise no_such_operation(operation_id)
    return cast("Operation", row)


async def locked(conn: Connection, operation_id: UUID | str) -> BatchOperation:
    """As `hold`, for callers that go on to change the operation."""
    return operation_from_row(await hold(conn, operation_id))


async def set_state(
    conn: Connection,
    operation: BatchOperation,
    after: OperationState,
    *,
    actor: str | None,
    reason: str | None = None,
    error: str | None = None,
    runner: UUID | None = None,
    now: datetime | None = None,
) -> BatchOperation:
    """Change the state of a locked operation. If `actor` is None, the event contains the
    session_user.

    Raises `Conflict` if the transition isn't allowed.
    """
    check_operation_move(operation.state, after)
    final = after in FINAL_OPERATION_STATES
    retention_s = None
    kept_s = None
    if final:
        retention_s = await run.value(conn, "awa.retention_s", {"name": "batch_op"})
        kept_s = await jobs_kept_s(conn, operation.op_kind)
        if operation.pending:
            await run.row(conn, "awa.settle_last_attempts", {"operation": operation.id})
        await remaining.store(conn, operation)
    params = {
        "id": operation.id,
        "from_state": operation.state.value,
        "to_state": after.value,
        "actor": actor,
        "reason": reason,
        "error": error,
        "runner": runner,
        "final": final,
        "retention_s": retention_s,
        "jobs_kept_s": kept_s,
        "is_undoable": KINDS.get(operation.op_kind, Kind).undoable,
        "now": now,
    }
    row = await run.row(conn, "records/transition", params)
    if row is None:  # the row is locked, so this is an error of the caller
        raise Conflict(f"operation {operation.id} is no longer {operation.state}")
    return operation_from_row(row)


async def jobs_kept_s(conn: Connection, op_kind: str) -> float | None:
    """Return how long jobs are kept after this kind has changed them, if it ends them."""
    changes = KINDS.get(op_kind, Kind).changes
    states = changes.states if changes else ()
    if JobState.CANCELLED not in states and DEAD_LETTER not in states:
        return None
    period = "failed" if JobState.CANCELLED in states else "dlq"
    return float(await run.value(conn, "awa.retention_s", {"name": period}))


def no_such_operation(operation_id: object) -> NotFound:
    """Return the error for an unknown id."""
    return NotFound(f"there is no batch operation {operation_id}")


def as_uuid(operation_id: UUID | str) -> UUID:
    """Return the id as a UUID, or raise `NotFound` if it isn't one."""
    if isinstance(operation_id, UUID):
        return operation_id
    try:
        return UUID(operation_id)
    except ValueError, AttributeError, TypeError:
        raise no_such_operation(operation_id) from None


async def get(conn: Connection, operation_id: UUID | str) -> Operation:
    """Return an operation with `pending`, `totals` by outcome and reason, and `chunk_times`. Raises
    `NotFound`.
    """
    row = await run.row(conn, "records/get", {"id": as_uuid(operation_id)})
    if row is None:
        raise no_such_operation(operation_id)
    mask_filters([row])
    return cast("Operation", {**row, "chunk_times": chunk_times(row["chunks"])})


async def submitted_with(conn: Connection, idempotency_key: str) -> UUID | None:
    """Return the operation with this idempotency key, or None."""
    row = await run.row(conn, "records/with_keys", {"keys": [idempotency_key]})
    return None if row is None else row["id"]


async def operations_page(
    conn: Connection,
    *,
    state: str | None = None,
    limit: int = PAGE_DEFAULT_ROWS,
    cursor: str | None = None,
) -> tuple[list[Operation], str | None]:
    """Return operations, newest first, and the cursor of the next page."""
    before_at, before_id = BY_TIME.decode(cursor) or (None, None)
    params = {
        "state": None if state is None else _choice(OperationState, "state", state),
        "before_at": before_at,
        "before_id": before_id,
        "limit": check_page(limit) + 1,
    }
    masked = mask_filters(await run.rows(conn, "records/list", params))
    for row in masked:
        del row["chunks"]  # `get` returns them as `chunk_times`
    rows = cast("list[Operation]", masked)
    return BY_TIME.page(rows, limit, lambda row: (row["submitted_at"], row["id"]))


async def items_page(
    conn: Connection,
    operation_id: UUID | str,
    *,
    outcome: str | None = None,
    reason: str | None = None,
    limit: int = PAGE_DEFAULT_ROWS,
    cursor: str | None = None,
) -> tuple[list[Item], str | None]:
    """Return items by job id, and the cursor of the next page."""
    after = BY_JOB.decode(cursor) or 0
    rows = check_page(limit) + 1
    page = await items(conn, operation_id, after, rows, outcome=outcome, reason=reason)
    return BY_JOB.page(page, limit, lambda row: row["job_id"])


async def items(
    conn: Connection,
    operation_id: UUID | str,
    after: int,
    limit: int,
    *,
    outcome: str | None = None,
    reason: str | None = None,
    with_jobs: bool = False,
) -> list[Item]:
    """Return the items after a job id. Raises `NotFound`.

    `with_jobs` adds the current state of each job, which takes twenty times as long.
    """
    params = {
        "id": as_uuid(operation_id),
        "outcome": None if outcome is None else _choice(ItemState, "outcome", outcome),
        "reason": reason,
        "after": after,
        "limit": limit,
    }
    page = run.statement("records/item_page")
    statement = (
        run.statement("records/item_page_with_jobs").format(page=page) if with_jobs else page
    )
    rows = await shown_items(conn, await run.rows_of(conn, statement, params))
    if not rows:
        await get(conn, operation_id)
    return cast("list[Item]", rows)


async def events(conn: Connection, operation_id: UUID | str) -> list[Event]:
    """Return the events of an operation, oldest first. Raises `NotFound`."""
    parsed_id = as_uuid(operation_id)
    rows = await run.rows(conn, "records/events", {"id": parsed_id})
    if not rows:
        await get(conn, parsed_id)
    return cast("list[Event]", rows)


async def active_counts(conn: Connection) -> dict[str, int]:
    """Return the number of operations in each active state."""
    rows = await run.rows(conn, "records/active_counts")
    counts = {row["state"]: row["operations"] for row in rows}
    return {
        state.value: counts.get(state, 0)
        for state in OperationState
        if state in ACTIVE_OPERATION_STATES
    }


def _choice(states: type[OperationState] | type[ItemState], field: str, value: object) -> str:
    for state in states:
        if value == state.value:
            return state.value
    raise invalid_field(field, f"expected one of {', '.join(states)}, got {value!r}")
