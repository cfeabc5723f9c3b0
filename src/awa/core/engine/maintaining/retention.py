"""Store the retention periods that a process sets, and give the stored ones to the leader's tasks.

`awa.follow_retention` decides which period is in force.
"""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Final, NamedTuple
from uuid import UUID

from psycopg.types.json import Jsonb

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.engine.maintaining.leases import RunOnce
from awa.core.logs import Log
from awa.core.settings import Settings, is_set
from awa.core.units.formatting import format_span

# The setting of each period, and its unit in seconds.
SETTINGS: Final = {
    "completed": ("completed_retention_hours", 3600),
    "result": ("result_retention_hours", 3600),
    "failed": ("failed_retention_hours", 3600),
    "callback": ("callback_retention_hours", 3600),
    "dlq": ("dlq_retention_days", 86_400),
    "batch_op": ("batch_op_retention_days", 86_400),
}

log = Log("awa.maintenance")


class Retention(NamedTuple):
    """The age in seconds at which the leader deletes each kind of record."""

    completed: float
    result: float
    failed: float
    callback: float
    dlq: float
    batch_op: float


async def declare(conn: Connection, runtime_id: UUID, settings: Settings) -> None:
    """Store the periods that a runtime sets, unless other processes need longer ones."""
    own_s = {
        period: value * unit_s
        for period, (setting, unit_s) in SETTINGS.items()
        if is_set(value := getattr(settings, setting))
    }
    if not own_s:
        return
    await run.count(conn, "maintaining/report_retention", {"id": runtime_id, "own": Jsonb(own_s)})
    for period, keep_s in (await in_force(conn))._asdict().items():
        if keep_s > own_s.get(period, keep_s):
            log.warning(
                "%s stays at %s until every process with maintenance sets a shorter period, and no "
                "other process a longer one; if this isn't a deploy, see `awa doctor`",
                variable(period),
                format_span(keep_s),
            )


async def in_force(conn: Connection) -> Retention:
    """Store the periods that the processes set now, and return all periods."""
    rows = await run.tuples(conn, "awa.follow_retention")
    for period, age_s, has_changed in rows:
        if has_changed:
            log.info("the database now has %s at %s", variable(period), format_span(age_s))
    return Retention(**{period: age_s for period, age_s, _ in rows})


@dataclass(slots=True)
class WithRetention:
    """Runs the maintenance task that `task_for` returns for the retention in force."""

    task_for: Callable[[Retention], RunOnce]
    latest: Retention | None = None

    async def __call__(self, conn: Connection, now: datetime | None = None) -> int:
        """Read the retention, and run the task."""
        self.latest = await in_force(conn)
        return await self.task_for(self.latest)(conn, now=now)


def variable(period: str) -> str:
    """Return the environment variable that sets a period."""
    return f"AWA_{SETTINGS[period][0].upper()}"
