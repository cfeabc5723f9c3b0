"""Let `drain` follow a clock that a test has moved, as freezegun and time-machine do.

A job's `delay` is based on Python's clock, but the database's clock decides which jobs are due.
"""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Final

from awa.apps.client.client import AsyncClient
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.engine.working.claim import ClaimedJob
from awa.core.options import EXPIRES_KEY
from awa.core.tasks.prepare import WORKFLOW_KEY

# Smaller differences count as ordinary clock skew between two machines.
SKEW_MAX: Final = timedelta(seconds=1)
# Workflow timers and signals use the database's clock. So each workflow keeps the clock offset from
# its first replay. The key is its id and creation time.
_first_shifts: Final[dict[tuple[int, float], timedelta]] = {}


class Clock:
    """The time of a `drain`. `shift` is how far a test has moved Python's clock."""

    def __init__(self, fixed_now: datetime | None, shift: timedelta) -> None:
        self.fixed_now = fixed_now
        self._shift = shift

    @classmethod
    async def of(cls, conn: Connection, fixed_now: datetime | None) -> Clock:
        """Compare Python's clock with the database's."""
        before = datetime.now(UTC)
        real = await run.value(conn, "db/now")
        after = datetime.now(UTC)
        is_real = before - SKEW_MAX <= real <= after + SKEW_MAX
        return cls(fixed_now, timedelta() if is_real else after - real)

    @property
    def now(self) -> datetime | None:
        """The time passed to `drain`, or the shifted time. None means the database's time."""
        return self.fixed_now or (datetime.now(UTC) if self._shift else None)

    def now_for_timers(self, row: ClaimedJob) -> datetime | None:
        """Return the time of the database up to which the timers of a workflow have expired."""
        shift = self._shift_of(row)
        return self.now and self.now - shift

    def as_claimed(self, row: ClaimedJob) -> ClaimedJob:
        """Return a job whose time of expiry is compared with the clock that it was taken from."""
        metadata = row.metadata or {}
        if isinstance(metadata.get(EXPIRES_KEY), str) and WORKFLOW_KEY not in metadata:
            return replace(row, claimed_at_s=row.claimed_at_s + self._shift.total_seconds())
        return row

    async def defer_early_jobs(self, conn: Connection) -> None:
        """Schedule the jobs that are due by the database's clock only."""
        if self._shift:
            async with conn.transaction():
                await run.rows(conn, "testing/defer_early_jobs", {"now": self.now})

    async def move_next_attempt(self, client: AsyncClient, row: ClaimedJob) -> None:
        """Convert the time of a retry, a snooze or a timer to the test's clock."""
        if self._shift:
            params = {"id": row.job_id, "now": datetime.now(UTC), "shift": self._shift_of(row)}
            async with client.connection() as conn:
                await run.count(conn, "testing/move_next_attempt", params)

    def _shift_of(self, row: ClaimedJob) -> timedelta:
        return _first_shifts.setdefault((row.job_id, row.created_at_s), self._shift)
