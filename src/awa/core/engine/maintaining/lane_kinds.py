"""The leader records the kinds in each lane. See schema/functions/claiming/queue_kinds.sql."""

from datetime import datetime
from typing import Final

from awa.core.db import run
from awa.core.db.run import Connection

KINDS_READ_MAX_JOBS: Final = 100_000


class LaneKinds:
    """Reads the jobs up to a settled position, before which no enqueue is open any more.

    A transaction gets its ID before it draws a position. So one run notes the last position, the
    next run marks it with its own transaction ID, and it is settled once all lower IDs have ended.
    """

    _noted: int = 0
    _marked: int = 0
    _mark: str | None = None
    _settled: int = 0

    async def __call__(self, conn: Connection, now: datetime | None = None) -> int:
        """Return how many jobs were read, and at least 1 while new jobs remain to be read."""
        (row,) = await run.rows(conn, "maintaining/mark_positions", {"mark": self._mark})
        if row["has_ended"]:
            self._settled, self._marked, self._mark = self._marked, self._noted, row["mark"]
        self._noted = row["last_position"]
        params = {"settled": self._settled, "limit": KINDS_READ_MAX_JOBS}
        jobs_read = int(await run.value(conn, "awa.record_lane_kinds", params))
        return max(jobs_read, int(self._settled < self._noted))
