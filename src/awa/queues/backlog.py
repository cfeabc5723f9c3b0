"""Count the available jobs of queues.

All of them are counted together. If there are too many, their numbers are estimated from a sample.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime

from awa.core.db import run
from awa.core.db.reading import Query
from awa.core.db.run import Connection, Row
from awa.core.query.finding import count, sample
from awa.core.units.formatting import ZERO, Count


def backlog_query(queues: Sequence[str] | None) -> Query[list[Row]]:
    """Return the first query for `whole_backlog`."""
    names = None if queues is None else list(queues)
    params = {"queues": names, "looked_max": count.AT_MOST_JOBS + 1}
    return Query("queues/queue_backlog", params, list)


async def whole_backlog(
    conn: Connection, queues: Sequence[str] | None, lanes: list[Row]
) -> dict[str, Backlog]:
    """Return the waiting jobs by queue. Sends more queries if many wait, or not all in lanes."""
    looked = lanes[0]["looked"] if lanes else 0
    counted = count.up_to(count.AT_MOST_JOBS, looked, "backlog", {"available": looked})
    rest = await count.sample_rest(conn, [counted], sample.in_queues(queues))
    backlogs: dict[str, Backlog] = {}
    for row in rest.groups or lanes:
        backlogs.setdefault(row["queue"], Backlog()).add(row)
    if keyed := [name for name, backlog in backlogs.items() if backlog.parked.jobs]:
        params = {"queues": keyed, "looked_max": count.AT_MOST_JOBS}
        for row in await run.rows(conn, "queues/behind_failures", params):
            backlogs[row["queue"]].add_blocked(row)
    if holding := [name for name, backlog in backlogs.items() if backlog.held.jobs]:
        params = {"queues": holding, "looked_max": count.AT_MOST_JOBS}
        for row in await run.rows(conn, "queues/awaiting_turns", params):
            backlogs[row["queue"]].add_turns(row)
    return backlogs


@dataclass(slots=True)
class Backlog:
    """The waiting jobs in the lanes of a queue."""

    by_priority: dict[int, Count] = field(default_factory=dict)
    lanes: list[Row] = field(default_factory=list)
    """The jobs in lanes, by lane and kind."""
    parked: Count = ZERO
    """The jobs that wait for their concurrency key."""
    blocked: Count = ZERO
    """The parked jobs whose sequential key waits because of a failure. Not part of `oldest`."""
    oldest_parked: datetime | None = None
    """Since when jobs have waited for their key or their turn."""
    held: Count = ZERO
    """The jobs that rules hold. Not part of `oldest`."""
    turns: int = 0
    """The jobs that a fair rule delays. They only need a slot, so they don't count as `held`."""

    @property
    def total(self) -> Count:
        """The sum of all priorities."""
        return sum(self.by_priority.values(), start=ZERO)

    @property
    def oldest(self) -> datetime | None:
        """Since when the oldest job has waited."""
        return earliest(self.oldest_parked, *(lane["oldest"] for lane in self.lanes))

    def age_s(self, now: datetime) -> float:
        """Return the age of the oldest waiting job in seconds."""
        return max(0.0, (now - self.oldest).total_seconds()) if self.oldest else 0.0

    def add(self, lane: Row) -> None:
        """Add the count of a lane."""
        jobs = sample.count_of([lane])
        if lane["lane_id"] is None and lane["oldest"] is None:
            self.held += jobs
        elif lane["lane_id"] is None:
            self.parked += jobs
            self.oldest_parked = earliest(self.oldest_parked, lane["oldest"])
        else:
            self.lanes.append(lane)
        self.by_priority[lane["priority"]] = self.by_priority.get(lane["priority"], ZERO) + jobs

    def add_blocked(self, row: Row) -> None:
        """Count parked jobs as blocked. If there were too many to count, their share decides."""
        if row["jobs"]:
            is_exact = row["looked"] < count.AT_MOST_JOBS
            jobs = row["jobs"] if is_exact else self.parked.jobs * row["jobs"] // row["looked"]
            self.blocked = Count(min(jobs, self.parked.jobs), "exact" if is_exact else "about")
            self.oldest_parked = row["oldest"]

    def add_turns(self, row: Row) -> None:
        """Count held jobs as waiting for their turn. If there were too many to count, all are."""
        is_exact = row["jobs"] < count.AT_MOST_JOBS
        self.turns = min(row["jobs"], self.held.jobs) if is_exact else self.held.jobs
        still_held = self.held.jobs - self.turns
        self.held = Count(still_held, self.held.bound) if still_held else ZERO
        self.oldest_parked = earliest(self.oldest_parked, row["oldest"])


def earliest(*times: datetime | None) -> datetime | None:
    """Return the first of the times that are known."""
    return min(filter(None, times), default=None)
