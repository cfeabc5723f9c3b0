"""Estimate how long an operation takes, and how much space its record needs."""

from typing import Final

from awa.batch.rows import Estimate
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.units.formatting import quantity, size

RECENT_OPERATIONS: Final = 200
# Smaller operations spend most of their time on starting and ending.
MEASURED_MIN_JOBS: Final = 1_000
# The rate of a small server, used until an operation has run here.
ASSUMED_PER_S: Final = 20_000.0
# An item with its index entry, and the room that its page keeps free for the update.
ITEM_BYTES: Final = 380


async def estimate(conn: Connection, op_kind: str, jobs: int) -> Estimate:
    """Estimate the duration for a number of jobs, from what this database did last."""
    params = {"op_kind": op_kind, "recent": RECENT_OPERATIONS, "min_jobs": MEASURED_MIN_JOBS}
    measured = await run.value(conn, "running/latest_rate", params)
    rate = measured or ASSUMED_PER_S
    return {
        "duration_s": round(jobs / rate, 3),
        "rate_per_s": round(rate, 1),
        "measured": measured is not None,
    }


def record_size(jobs: int) -> str:
    """Say how much space the items of an operation take. Only the leader knows for how long."""
    return (
        f"The operation's record takes about {ITEM_BYTES} bytes for each job, or "
        f"{size(jobs * ITEM_BYTES)} for {quantity(jobs)}. It is kept for 90 days, unless the "
        "leader has another AWA_BATCH_OP_RETENTION_DAYS."
    )
