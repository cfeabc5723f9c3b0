"""Name the queues whose backlog keeps completed jobs beyond their retention."""

import shlex

from awa.core.db import run
from awa.core.db.reading import bounded
from awa.core.db.run import Connection
from awa.core.engine.maintaining.maintenance_tasks import CARRY_LIMIT
from awa.core.errors import TooSlow
from awa.core.query.searching.search_words import word
from awa.core.units.formatting import quantity, size
from awa.monitoring.findings import Finding, Severity


async def about_space(conn: Connection, keep_s: float) -> list[Finding]:
    """Return a finding for each queue with the most waiting jobs in a slot that can't be freed."""
    params = {"keep_s": keep_s, "carry_limit": CARRY_LIMIT}
    try:
        async with bounded(conn, "counting old waiting jobs", "try again"):
            rows = await run.rows(conn, "monitoring/queues_keeping_slots", params)
    except TooSlow:
        title = "The backlog is too large to check whether it keeps the space of completed jobs"
        return [Finding("kept_space", Severity.NOTE, title, command="awa queue list")]
    return [
        Finding(
            "kept_space",
            Severity.WARNING,
            f"The queue {row['queue']} keeps {size(row['bytes'])} from being freed",
            f"It has {quantity(row['jobs'], 'old job')} waiting in "
            f"{quantity(row['slots'], 'storage slot')}. The completed jobs of all queues stay "
            "there beyond their retention.",
            "Run, reschedule or cancel the waiting jobs.",
            "awa job list " + shlex.quote(f"{word('queue', row['queue'])} state:available"),
            queues=(row["queue"],),
            subject=row["queue"],
        )
        for row in rows
    ]
