"""Read why operations wait, for the console and the command line."""

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import Final

from awa.batch import service
from awa.batch.operation import ACTIVE_OPERATION_STATES, OperationState
from awa.batch.report.progress import (
    AHEAD_COUNTED_MAX,
    OperationStatus,
    fleet_status,
    operation_status,
)
from awa.batch.request import approval
from awa.batch.request.records.parts import parts_of
from awa.batch.rows import Hold, Operation
from awa.core.db import run
from awa.core.fleet.gather import is_fleet
from awa.core.settings import Settings
from awa.toolkit.fleet import Target, each

ACTIVE_MAX_ROWS: Final = AHEAD_COUNTED_MAX + 1
_TAKES_A_PLACE: Final = ACTIVE_OPERATION_STATES - {OperationState.PAUSED}


async def read(
    target: Target, operations: Sequence[Operation], freeze: Hold, settings: Settings
) -> list[OperationStatus]:
    """Return the status of each operation."""
    competes = any(operation["state"] in _TAKES_A_PLACE for operation in operations)
    active = await in_states(target, _TAKES_A_PLACE if competes else ())
    competitors = list(filter(_may_run, active))
    has_leader = await service.leaders(target)
    stalled = await each(target, lambda conn: run.row(conn, "run/under_older_leader"))

    def status_of(operation: Operation) -> OperationStatus:
        parts = parts_of(operation)
        statuses = {
            name: operation_status(
                part,
                now=datetime.now(UTC),
                led=has_leader.get(name, True),
                is_leader_older=bool(stalled.get(name)),
                ahead=sum(1 for other in competitors if _runs_before(other, part)),
                side_by_side=settings.batch_concurrency,
                hold=freeze if name in (freeze.get("only_in") or parts) else None,
            )
            for name, part in parts.items()
        }
        if is_fleet(statuses):
            return fleet_status(operation, statuses)
        return next(iter(statuses.values()))

    return [status_of(operation) for operation in operations]


async def in_states(target: Target, states: Iterable[str]) -> list[Operation]:
    """Return the newest operations of each state."""
    pages = [
        await service.operations_page(target, state=state, limit=ACTIVE_MAX_ROWS)
        for state in states
    ]
    return [row for rows, _ in pages for row in rows]


def _may_run(operation: Operation) -> bool:
    not_before = operation.get("not_before")
    is_due = not_before is None or not_before <= datetime.now(UTC)
    return is_due and not approval.is_requested(operation.get("approval"))


def _runs_before(other: Operation, operation: Operation) -> bool:
    if other["id"] == operation["id"]:
        return False
    if other["priority"] != operation["priority"]:
        return other["priority"] < operation["priority"]
    if other["state"] != "pending":
        return True
    return other["submitted_at"] < operation["submitted_at"]
