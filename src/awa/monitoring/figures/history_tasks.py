"""The leader's work for the history: record the number of waiting jobs, and delete old steps."""

from collections import Counter
from collections.abc import Mapping
from datetime import datetime
from typing import Final

from awa import queues
from awa.core.db import run
from awa.core.db.reading import bounded, run_query
from awa.core.db.run import Connection
from awa.core.engine.maintaining import statistics_task
from awa.core.engine.maintaining.leases import ONCE, STATEMENT_MAX_MS, MaintenanceTask
from awa.toolkit.history import RANGES

BACKLOG_INTERVAL_S: Final = 20.0
EXPIRE_INTERVAL_S: Final = 300.0
EXPIRE_MAX_ROWS: Final = 2_000
_STEPS_S: Final = [span.step_s for span in RANGES.values()]


def maintenance_tasks() -> list[MaintenanceTask]:
    """Return the maintenance tasks for the history."""
    return [
        MaintenanceTask("backlog", BACKLOG_INTERVAL_S, ONCE, record_backlog),
        MaintenanceTask("statistics-retention", EXPIRE_INTERVAL_S, EXPIRE_MAX_ROWS, expire),
    ]


async def record_backlog(conn: Connection, now: datetime | None = None) -> int:
    """Count the waiting jobs as the overview does. Returns the number of queues that have any."""
    hint = "check the load of the database"
    # Roll back, so that these queries' planner settings don't affect other maintenance tasks.
    async with (
        conn.transaction(force_rollback=True),
        bounded(conn, "counting waiting jobs", hint, max_ms=STATEMENT_MAX_MS),
    ):
        await run.rows(conn, "awa.begin_ring_read")
        lanes = await run_query(conn, queues.backlog_query(None))
        backlogs = await queues.whole_backlog(conn, None, lanes)
    await store_peaks(conn, {name: backlog.total.jobs for name, backlog in backlogs.items()}, now)
    return len(backlogs)


async def store_peaks(conn: Connection, waiting: Mapping[str, int], now: datetime | None) -> None:
    """Raise the peaks of the current steps: in total, and for the fullest queues."""
    fullest = dict(Counter(waiting).most_common(statistics_task.NAMES_MAX))
    params = {
        "queues": ["", *fullest],
        "waiting": [sum(waiting.values()), *fullest.values()],
        "is_truncated": len(fullest) < len(waiting),
        "steps_s": _STEPS_S,
        "now": now,
    }
    await run.rows(conn, "figures/store_peaks", params)


async def expire(conn: Connection, now: datetime | None = None) -> int:
    """Delete steps that are outside of their range. Returns the number of rows."""
    params = {
        "steps_s": _STEPS_S,
        "keep_s": [span.seconds for span in RANGES.values()],
        "limit": EXPIRE_MAX_ROWS,
        "now": now,
    }
    return int(await run.value(conn, "figures/expire_history", params))
