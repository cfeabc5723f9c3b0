"""The overview: throughput, backlog, latency, operations, runtimes, storage, and the diagnosis."""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Final, TypedDict

from awa import batch, queues, rules
from awa.core.db.reading import Query, bounded, run_queries
from awa.core.db.run import Connection, Row
from awa.core.engine.maintaining import maintenance_tasks
from awa.core.engine.observing import metrics as engine
from awa.core.engine.observing import statistics
from awa.core.engine.working import runtimes
from awa.core.query.filter import JobFilter
from awa.core.query.finding.count import FilterCounter, merged
from awa.core.query.redaction.stored_filters import mask_filters
from awa.core.units.formatting import STATES, Count, total
from awa.monitoring.diagnosing import diagnosis, queue_findings
from awa.monitoring.figures import metrics
from awa.monitoring.figures.finished import FinishedCounts
from awa.monitoring.findings import Diagnosis, report


async def update_periodic_gauges(conn: Connection, now: datetime | None = None) -> int:
    """Update the gauges that need the database: operations, rules and pending follow-ups."""
    engine.set_pending_follow_ups(await maintenance_tasks.count_pending_hooks(conn))
    await rules.update_gauges(conn)
    return await batch.update_gauges(conn)


async def update_gauges(conn: Connection) -> None:
    """Update all gauges that describe the database, for a scrape of the metrics."""
    await update_periodic_gauges(conn)
    await metrics.update(conn)


BACKLOG_MAX_ROWS: Final = 10
THROUGHPUT: Final = {"enqueued": "arrived"} | {
    name: name for name in ("started", "completed", "failed", "retried")
}
CAUGHT_UP_S: Final = 10
OPERATIONS_MAX_ROWS: Final = 20


class QueueBacklog(queues.Outlook):
    """A queue with waiting jobs."""

    queue: str
    available: Count
    blocked: Count
    oldest_age_s: float
    paused: bool


class Outlook(TypedDict):
    """The time until the last queue is empty, and the queues that this doesn't cover."""

    empty_in_s: float | None
    growing: list[str]
    stalled: list[str]
    failing: list[str]


class OldestWaiting(TypedDict):
    """The queue of the job that has waited longest, and since when it has."""

    queue: str
    age_s: float
    at: datetime


class Pickup(TypedDict):
    """The time that recently started jobs have waited for a worker."""

    p50_ms: float | None
    p95_ms: float | None
    p99_ms: float | None
    jobs: int


class Overview(TypedDict):
    """The state of one database. docs/reference/http.md describes each field."""

    at: datetime
    throughput: dict[str, float | None]
    statistics_age_s: float | None
    series: list[Row]
    backlog: list[QueueBacklog]
    outlook: Outlook
    totals: dict[str, Count]
    oldest_waiting: OldestWaiting | None
    pickup: Pickup | None
    operations: list[Row]
    operations_held: Row | None
    runtimes: dict[str, int]
    leader: Row | None
    ring: Row
    diagnosis: Diagnosis


async def overview(
    conn: Connection,
    *,
    stale_after_s: float = runtimes.STALE_AFTER_S,
    finished: FinishedCounts | None = None,
) -> Overview:
    """Return the overview. A caller that repeats it passes the same `finished`. Raises TooSlow."""
    finished = finished or FinishedCounts()
    counting = FilterCounter(JobFilter())
    places = counting.elsewhere()
    if cached := finished.current():
        del places["finished"]
    else:
        places["finished"] = finished.query()
    async with bounded(conn, "the overview", "try again in a moment"):
        results = await run_queries(conn, diagnosis.queries(stale_after_s) | places | _queries())
        waiting = await queues.whole_backlog(conn, None, results["lanes"])
        results |= await queue_findings.sample_backlogs(conn, results, waiting)
        counts = await counting.estimated(conn, merged(results[place] for place in places))
    if not cached:
        finished.keep(counts)
    results["counts"] = counts | (cached or {})
    return _build_overview(results, waiting)


def _queries() -> dict[str, Query[Any]]:
    """Return the queries that the diagnosis doesn't need, apart from the counts of jobs."""
    return {
        "operations": Query("monitoring/open_operations", {"max_rows": OPERATIONS_MAX_ROWS}, list),
        "done": statistics.sums("all", None, statistics.NOW_S),
        "notes": statistics.notes("all", ""),
        "waits": statistics.histograms("all", None),
    }


def _build_overview(results: Mapping[str, Any], waiting: Mapping[str, queues.Backlog]) -> Overview:
    now = results["now"]
    fresh = results["statistics"]
    counts = {
        "available": total(backlog.total for backlog in waiting.values()),
        **results["counts"],
    }
    backlog = _backlog(waiting, results)
    ring = results["ring"]
    runtime_counts = {name: n for name, n in results["runtimes"].items() if name != "served"}
    return {
        "at": now,
        "throughput": _throughput(results["done"].get("", {}), fresh),
        "statistics_age_s": fresh.age_s,
        "series": statistics.series(results["notes"], now),
        "backlog": backlog[:BACKLOG_MAX_ROWS],
        "outlook": _outlook(backlog),
        "totals": {str(state): counts[str(state)] for state in STATES},
        "oldest_waiting": _oldest(waiting, now),
        "pickup": _pickup(results["waits"]),
        "operations": mask_filters(results["operations"]),
        "operations_held": results["hold"],
        "runtimes": runtime_counts,
        "leader": results["leader"],
        "ring": {
            **ring,
            "oldest_transaction": results["transaction"],
            "bytes": sum(ring["slot_bytes"]),
        },
        "diagnosis": report(diagnosis.findings(results, waiting)),
    }


def _throughput(sums: Mapping[str, int], fresh: statistics.Freshness) -> dict[str, float | None]:
    return {f"{name}_per_s": fresh.rate(sums.get(column, 0)) for name, column in THROUGHPUT.items()}


def _backlog(
    waiting: Mapping[str, queues.Backlog], results: Mapping[str, Any]
) -> list[QueueBacklog]:
    outlooks: Mapping[str, queues.Outlook] = results["outlooks"]
    fullest = sorted(waiting.items(), key=lambda item: (-item[1].total.jobs, item[0]))
    return [
        {
            "queue": name,
            "available": backlog.total,
            "blocked": backlog.blocked,
            "oldest_age_s": backlog.age_s(results["now"]),
            "paused": name in results["paused"],
            **outlooks[name],
        }
        for name, backlog in fullest
        if backlog.total.jobs
    ]


def _outlook(backlog: Sequence[QueueBacklog]) -> Outlook:
    times_to_empty_s = []
    growing = []
    for row in backlog:
        worked_off_in_s = row["worked_off_in_s"]
        if not worked_off_in_s:
            continue
        times_to_empty_s.append(row["empty_in_s"] or worked_off_in_s)
        # A queue that keeps up with its new jobs is never quite empty, but it has no backlog.
        if row["empty_in_s"] is None and worked_off_in_s > CAUGHT_UP_S:
            growing.append(row["queue"])
    return {
        "empty_in_s": max(times_to_empty_s, default=None),
        "growing": growing,
        "stalled": [row["queue"] for row in backlog if _is_stalled(row)],
        "failing": [row["queue"] for row in backlog if row["trend"] == "failing"],
    }


def _is_stalled(row: QueueBacklog) -> bool:
    is_measured = row["started_per_s"] is not None
    return row["paused"] or (is_measured and not row["expected_per_s"])


def _oldest(waiting: Mapping[str, queues.Backlog], now: datetime) -> OldestWaiting | None:
    candidates = [
        (backlog.oldest, name) for name, backlog in waiting.items() if backlog.oldest is not None
    ]
    if not candidates:
        return None
    at, name = min(candidates)
    return {"queue": name, "age_s": waiting[name].age_s(now), "at": at}


def _pickup(rows: Sequence[Row]) -> Pickup | None:
    if not rows or not sum(rows[0]["pickup"]):
        return None
    waits = rows[0]["pickup"]
    return {
        "p50_ms": statistics.percentile_ms(waits, 0.50),
        "p95_ms": statistics.percentile_ms(waits, 0.95),
        "p99_ms": statistics.percentile_ms(waits, 0.99),
        "jobs": sum(waits),
    }
