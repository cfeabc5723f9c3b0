"""The metrics of batch operations."""

from uuid import UUID

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.telemetry.metrics import Counter, Duration, Gauge

SUBMITTED = Counter("awa_batch_operations_submitted_total", "Operations submitted", ["op_kind"])
ACTIVE = Gauge("awa_batch_operations_active", "Active operations", ["state"], across="database")
HELD = Gauge("awa_batch_operations_held", "1 while all operations are frozen", across="database")
ROWS = Counter(
    "awa_batch_rows_total",
    "Items, by outcome and reason",
    ["op_kind", "outcome", "reason"],
)
CHUNK_S = Duration("awa_batch_chunk_duration_seconds", "Duration of one chunk", ["op_kind"])
FINALIZED = Counter(
    "awa_batch_operations_finalized_total", "Operations that ended, by state", ["op_kind", "state"]
)


async def count_operations(conn: Connection, only: UUID | None = None) -> None:
    """Add the submissions and ends that no leader has counted yet, or those of one operation.

    The leader counts them all, because commands and SQL have no metrics of their own.
    """
    for row in await run.rows(conn, "run/meter", {"id": only}):
        if row["is_end"]:
            FINALIZED.add(1, row["op_kind"], row["state"])
        else:
            SUBMITTED.add(1, row["op_kind"])
