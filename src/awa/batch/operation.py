"""Batch operations: their states, options, and the row that the runner works with."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from enum import StrEnum
from typing import Any, Final, Literal, TypeAlias, TypedDict, TypeVar
from uuid import UUID

from awa.core.checks import check_priority, check_rows_per_second
from awa.core.errors import Conflict, ValidationError
from awa.core.formatting import rate
from awa.core.options import UNCHANGED, Unchanged
from awa.core.states import JobState


class OperationState(StrEnum):
    """The state of a batch operation."""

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


OPERATION_MOVES: Final[dict[tuple[OperationState, OperationState], str]] = {
    (OperationState.PENDING, OperationState.SCANNING): "The leader started the scan.",
    (OperationState.PENDING, OperationState.CANCELLED): "The operation was cancelled before it "
    "started.",
    (OperationState.PENDING, OperationState.PAUSED): "The operation was paused before it started.",
    (OperationState.PENDING, OperationState.FAILED): "The filter or the spec can't be applied.",
    (OperationState.SCANNING, OperationState.RUNNING): "The scan is complete.",
    (OperationState.SCANNING, OperationState.PAUSED): "The operation was paused during the scan.",
    (OperationState.SCANNING, OperationState.CANCELLING): "Cancellation was requested.",
    (OperationState.SCANNING, OperationState.FAILED): "The filter or the spec can't be applied.",
    (OperationState.RUNNING, OperationState.PAUSED): "The operation was paused between two chunks.",
    (OperationState.RUNNING, OperationState.CANCELLING): "Cancellation was requested.",
    (OperationState.RUNNING, OperationState.COMPLETED): "All items are done.",
    (OperationState.RUNNING, OperationState.FAILED): "An error stopped the operation, or too many "
    "items errored.",
    (
        OperationState.PAUSED,
        OperationState.PENDING,
    ): "The operation was resumed and waits for its turn.",
    (
        OperationState.PAUSED,
        OperationState.SCANNING,
    ): "The operation was resumed and continues the scan.",
    (
        OperationState.PAUSED,
        OperationState.RUNNING,
    ): "The operation was resumed and continues to change jobs.",
    (
        OperationState.PAUSED,
        OperationState.CANCELLED,
    ): "The paused operation was cancelled.",
    (OperationState.CANCELLING, OperationState.CANCELLED): "The operation stopped after its "
    "current chunk.",
}

ACTIVE_OPERATION_STATES: Final = frozenset(
    {
        OperationState.PENDING,
        OperationState.SCANNING,
        OperationState.RUNNING,
        OperationState.PAUSED,
        OperationState.CANCELLING,
    }
)
FINAL_OPERATION_STATES: Final = frozenset(OperationState) - ACTIVE_OPERATION_STATES
# The states in which the rate and priority can be changed.
CHANGEABLE_OPERATION_STATES: Final = ACTIVE_OPERATION_STATES - {OperationState.CANCELLING}

S = TypeVar("S", JobState, OperationState)


def moves_from(moves: dict[tuple[S, S], str], state: S) -> frozenset[S]:
    """Return the states that follow this one."""
    return frozenset(after for before, after in moves if before == state)


def check_operation_move(before: OperationState, after: OperationState) -> None:
    """Raise `Conflict` unless the transition is allowed."""
    if (before, after) in OPERATION_MOVES:
        return
    target = _TARGET_TEXTS.get(after, f"become {after}")
    raise Conflict(
        f"an operation that is {before} can't {target}",
        hint=_way_out(before, after),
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


def _way_out(before: OperationState, after: OperationState) -> str:
    possible = moves_from(OPERATION_MOVES, before)
    if not possible:
        return _ENDED
    if before is after is OperationState.PAUSED:
        return "it is already paused; resume or cancel it"
    if before in _CANCELLED and after in _CANCELLED:
        return "it is already being cancelled and ends after its current chunk"
    return "from here it can become " + " or ".join(sorted(possible))


OPERATION_COLUMNS: Final = (
    "id",
    "op_kind",
    "filter",
    "spec",
    "state",
    "submitted_by",
    "submitted_at",
    "started_at",
    "finalized_at",
    "cursor",
    "total_matched",
    "processed",
    "skipped",
    "errored",
    "last_error",
    "runner_instance",
    "retention_until",
    "updated_at",
    "reason",
    "priority",
    "max_rows_per_second",
    "scan_bound",
    "idempotency_key",
    "wait_until",
    "paced_until",
    "spread_from",
    "not_before",
    "max_jobs",
    "paused_from",
    "paused_by",
    "paused_at",
    "paused_reason",
    "undo_of",
    "keeps_places",
    "purge_began_at",
    "throttle",
    "hold_jobs",
    "trial",
    "approval",
)
ITEM_COLUMNS: Final = (
    "operation_id",
    "job_id",
    "state",
    "error",
    "processed_at",
    "reason",
    "before",
)
EVENT_COLUMNS: Final = (
    "id",
    "operation_id",
    "at",
    "actor",
    "from_state",
    "to_state",
    "reason",
    "changes",
    "action",
)


class OperationOptions(TypedDict, total=False):
    """Options of every operation. None means the same as leaving an option out."""

    reason: str | None
    idempotency_key: str | None  # repeating the request returns the first operation
    max_rows_per_second: int | None
    not_before: datetime | None  # with a time zone
    max_jobs: int | None
    hold_jobs: bool | None  # matching jobs don't start before the operation reaches them
    trial: Mapping[str, float] | None  # {"jobs": 50, "min_success": 0.9}: a sample runs first
    plan_token: str | None  # from a preview: refuse if the number of jobs has changed


class SubmitOptions(OperationOptions, total=False):
    """The options of a submission, with the priority of the operation, which isn't that of its
    jobs.
    """

    priority: int  # 1 (first) to 4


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
    started_at: datetime | None
    updated_at: datetime
    undo_of: UUID | None = None
    hold_jobs: bool = False
    trial: Mapping[str, Any] = field(default_factory=dict)
    approval: Mapping[str, Any] = field(default_factory=dict)

    @property
    def pending(self) -> int:
        """The number of items without a result."""
        return (self.total_matched or 0) - self.processed - self.skipped - self.errored


def operation_from_row(row: Mapping[str, Any]) -> BatchOperation:
    """Return a `BatchOperation` from a row of the table."""
    return BatchOperation(
        id=row["id"],
        op_kind=row["op_kind"],
        filter=row["filter"],
        spec=row["spec"],
        state=OperationState(row["state"]),
        priority=row["priority"],
        cursor=row["cursor"] or {},
        scan_bound=row["scan_bound"],
        total_matched=row["total_matched"],
        processed=row["processed"],
        skipped=row["skipped"],
        errored=row["errored"],
        last_error=row["last_error"],
        max_rows_per_second=row["max_rows_per_second"],
        max_jobs=row["max_jobs"],
        paused_from=None if row["paused_from"] is None else OperationState(row["paused_from"]),
        started_at=row["started_at"],
        undo_of=row["undo_of"],
        hold_jobs=bool(row.get("hold_jobs")),
        updated_at=row["updated_at"],
        trial=row["trial"] or {},
        approval=row["approval"] or {},
    )


def chunk_times(record: Sequence[int] | None) -> list[dict[str, float]]:
    """Return how long the chunks took, oldest first.

    In a long operation, a point stands for several chunks. `at_s` is the end of the last one after
    the start, `chunks` and `items` are their numbers, and `mean_ms` and `max_ms` their durations.
    """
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
