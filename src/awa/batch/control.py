"""Pause, resume, change, cancel and hold operations.

Each function locks the operation's row, and so waits for the current chunk. Afterwards, the
operation doesn't change any jobs. `hold_all` does that for all operations at once: steps share a
lock that it takes exclusively.
"""

from collections.abc import Mapping
from datetime import datetime
from typing import Any
from uuid import UUID

from awa.batch import metrics, read, trial
from awa.batch.operation import (
    BatchOperation,
    OperationState,
    check_changeable,
    check_resumable,
    operation_from_row,
)
from awa.batch.read import as_uuid, hold, move
from awa.core.checks import check_actor, check_reason
from awa.core.db import run
from awa.core.db.errors import sqlstate
from awa.core.db.run import Connection, Row
from awa.core.errors import Conflict, DatabaseError
from awa.core.logs import Log

log = Log("awa.operations")

_LOCK_TIMEOUT = "55P03"
_IDLE_STATES = frozenset({OperationState.PENDING, OperationState.PAUSED})


async def cancel(
    conn: Connection,
    operation_id: UUID | str,
    *,
    actor: str | None = None,
    reason: str | None = None,
    retention_days: float | None = None,
    now: datetime | None = None,
) -> dict[str, Any]:
    """Cancel an operation, and return it.

    If `actor` is None, the event contains the session_user. Raises `NotFound`, and `Conflict` if it
    has ended or is being cancelled.
    """
    who = checked_author(actor, reason)
    wanted = as_uuid(operation_id)
    async with conn.transaction():
        operation = await _held(conn, wanted)
        at_once = operation.state in _IDLE_STATES
        after = OperationState.CANCELLED if at_once else OperationState.CANCELLING
        await move(conn, operation, after, **who, retention_days=retention_days, now=now)
    return await read.get(conn, wanted)


async def pause(
    conn: Connection,
    operation_id: UUID | str,
    *,
    actor: str | None = None,
    reason: str | None = None,
) -> dict[str, Any]:
    """Pause an operation, and return it. Raises `NotFound`, `Conflict`."""
    who = checked_author(actor, reason)
    wanted = as_uuid(operation_id)
    async with conn.transaction():
        operation = await _held(conn, wanted)
        if operation.approval.get("state") == "requested":
            raise Conflict(
                "an operation that waits for an approval can't be paused",
                hint="it changes nothing until it is approved; reject or cancel it to end it",
                details={"state": operation.state.value},
            )
        await move(conn, operation, OperationState.PAUSED, **who)
    return await read.get(conn, wanted)


async def resume(
    conn: Connection,
    operation_id: UUID | str,
    *,
    actor: str | None = None,
    reason: str | None = None,
) -> dict[str, Any]:
    """Resume a paused operation, and return it. After a failed trial, it then changes all jobs.

    Raises `NotFound`, `Conflict`.
    """
    who = checked_author(actor, reason)
    wanted = as_uuid(operation_id)
    async with conn.transaction():
        operation = await _held(conn, wanted)
        check_resumable(operation.state)
        assert operation.paused_from is not None, "a check of the table"
        await move(conn, operation, operation.paused_from, **who)
        if operation.trial.get("state") == "failed":
            await trial.override(conn, operation, who["actor"])
    return await read.get(conn, wanted)


async def change(
    conn: Connection,
    operation_id: UUID | str,
    changes: Mapping[str, Any],
    *,
    actor: str | None = None,
    reason: str | None = None,
) -> dict[str, Any]:
    """Change the rate or priority of an active operation, and return it.

    A higher rate applies at once, a lower one after the current chunk. Raises `NotFound`,
    `Conflict`.
    """
    who = checked_author(actor, reason)
    wanted = as_uuid(operation_id)
    params = {
        "id": wanted,
        "set_rate": "max_rows_per_second" in changes,
        "set_priority": "priority" in changes,
        "max_rows_per_second": None,
        "priority": None,
        **changes,
        **who,
    }
    async with conn.transaction():
        check_changeable((await _held(conn, wanted)).state)
        await run.row(conn, "batch/adjust", params)
    return await read.get(conn, wanted)


async def _held(conn: Connection, operation_id: UUID) -> BatchOperation:
    return operation_from_row(await hold(conn, operation_id))


def checked_author(actor: str | None, reason: str | None) -> Row:
    """Return the `actor` and the `reason` of a change. Raises ValidationError."""
    checked = None if actor is None else check_actor(actor)
    return {"actor": checked, "reason": check_reason(reason)}


RELEASED: Row = {"held": False, "held_at": None, "held_by": None, "reason": None}


async def present_hold(conn: Connection) -> Row:
    """Return whether all operations are `held`, with `held_at`, `held_by` and `reason`."""
    row = await run.row(conn, "batch/present_hold")
    return RELEASED if row is None else {"held": True, **row}


async def hold_all(conn: Connection, *, actor: str | None = None, reason: str | None = None) -> Row:
    """Hold all operations. Returns the same as `present_hold`. Raises `Conflict` if they are held
    already.
    """
    params = checked_author(actor, reason)
    async with conn.transaction():
        try:
            async with conn.transaction():
                await run.row(conn, "batch/switch_alone")
        except DatabaseError as error:
            # Neither a slow step nor another program's lock may prevent the emergency stop.
            if sqlstate(error) != _LOCK_TIMEOUT:
                raise
            log.warning("holding all operations; a chunk that is still running may finish")
        row = await run.row(conn, "batch/hold_all", params)
        if row is None:
            raise await _held_already(conn)
    return {"held": True, **row}


async def release_all(
    conn: Connection, *, actor: str | None = None, reason: str | None = None
) -> Row:
    """Release all operations. Returns the same as `present_hold`. Raises `Conflict` if they aren't
    held.
    """
    params = checked_author(actor, reason)
    async with conn.transaction():
        await run.row(conn, "batch/switch_alone")
        if await run.row(conn, "batch/release_all", params) is None:
            raise Conflict(
                "batch operations are not on hold",
                hint="an operation that doesn't proceed may be paused itself",
            )
    return RELEASED


async def _held_already(conn: Connection) -> Conflict:
    seen = await present_hold(conn)
    why = f": {seen['reason']}" if seen["reason"] else ""
    return Conflict(
        f"batch operations are already on hold, by {seen['held_by']} since {seen['held_at']}{why}",
        hint="release them with: awa batch-ops release",
        details={name: None if value is None else str(value) for name, value in seen.items()},
    )


async def update_gauges(conn: Connection) -> int:
    """Set the metrics of active operations, and return how many operations are active."""
    counts = await read.active_counts(conn)
    for state, operations in counts.items():
        metrics.ACTIVE.set(operations, state)
    metrics.HELD.set(int((await present_hold(conn))["held"]))
    return sum(counts.values())
