"""Postpone maintenance tasks that lock whole tables while a standby holds an old snapshot.

A standby replays each exclusive lock. If one of its readers, such as `pg_dump`, uses the table, the
replay stops, and then the reader is cancelled. The primary can't see the locks of a standby, only
its oldest snapshot, so a snapshot that stays the same counts as such a reader.
"""

from dataclasses import dataclass
from datetime import datetime
from time import monotonic
from typing import Final

from awa.core.db import run
from awa.core.db.reading import Query
from awa.core.db.run import Connection
from awa.core.engine.maintaining.leases import RunOnce
from awa.core.engine.observing import metrics
from awa.core.logs import Log

# A standby reports every 10 seconds by default, and the leader's lease uses up transaction ids.
OLD_SNAPSHOT_S: Final = 25.0
# Each maintenance task renews its record at least once a minute.
RECORD_MAX_AGE_S: Final = 180.0

log = Log("awa.maintenance")


@dataclass(slots=True)
class UnlessStandbyReads:
    """Runs a maintenance task only if the oldest snapshot of the standbys has recently changed.

    So a standby that lags, or is never without readers, doesn't stop the maintenance task
    permanently.
    """

    task_name: str
    run_once: RunOnce
    of_ring: bool = False  # the canonical storage has no ring, and deletes rows instead
    _snapshot: str | None = None
    _seen_s: float = 0.0  # when it was first seen
    _has_changed: bool = False  # the age of the first snapshot is unknown
    _waits: bool = False

    async def __call__(self, conn: Connection, now: datetime | None = None) -> int:
        """Run the maintenance task, or return 0."""
        snapshot = await run.value(conn, "maintaining/standby_snapshot", {"of_ring": self.of_ring})
        if snapshot != self._snapshot:
            self._has_changed = self._snapshot is not None
            self._snapshot, self._seen_s = snapshot, monotonic()
        age_s = monotonic() - self._seen_s
        if snapshot is not None and age_s >= OLD_SNAPSHOT_S:
            await self._wait(conn, age_s)
            return 0
        if self._waits:
            await run.count(conn, "maintaining/end_standby_wait", {"duty": self.task_name})
            log.info(
                "the maintenance task %s continues: the standby has released its snapshot",
                self.task_name,
            )
            self._waits = False
        return await self.run_once(conn, now=now) if snapshot is None or self._has_changed else 0

    async def _wait(self, conn: Connection, age_s: float) -> None:
        await run.count(
            conn, "maintaining/record_standby_wait", {"duty": self.task_name, "waited_s": age_s}
        )
        if self.of_ring:
            metrics.RING_PINNED.set_combined(1, max)
        if not self._waits:
            log.warning(
                "the maintenance task %s frees no space while a standby holds an old snapshot, "
                "because its locks would cancel readers such as pg_dump there",
                self.task_name,
            )
        self._waits = True


def wait_query() -> Query[float | None]:
    """Return the query for the seconds that the leader has waited for a standby, or None."""
    params = {"fresh_s": RECORD_MAX_AGE_S}
    return Query("maintaining/standby_wait", params, lambda rows: rows[0]["waited_s"])
