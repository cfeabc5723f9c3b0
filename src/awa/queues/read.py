"""Read the depth, rates and workers of queues.

All waiting jobs are counted together. If there are too many, their numbers are estimated from a
sample. Rates come from the statistics.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Final, TypedDict, cast

from awa.core.checks import PAGE_DEFAULT_ROWS, check_page, check_queue
from awa.core.db import run
from awa.core.db.reading import Query, bounded, clock_query, run_queries
from awa.core.db.run import Connection, Row
from awa.core.engine.maintaining import maintenance_tasks
from awa.core.engine.observing import statistics
from awa.core.engine.working import runtimes
from awa.core.paging import BY_NAME
from awa.core.query.finding import count, sample
from awa.core.query.finding.sample import Counts
from awa.core.query.redaction.stored_filters import mask_filters
from awa.core.units.formatting import STATES, ZERO, Bound, Count
from awa.queues import service
from awa.queues.service import QueueSettings

SEARCH_MAX_CHARS: Final = 200
ELSEWHERE_LEAST: Final = 1_000
RUNTIMES_MAX_ROWS: Final = 100
OPERATIONS_MAX_ROWS: Final = 10
OPERATIONS_SCAN_MAX_ROWS: Final = 500
# A smaller net outflow, as a share of the inflow, counts as steady.
STEADY_SHARE: Final = 0.02


class Flow(TypedDict):
    """The rates of a queue, and where its backlog is heading. None means unknown."""

    rate_in_per_s: float | None
    rate_out_per_s: float | None
    started_per_s: float | None
    failed_per_s: float | None
    empty_in_s: float | None
    worked_off_in_s: float | None
    trend: str


class Queue(QueueSettings, Flow):
    """A queue with its jobs, rates and workers."""

    depth: Counts
    by_priority: dict[int, Count]
    waiting_for_key: Count
    blocked: Count
    held: Count
    oldest_available_at: datetime | None
    oldest_available_age_s: float | None
    workers: int
    slots: int


class QueueDetail(Queue):
    """A queue with its workers, recent operations and last hour."""

    held_by: str | None
    runtimes: list[Row]
    operations: list[Row]
    unknown_kinds: list[Row]
    series: list[Row]


class QueueStatus(QueueSettings):
    """The facts that decide when the jobs of a queue start."""

    workers: int
    started_per_s: float | None
    expected_per_s: float
    held_by: str | None


async def page(
    conn: Connection,
    *,
    limit: int = PAGE_DEFAULT_ROWS,
    cursor: str | None = None,
    search: str | None = None,
    without: Collection[str] = (),
    bytewise: bool = False,
) -> tuple[list[Queue], str | None]:
    """Return queues by name, and the cursor of the next page. `search` is a part of the name, in
    any case.
    """
    check_page(limit)
    async with bounded(conn, "listing queues", "use a smaller limit"):
        after = BY_NAME.decode(cursor)
        names = await _names(
            conn, limit + 1, after=after, search=search, without=without, bytewise=bytewise
        )
        rows, following = BY_NAME.page(names, limit, lambda row: row["queue"])
        return await _filled(conn, rows), following


async def detail(conn: Connection, queue: str) -> QueueDetail:
    """Return a queue. Raises NotFound."""
    check_queue(queue)
    async with bounded(conn, f"reading queue {queue!r}", "try again in a moment"):
        named = await service.existing(conn, queue, await _names(conn, 1, names=[queue]))
        looked = {"looked_max": OPERATIONS_SCAN_MAX_ROWS, "max_rows": OPERATIONS_MAX_ROWS}
        queries: dict[str, Query[Any]] = {
            "operations": Query("queues/queue_operations", {"queue": queue, **looked}, list),
            "noted": statistics.notes("queue", queue),
            "unknown_kinds": maintenance_tasks.unknown_kinds_query(),
            "now": clock_query(),
        }
        (row,) = await _filled(conn, named)
        held_by = await service.held_by(conn, row)
        results = await run_queries(conn, queries)
        serving, _ = await runtimes.page(conn, limit=RUNTIMES_MAX_ROWS, queue=queue)
    series = statistics.series(results["noted"], results["now"])
    unknown = [entry for entry in results["unknown_kinds"] if entry.pop("queue") == queue]
    return {
        **row,
        "held_by": held_by,
        "runtimes": [
            {**runtime, "slots": runtime["queues"].get(queue, runtime["all_queues_slots"])}
            for runtime in serving
        ],
        "operations": mask_filters(results["operations"]),
        "unknown_kinds": unknown,
        "series": series,
    }


async def status(conn: Connection, queue: str) -> QueueStatus | None:
    """Return the status of a queue, or None if it doesn't exist."""
    for row in await _names(conn, 1, names=[queue]):
        results = await run_queries(conn, _activity([queue]))
        started = results["rates"].get(queue, {}).get("started", 0)
        return {
            **row,
            "workers": results["servers"].get(queue, {}).get("workers", 0),
            "started_per_s": results["fresh"].rate(started),
            "expected_per_s": _within_limit(results["fresh"].rate(started) or 0.0, row),
            "held_by": await service.held_by(conn, row),
        }
    return None


def backlog_query(queues: Sequence[str] | None) -> Query[list[Row]]:
    """Return the first query for `whole_backlog`."""
    names = None if queues is None else list(queues)
    params = {"queues": names, "looked_max": count.AT_MOST_JOBS + 1}
    return Query("queues/queue_backlog", params, list)


async def whole_backlog(
    conn: Connection, queues: Sequence[str] | None, lanes: list[Row]
) -> dict[str, "Backlog"]:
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
    oldest: datetime | None = None
    parked: Count = ZERO
    """The jobs that wait for their concurrency key."""
    blocked: Count = ZERO
    """The parked jobs whose sequential key waits because of a failure. Not part of `oldest`."""
    oldest_in_lanes: datetime | None = None
    held: Count = ZERO
    """The jobs that rules hold. Not part of `oldest`."""
    turns: int = 0
    """The jobs that a fair rule delays. They only need a slot, so they don't count as `held`."""

    @property
    def total(self) -> Count:
        """The sum of all priorities."""
        return sum(self.by_priority.values(), start=ZERO)

    @property
    def moving(self) -> int:
        """The number of jobs that workers will get to without anybody's help."""
        return self.total.jobs - self.held.jobs - self.blocked.jobs

    @property
    def in_lanes(self) -> bool:
        """True if some of the jobs wait for a worker."""
        return self.parked.jobs + self.held.jobs < self.total.jobs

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
        elif lane["oldest"] is not None:
            self.oldest_in_lanes = min(self.oldest_in_lanes or lane["oldest"], lane["oldest"])
        self.by_priority[lane["priority"]] = self.by_priority.get(lane["priority"], ZERO) + jobs
        if lane["oldest"] is not None:
            self.oldest = min(self.oldest or lane["oldest"], lane["oldest"])

    def add_blocked(self, row: Row) -> None:
        """Count parked jobs as blocked. If there were too many to count, their share decides."""
        if row["jobs"]:
            is_exact = row["looked"] < count.AT_MOST_JOBS
            jobs = row["jobs"] if is_exact else self.parked.jobs * row["jobs"] // row["looked"]
            self.blocked = Count(min(jobs, self.parked.jobs), "exact" if is_exact else "about")
            self.oldest = min(filter(None, (self.oldest_in_lanes, row["oldest"])), default=None)

    def add_turns(self, row: Row) -> None:
        """Count held jobs as waiting for their turn. If there were too many to count, all are."""
        is_exact = row["jobs"] < count.AT_MOST_JOBS
        self.turns = min(row["jobs"], self.held.jobs) if is_exact else self.held.jobs
        still_held = self.held.jobs - self.turns
        self.held = Count(still_held, self.held.bound) if still_held else ZERO
        self.oldest = min(self.oldest or row["oldest"], row["oldest"])


async def _names(
    conn: Connection,
    max_rows: int,
    *,
    after: str | None = None,
    search: str | None = None,
    bytewise: bool = False,
    names: Sequence[str] | None = None,
    without: Collection[str] = (),
) -> list[QueueSettings]:
    name_part = (search or "").strip().lower()[:SEARCH_MAX_CHARS].replace("\x00", "")
    params = {
        "after": after,
        "bytewise": bytewise,
        "search": name_part or None,
        "names": None if names is None else list(names),
        "without": list(without),
        "max_rows": max_rows,
    }
    return cast("list[QueueSettings]", await run.rows(conn, "queues/queue_names", params))


async def _filled(conn: Connection, rows: list[QueueSettings]) -> list[Queue]:
    """Add all counts to the rows."""
    names = [row["queue"] for row in rows]
    if not names:
        return []
    at_most = max(ELSEWHERE_LEAST, count.AT_MOST_JOBS // len(names))
    queries: dict[str, Query[Any]] = {
        "lanes": backlog_query(names),
        "elsewhere": _counts_outside_lanes(names, at_most),
        "running": _running(),
        "completed": _completed(names),
        **_activity(names),
        "now": clock_query(),
    }
    results = await run_queries(conn, queries)
    waiting = await whole_backlog(conn, names, results["lanes"])
    counted: dict[str, Counts] = results["elsewhere"]
    large = sample.in_queues(name for name in names if sample.stopped(counted[name]))
    rest = await count.sample_rest(conn, counted.values(), large, by="queue", at_most=at_most)

    def filled(row: QueueSettings, name: str) -> Queue:
        here = waiting.get(name, Backlog())
        serving = results["servers"].get(name, {})
        depth = rest.estimates(counted[name], name) | {
            "available": here.total,
            "running": results["running"](name),
            "completed": Count(results["completed"].get(name, 0), "about"),
        }
        return {
            **row,
            "depth": {str(state): depth[state] for state in STATES},
            "by_priority": {n: here.by_priority.get(n, ZERO) for n in range(1, 5)},
            "waiting_for_key": here.parked,
            "blocked": here.blocked,
            "held": here.held,
            "oldest_available_at": here.oldest,
            "oldest_available_age_s": here.age_s(results["now"]) if here.oldest else None,
            **flow(here.moving, results["rates"].get(name), results["fresh"], row),
            "workers": serving.get("workers", 0),
            "slots": serving.get("slots", 0),
        }

    return list(map(filled, rows, names))


def _within_limit(per_s: float, limits: Mapping[str, Any] | None) -> float:
    """Cap a measured rate at the queue's rate limit, which may be newer than the measurement."""
    if limits is None or limits["rate_limit"] is None:
        return per_s
    return min(per_s, float(limits["rate_limit"] / limits["rate_period_s"]))


def flow(
    waiting: int,
    noted: Mapping[str, Any] | None,
    fresh: statistics.Freshness,
    limits: Mapping[str, Any] | None = None,
) -> Flow:
    """Return the rates in and out, the trend of the backlog, and when it will be empty."""
    if not fresh.is_known:
        return cast("Flow", dict.fromkeys(Flow.__annotations__) | {"trend": "unknown"})
    noted = noted or {}

    def per_s(*names: str) -> float:
        return fresh.rate(sum(noted.get(name, 0) for name in names)) or 0.0

    into = per_s("arrived")
    out_of = _within_limit(per_s("started"), limits)
    net = out_of - into
    is_failing = per_s("failed", "retried") > per_s("completed")
    if is_failing and (waiting or per_s("retried")):
        empty_in_s = None
        trend = "failing"
    elif not waiting:
        empty_in_s = 0.0
        trend = "empty"
    elif abs(net) <= STEADY_SHARE * max(into, out_of):
        empty_in_s = None
        trend = "steady"
    elif net < 0:
        empty_in_s = None
        trend = "growing"
    else:
        empty_in_s = round(waiting / net, 1)
        trend = "shrinking"
    return {
        "rate_in_per_s": into,
        "rate_out_per_s": per_s("completed", "failed", "cancelled"),
        "started_per_s": per_s("started"),
        "failed_per_s": per_s("failed", "retried"),
        "empty_in_s": empty_in_s,
        "worked_off_in_s": waiting / out_of if out_of and not is_failing else None,
        "trend": trend,
    }


def _activity(names: list[str]) -> dict[str, Query[Any]]:
    return {
        "rates": statistics.sums("queue", names, statistics.NOW_S),
        "fresh": statistics.freshness(),
        "servers": Query(
            "queues/servers", {"queues": names}, lambda rows: {row["queue"]: row for row in rows}
        ),
    }


def _counts_outside_lanes(names: list[str], at_most: int) -> Query[dict[str, Counts]]:
    def convert(rows: list[Row]) -> dict[str, Counts]:
        return {
            row["queue"]: count.up_to(at_most, row["deferred_looked"], "deferred", row)
            | count.up_to(at_most, row["finished_looked"], "finished", row)
            for row in rows
        }

    return Query("queues/queue_elsewhere", {"queues": names, "looked_max": at_most + 1}, convert)


def _running() -> Query[Callable[[str], Count]]:
    def convert(rows: list[Row]) -> Callable[[str], Count]:
        running: dict[str, int] = {}
        for row in rows:
            running[row["queue"]] = running.get(row["queue"], 0) + row["jobs"]
        looked = rows[0]["looked"] if rows else 0
        bound: Bound = "exact" if looked < runtimes.HELD_SCAN_MAX_ROWS else "at_least"
        return lambda name: Count(running.get(name, 0), bound)

    params = {"runtimes": None, "looked_max": runtimes.HELD_SCAN_MAX_ROWS}
    return Query("engine/held", params, convert)


def _completed(names: list[str]) -> Query[dict[str, int]]:
    params = {"scope": "queue", "names": names}
    return Query("query/totals", params, lambda rows: {row["name"]: row["jobs"] for row in rows})
