"""The metrics of batch operations."""

from __future__ import annotations

from awa.core.metrics import Counter, Duration, Gauge

SUBMITTED = Counter("awa_batch_operations_submitted_total", "Operations submitted", ["op_kind"])
ACTIVE = Gauge("awa_batch_operations_active", "Active operations", ["state"], across="database")
HELD = Gauge("awa_batch_operations_held", "1 while all operations are on hold", across="database")
ROWS = Counter(
    "awa_batch_rows_total",
    "Items, by outcome and reason",
    ["op_kind", "outcome", "reason"],
)
CHUNK_S = Duration("awa_batch_chunk_duration_seconds", "Duration of one chunk", ["op_kind"])
FINALIZED = Counter(
    "awa_batch_operations_finalized_total", "Operations that ended, by state", ["op_kind", "state"]
)


def submitted(op_kind: str) -> None:
    """Count a submitted operation."""
    SUBMITTED.add(1, op_kind)


def active(state: str, operations: int) -> None:
    """Set the number of operations in this state."""
    ACTIVE.set(operations, state)


def held(is_held: bool) -> None:
    """Set whether all operations are held."""
    HELD.set(int(is_held))


def rows(op_kind: str, outcome: str, count: int, reason: str = "") -> None:
    """Count items that were processed, skipped or errored."""
    ROWS.add(count, op_kind, outcome, reason)


def chunk_took(op_kind: str, seconds: float) -> None:
    """Record the duration of a committed chunk."""
    CHUNK_S.observe(seconds, op_kind)


def finalized(op_kind: str, state: str) -> None:
    """Count an operation that ended as completed, cancelled or failed."""
    FINALIZED.add(1, op_kind, state)
