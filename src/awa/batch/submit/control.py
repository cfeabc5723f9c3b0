"""Pause, resume, change, cancel and hold operations.

Each function locks the operation's row, and so waits for the current chunk. Afterwards, the
operation doesn't change any jobs. `hold_all` does that for all operations at once: steps share a
lock that it takes exclusively.
"""

from collections.abc import Mapping
from datetime import datetime
from typing import Any, Final, TypedDict, Unpack, cast
from uuid import UUID

from awa.batch import metrics
from awa.batch.operation import (
    BatchOperation,
    OperationState,
    check_changeable,
    check_operation_move,
    check_resumable,
)
from awa.batch.request import trial
from awa.batch.request.records import held_jobs, read, remaining
from awa.batch.request.records.read import as_uuid, set_state
from awa.batch.rows import Hold, Operation
from awa.core.checks import check_actor, check_reason
from awa.core.db import run
from awa.core.db.errors import sqlstate
from awa.core.db.run import Connection, Row
from awa.core.engine.working import runtimes
from awa.core.errors import Conflict, DatabaseError
from awa.core.logs import Log
from awa.core.units.formatting import exact_time

log = Log("awa.operations")

RELEASE_MAX_JOBS: Final = 2_000

_LOCK_TIMEOUT = "55P03"
_IDLE_STATES = frozenset({OperationState.PENDING, OperationState.PAUSED})


class Author(TypedDict, total=False):
    """The actor and the reason of an event. Without an actor, it has the session_user."""

    actor: str | None
    reason: str | None


async def cancel(
    conn: Connection,
    operation_id: UUID | str,
    *,
    now: datetime | None = None,
    **author: Unpack[Author],
) -> Operation:
    """Cancel an operation, and return it. Raises `NotFound`, and `Conflict` if it has ended or
    is being cancelled.
    """
    attribution = checked_author(**author)
    async with conn.transaction():
        operation = await read.locked(conn, operation_id)
        at_once = operation.state in _IDLE_STATES
        after = OperationState.CANCELLED if at_once else OperationState.CANCELLING
        _refuse_if_completing(operation, after)
        check_operation_move(operation.state, after)  # before the count, which takes time
        await held_jobs.store_count(conn, operation)
        await set_state(conn, operation, after, **attribution, now=now)
    await release_parked(conn, operation)
    return await read.get(conn, operation_id)


async def release_parked(conn: Connection, operation: BatchOperation) -> None:
    """Return the jobs that an ended hold has parked to their queues, unless a leader does that."""
    if not operation.hold_jobs or await runtimes.leader(conn) is not None:
        return
    released = RELEASE_MAX_JOBS
    while released == RELEASE_MAX_JOBS:
        released = await run.value(conn, "awa.release_held", {"limit": RELEASE_MAX_JOBS})


async def pause(conn: Connection, operation_id: UUID | str, **author: Unpack[Author]) -> Operation:
    """Pause an operation, and return it. Raises `NotFound`, `Conflict`."""
    attribution = checked_author(**author)
    async with conn.transaction():
        operation = await read.locked(conn, operation_id)
        if operation.approval.get("state") == "requested":
            raise Conflict(
                "an operation that waits for an approval can't be paused",
                hint="it changes nothing until it is approved; reject or stop it to end it",
                details={"state": operation.state.value},
            )
        _refuse_if_completing(operation, OperationState.PAUSED)
        await set_state(conn, operation, OperationState.PAUSED, **attribution)
    return await read.get(conn, operation_id)


def _refuse_if_completing(operation: BatchOperation, new_state: OperationState) -> None:
    """Raise `Conflict` after the last chunk, when only the remaining jobs have to be counted."""
    is_done = operation.total_matched and not (operation.pending or operation.trial)
    if is_done and operation.state is OperationState.RUNNING and remaining.is_counted(operation):
        check_operation_move(OperationState.COMPLETED, new_state)


async def resume(conn: Connection, operation_id: UUID | str, **author: Unpack[Author]) -> Operation:
    """Resume a paused operation, and return it. After a failed trial, it then changes all jobs.

    Raises `NotFound`, `Conflict`.
    """
    attribution = checked_author(**author)
    async with conn.transaction():
        operation = await read.locked(conn, operation_id)
        check_resumable(operation.state)
        assert operation.paused_from is not None, "a check of the table"
        await set_state(conn, operation, operation.paused_from, **attribution)
        if operation.trial.get("state") == "failed":
            await trial.override(conn, operation, attribution["actor"])
    return await read.get(conn, operation_id)


async def change(
    conn: Connection, operation_id: UUID | str, changes: Mapping[str, Any], **author: Unpack[Author]
) -> Operation:
    """Change the rate or priority of an active operation, and return it.

    A higher rate applies at once, a lower one after the current chunk. Raises `NotFound`,
    `Conflict`.
    """
    attribution = checked_author(**author)
    params = {
        "id": as_uuid(operation_id),
        "set_rate": "max_rows_per_second" in changes,
        "set_priority": "priority" in changes,
        "max_rows_per_second": None,
        "priority": None,
        **changes,
        **attribution,
    }
    async with conn.transaction():
        check_changeable((await read.locked(conn, operation_id)).state)
        await run.count(conn, "submit/adjust", params)
    return await read.get(conn, operation_id)


def checked_author(actor: str | None = None, reason: str | None = None) -> Row:
    """Return the `actor` and the `reason` of a change. Raises ValidationError."""
    checked = None if actor is None else check_actor(actor)
    return {"actor": checked, "reason": check_reason(reason)}


RELEASED: Hold = {"held": False, "held_at": None, "held_by": None, "reason": None}


async def present_hold(conn: Connection) -> Hold:
    """Return whether all operations are `held`, with `held_at`, `held_by` and `reason`."""
    row = await run.row(conn, "submit/present_hold")
    return RELEASED if row is None else cast("Hold", {"held": True, **row})


async def hold_all(conn: Connection, **author: Unpack[Author]) -> Hold:
    """Hold all operations. Raises `Conflict` if they are held already."""
    params = checked_author(**author)
    async with conn.transaction():
        try:
            async with conn.transaction():
                await run.row(conn, "submit/switch_alone")
        except DatabaseError as error:
            # Neither a slow step nor another program's lock may prevent the emergency stop.
            if sqlstate(error) != _LOCK_TIMEOUT:
                raise
            log.warning("holding all operations; a chunk that is still running may finish")
        row = await run.row(conn, "submit/hold_all", params)
        if row is None:
            raise await _held_already(conn)
    return cast("Hold", {"held": True, **row})


async def release_all(conn: Connection, **author: Unpack[Author]) -> Hold:
    """Release all operations. Raises `Conflict` if they aren't held."""
    params = checked_author(**author)
    async with conn.transaction():
        await run.row(conn, "submit/switch_alone")
        if await run.row(conn, "submit/release_all", params) is None:
            raise Conflict(
                "operations are not frozen",
                hint="an operation that doesn't proceed may be paused itself",
            )
    return RELEASED


async def _held_already(conn: Connection) -> Conflict:
    hold = await present_hold(conn)
    reason = f": “{hold['reason']}”" if hold["reason"] else ""
    since = f" since {exact_time(hold['held_at'])}" if hold["held_at"] else ""
    return Conflict(
        f"operations are already frozen, by {hold['held_by']}{since}{reason}",
        hint="unfreeze them with: awa bulk unfreeze",
        details={name: None if value is None else str(value) for name, value in hold.items()},
    )


async def update_gauges(conn: Connection) -> int:
    """Set the metrics of active operations, and return how many operations are active."""
    counts = await read.active_counts(conn)
    for state, operations in counts.items():
        metrics.ACTIVE.set(operations, state)
    metrics.HELD.set(int((await present_hold(conn))["held"]))
    return sum(counts.values())
