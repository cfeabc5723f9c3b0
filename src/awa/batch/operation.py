"""Batch operations: their states, and the row that the runner works with."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, fields
from datetime import UTC, datetime
from enum import StrEnum
from typing import Any, Final, Literal, TypeAlias, cast
from uuid import UUID

from awa.batch.rows import Approval, ChunkTime, Trial
from awa.core.checks import check_priority, check_rows_per_second
from awa.core.errors import Conflict, ValidationError
from awa.core.options import UNCHANGED, Unchanged
from awa.core.units.formatting import rate


class OperationState(StrEnum):
    """The state of a bulk operation. The last three states are final.

    Attributes:
        PENDING: It is waiting to start, for example for a maintenance leader or an approval.
        SCANNING: The leader is listing the matching jobs.
        RUNNING: The leader is changing the jobs in chunks.
        PAUSED: A person or a failed trial has paused it.
        CANCELLING: It was cancelled, and ends after its current chunk.
        COMPLETED: Every listed job was changed, was skipped or had an error.
        CANCELLED: It was stopped early. Jobs that it changed stay changed.
        FAILED: An error stopped it. Jobs that it changed stay changed.
    """

    PENDING = "pending"
    SCANNING = "scanning"
    RUNNING = "running"
    PAUSED = "paused"
    CANCELLING = "cancelling"
    COMPLETED = "completed"
    CANCELLED = "cancelled"
    FAILED = "failed"


class ItemState(StrEnum):
    """The result of an item. It leaves `pending` once."""

    PENDING = "pending"
    PROCESSED = "processed"
    SKIPPED = "skipped"
    ERRORED = "errored"


_SUCCESSORS: Final = {
    "pending": ("scanning", "paused", "cancelled", "failed"),
    "scanning": ("running", "paused", "cancelling", "failed"),
    "running": ("paused", "cancelling", "completed", "failed"),
    "paused": ("pending", "scanning", "running", "cancelled"),
    "cancelling": ("cancelled",),  # after the current chunk
}
OPERATION_MOVES: Final = frozenset(
    (OperationState(before), OperationState(after))
    for before, successors in _SUCCESSORS.items()
    for after in successors
)

ACTIVE_OPERATION_STATES: Final = frozenset(map(OperationState, _SUCCESSORS))
FINAL_OPERATION_STATES: Final = frozenset(OperationState) - ACTIVE_OPERATION_STATES
# The states in which the rate and priority can be changed.
CHANGEABLE_OPERATION_STATES: Final = ACTIVE_OPERATION_STATES - {OperationState.CANCELLING}


def check_operation_move(before: OperationState, after: OperationState) -> None:
    """Raise `Conflict` unless the transition is allowed."""
    if (before, after) in OPERATION_MOVES:
        return
    target = _TARGET_TEXTS.get(after, f"become {after}")
    raise Conflict(
        f"an operation that is {before} can't {target}",
        hint=_transition_hint(before, after),
        details={"state": before.value, "wanted": after.value},
    )


def check_resumable(before: OperationState) -> None:
    """Raise `Conflict` unless an operation in this state can be resumed."""
    if before is OperationState.PAUSED:
        return
    raise Conflict(
        f"an operation that is {before} can't be resumed",
        hint=_ENDED
        if before in FINAL_OPERATION_STATES
        else "only a paused operation can be resumed",
        details={"state": before.value, "wanted": OperationState.RUNNING.value},
    )


def check_changeable(before: OperationState) -> None:
    """Raise `Conflict` unless the rate and priority can be changed in this state."""
    if before in CHANGEABLE_OPERATION_STATES:
        return
    raise Conflict(
        f"the rate and priority of an operation that is {before} can't be changed",
        hint="it ends after its current chunk" if before is OperationState.CANCELLING else _ENDED,
        details={"state": before.value},
    )


_CANCELLED: Final = frozenset({OperationState.CANCELLING, OperationState.CANCELLED})
_TARGET_TEXTS: Final = {
    OperationState.CANCELLING: "be cancelled",
    OperationState.CANCELLED: "be cancelled",
    OperationState.PAUSED: "be paused",
}
_ENDED: Final = "it has ended; jobs that it changed stay changed"


def _transition_hint(before: OperationState, after: OperationState) -> str:
    possible = _SUCCESSORS.get(before)
    if not possible:
        return _ENDED
    if before is after is OperationState.PAUSED:
        return "it is already paused; resume or stop it"
    if before in _CANCELLED and after in _CANCELLED:
        return "it is already being cancelled and ends after its current chunk"
    return "from here it can become " + " or ".join(sorted(possible))


@dataclass(frozen=True, slots=True)
class BatchOperation:
    """The columns of `awa.batch_operations` that the runner needs."""

    id: UUID
    op_kind: str
    filter: dict[str, Any]
    spec: dict[str, Any]
    state: OperationState
    priority: int
    cursor: dict[str, Any]
    scan_bound: int | None
    total_matched: int | None
    processed: int
    skipped: int
    errored: int
    last_error: str | None
    max_rows_per_second: int | None
    max_jobs: int | None
    paused_from: OperationState | None
    submitted_at: datetime
    started_at: datetime | None
    updated_at: datetime
    undo_of: UUID | None = None
    continues: UUID | None = None
    first_operation: UUID | None = None
    hold_jobs: bool = False
    confirmed: int | None = None
    trial: Trial = field(default_factory=lambda: cast("Trial", {}))
    """Empty if the operation has no trial."""
    approval: Approval = field(default_factory=lambda: cast("Approval", {}))
    """Empty if it was submitted without an approval policy."""

    @property
    def pending(self) -> int:
        """The number of items without a result."""
        return (self.total_matched or 0) - self.processed - self.skipped - self.errored


def operation_from_row(row: Mapping[str, Any]) -> BatchOperation:
    """Return a `BatchOperation` from a row of the table."""
    converted = {name: row.get(name) or {} for name in ("cursor", "trial", "approval")} | {
        "state": OperationState(row["state"]),
        "paused_from": row["paused_from"] and OperationState(row["paused_from"]),
        "hold_jobs": bool(row.get("hold_jobs")),
        **{name: row.get(name) for name in ("confirmed", "continues", "first_operation")},
    }
    values = {**row, **converted}
    return BatchOperation(**{column.name: values[column.name] for column in fields(BatchOperation)})


def chunk_times(record: Sequence[int] | None) -> list[ChunkTime]:
    """Return how long the chunks took, oldest first."""
    points = [] if record is None else [record[at : at + 5] for at in range(1, len(record), 5)]
    return [
        {
            "at_s": at_cs / 100,
            "chunks": chunks,
            "items": items,
            "mean_ms": sum_ms / chunks,
            "max_ms": max_ms,
        }
        for at_cs, chunks, items, sum_ms, max_ms in points
    ]


APPROVAL_EXPIRY_S: Final = 86_400.0

Rate: TypeAlias = int | Literal[Unchanged.UNCHANGED] | None


def operation_changes(
    max_rows_per_second: Rate = UNCHANGED, priority: int | None = None
) -> dict[str, Any]:
    """Return the changed columns, checked. A rate of None removes the limit. Raises
    ValidationError.
    """
    changes: dict[str, Any] = {}
    if max_rows_per_second is not UNCHANGED:
        changes["max_rows_per_second"] = (
            None if max_rows_per_second is None else check_rows_per_second(max_rows_per_second)
        )
    if priority is not None:
        changes["priority"] = check_priority(priority)
    if not changes:
        raise ValidationError(
            "no change was given",
            hint="pass max_rows_per_second, priority or both; null removes the limit",
        )
    return changes


def throttle_in_words(throttle: Mapping[str, str]) -> str:
    """Describe what the dispatch guard does to an operation, since when and why."""
    since = datetime.fromisoformat(throttle["since"]).astimezone(UTC)
    return (
        f"{throttle['action'].capitalize()} by the dispatch guard since {since:%H:%M:%S} UTC, "
        f"because {throttle['reason']}."
    )


def changes_in_words(changes: Mapping[str, Any] | None) -> str:
    """Describe the `changes` of an event: "rate 500 → no limit, priority 2 → 1"."""
    return ", ".join(
        f"{_NAMES.get(name, name)} {_value(name, before)} → {_value(name, after)}"
        for name, (before, after) in sorted((changes or {}).items())
    )


_NAMES = {"max_rows_per_second": "rate"}


def _value(name: str, value: Any) -> str:
    if name != "max_rows_per_second":
        return str(value)
    return "no limit" if value is None else rate(value)
