"""The kinds of jobs: their numbers, failure rates and durations."""

from collections import Counter, defaultdict
from collections.abc import Mapping
from typing import Any, Final, NamedTuple, TypedDict, cast

from awa.core.checks import PAGE_DEFAULT_ROWS, check_kind, check_page
from awa.core.db.reading import Query, bounded, clock_query, run_queries
from awa.core.db.run import Connection, Row
from awa.core.engine.observing import statistics
from awa.core.paging import BY_NAME
from awa.core.query.filter import JobFilter
from awa.core.query.finding import count, sample
from awa.core.units.formatting import STATES, Count
from awa.toolkit import history

QUEUES_MAX: Final = 20


class Activity(TypedDict):
    """The attempts of a kind in the last hour, and their recent durations."""

    ended_last_hour: int
    failed_last_hour: int
    failure_share: float | None
    pickup_p50_ms: float | None
    pickup_p95_ms: float | None
    run_p50_ms: float | None
    run_p95_ms: float | None


class Kind(Activity):
    """A kind with its jobs by state, and some of their queues."""

    kind: str
    counts: sample.Counts
    queues: list[str]


class KindDetail(Activity):
    """A kind with its jobs by state, and its rates by minute."""

    kind: str
    counts: sample.Counts
    series: list[Row]


class Listing(NamedTuple):
    """A page of kinds. If their jobs were `sampled`, a rare kind may be missing.

    For a range, `totals` has each kind of the page, and `run_s` is the run time of all kinds.
    """

    rows: list[Kind]
    next_cursor: str | None
    sampled: bool
    totals: dict[str, history.KindTotals]
    run_s: float


async def listing(
    conn: Connection,
    *,
    limit: int = PAGE_DEFAULT_ROWS,
    cursor: str | None = None,
    search: str | None = None,
    span: history.Range | None = None,
) -> Listing:
    """Return the kinds with a stored job, or with activity in the last hour or in `span`, by name.
    `search` is a part of the name, in any case.
    """
    check_page(limit)
    after = BY_NAME.decode(cursor)
    name_part = (search or "").strip().lower()
    totals = await history.kind_totals(conn, span) if span else {}
    async with bounded(conn, "listing kinds", "try again in a moment"):
        limit_of_count = {"looked_max": count.AT_MOST_JOBS + 1}
        queries: dict[str, Query[Any]] = {
            "waiting": Query("monitoring/kinds_waiting", limit_of_count, list),
            "elsewhere": Query("monitoring/kinds_elsewhere", limit_of_count, list),
            "completed": Query("query/totals", {"scope": "kind", "names": None}, list),
            "hour": statistics.sums("kind", None, statistics.HOUR_S),
        }
        facts = await run_queries(conn, queries)
        counted = facts["waiting"] + facts["elsewhere"]
        hour = facts["hour"]
        looked = {row["place"]: row["looked"] for row in counted}
        rest = await count.sample_rest(conn, [_counts(Counter(), looked)], JobFilter(), by="kind")
        jobs: dict[str, Counter[str]] = defaultdict(Counter)
        queues: dict[str, set[str]] = defaultdict(set)
        for row in counted:
            jobs[row["kind"]][row["state"]] += row["jobs"]
        for row in facts["completed"]:
            jobs[row["name"]]["completed"] = row["jobs"]
        for row in counted + rest.groups:
            queues[row["kind"]].add(row["queue"])
        names = sorted({*jobs, *queues, *hour, *totals} - {""})
        names = [
            name for name in names if (after is None or name > after) and name_part in name.lower()
        ]
        page, following = BY_NAME.page(names, limit, str)
        latency = await statistics.latencies(conn, "kind", page) if page else {}
    rows: list[Kind] = [
        {
            "kind": name,
            "counts": rest.estimates(_counts(jobs[name], looked), name),
            "queues": sorted(queues[name])[:QUEUES_MAX],
            **_activity(hour.get(name), latency.get(name)),
        }
        for name in page
    ]
    return Listing(
        rows,
        following,
        sampled=not all(row["exact"] for row in rest.groups),
        totals={name: totals.get(name, history.no_attempts()) for name in page} if span else {},
        run_s=sum((total["run_s"] for total in totals.values()), start=0.0),
    )


async def detail(conn: Connection, kind: str) -> KindDetail:
    """Return the counts of a kind and its last hour. Raises ValidationError, TooSlow."""
    counts = await count.counts_by_state(conn, JobFilter(kind=check_kind(kind)))
    queries: dict[str, Query[Any]] = {
        "hour": statistics.sums("kind", [kind], statistics.HOUR_S),
        "noted": statistics.notes("kind", kind),
        "now": clock_query(),
    }
    facts = await run_queries(conn, queries)
    latency = await statistics.latencies(conn, "kind", [kind])
    return {
        "kind": kind,
        "counts": counts,
        "series": statistics.series(facts["noted"], facts["now"]),
        **_activity(facts["hour"].get(kind), latency.get(kind)),
    }


def _counts(jobs: Counter[str], looked: Mapping[str, int]) -> sample.Counts:
    """Return the counts of a kind. They are lower bounds in each place with too many jobs."""
    counts = count.merged(
        count.up_to(count.AT_MOST_JOBS, looked.get(place, 0), place, jobs) for place in count.PLACES
    )
    counts["completed"] = Count(jobs["completed"], "about")
    return {str(state): counts[state] for state in STATES}


def _activity(hour: Row | None, latency: Row | None) -> Activity:
    attempts = hour or {}
    failed = int(attempts.get("failed", 0) + attempts.get("retried", 0))
    ended = int(failed + attempts.get("completed", 0) + attempts.get("cancelled", 0))
    share = round(failed / ended, 4) if ended else None
    figures = {"ended_last_hour": ended, "failed_last_hour": failed, "failure_share": share}
    return cast("Activity", dict.fromkeys(Activity.__annotations__) | figures | (latency or {}))
