"""A preview's counts in one database."""

from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Any, Final, Self, cast

from awa.batch.request.candidates import Candidates
from awa.batch.request.consequence_counts import Counted
from awa.batch.request.consequences.change import Change
from awa.batch.rows import Preview
from awa.core.db import run
from awa.core.db.run import Connection, Row

BREAKDOWN_MAX_VALUES: Final = 100
RECENT_OPERATIONS: Final = 200
# Smaller operations spend most of their time on starting and ending.
MEASURED_MIN_JOBS: Final = 1_000


@dataclass(frozen=True, slots=True)
class Situation:
    """The state of a database that every preview needs. See `counting/situation`."""

    now: datetime
    began_at: datetime
    secret: bytes | None = field(repr=False)
    has_policy: bool
    has_operations: bool
    freeze: Row | None
    rate_per_s: float | None

    @classmethod
    async def read(cls, conn: Connection, op_kind: str) -> Self:
        """Read it in one statement."""
        params = {"op_kind": op_kind, "recent": RECENT_OPERATIONS, "min_jobs": MEASURED_MIN_JOBS}
        statement = run.statement("counting/situation").format(
            rate=run.statement("run/latest_rate"), freeze=run.statement("submit/present_hold")
        )
        (row,) = await run.rows_of(conn, statement, params)
        return cls(**row)


@dataclass(frozen=True, slots=True)
class Tally:
    """The counts of a change. Its `summary` has no warnings and no consequences yet."""

    summary: Preview
    change: Change
    jobs: Candidates
    cases: list[Counted]
    changing: list[Row]
    """The groups of the jobs that would change."""
    why: str | None
    """Why it needs an approval, if the reason depends on the selected jobs."""
    situation: Situation

    def having(self, **fields: Any) -> Self:
        """Return the tally with other values in its summary."""
        return replace(self, summary=cast("Preview", self.summary | fields))
