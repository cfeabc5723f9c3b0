"""The kinds of jobs: their numbers, failure rates and durations."""

from collections import Counter, defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from awa.core.checks import PAGE_DEFAULT_ROWS, check_kind, check_page
from awa.core.db.reading import Query, bounded, clock_query, run_queries
from awa.core.db.run import Connection, Row
from awa.core.engine import statistics
from awa.core.formatting import STATES, Bound, Count
from awa.core.paging import BY_NAME
from awa.core.query import count, sample
from awa.core.query.filter import JobFilter

WAITING_LOOKED_MAX: Final = 150_000
ELSEWHERE_LOOKED_MAX: Final = 50_000
QUEUES_MAX: Final = 20


@dataclass(frozen=True, slots=True)
class Listing:
    """A page of kinds. If their jobs were `sampled`, a rare kind may be missing."""

    rows: list[Row]
    next_cursor: str | None
    sampled: bool


async def page(
    conn: Connection,
    *,
    limit: int = PAGE_DEFAULT_ROWS,
    cursor: str | None = None,
    search: str | None = None,
) -> tuple[list[Row], str | None]:
    """Return kinds by name, and the cursor of the next page. `search` is a part of the name, in any
    case.

    Includes kinds with a stored job, or with activity in the last hour.
    """
    found = await listing(conn, limit=limit, cursor=cursor, search=search)
    return found.rows, found.next_cursor


async def listing(
    conn: Connection, *, limit: int, cursor: str | None, search: str | None
) -> Listing:
    """As `page`, with whether kinds may be missing."""
    check_page(limit)
    after = BY_NAME.decode(cursor)
    wanted = (search or "").strip().lower()
    async with bounded(conn, "listing kinds", "try again in a moment"):
        queries: dict[str, Query[Any]] = {
            **_queries(),
            "hour": statistics.sums("kind", None, statistics.HOUR_S),
        }
        seen = await run_queries(conn, queries)
        known = _Known(seen["waiting"], seen["elsewhere"], seen["completed"])
        await known.estimate(conn)
        hour = seen["hour"]
        names = sorted({*known.counts, *hour} - {""})
        names = [
            name for name in names if (after is None or name > after) and wanted in name.lower()
        ]
        shown, following = BY_NAME.page(names, limit, str)
        latency = await statistics.latencies(conn, "kind", shown) if shown else {}
    rows = [known.row(name) | _done(hour.get(name), latency.get(name)) for name in shown]
    return Listing(rows, following, bool(known.sampled))


async def detail(conn: Connection, kind: str) -> Row:
    """Return the counts of a kind and its last hour. Raises ValidationError, TooSlow."""
    counts = await count.counts_by_state(conn, JobFilter(kind=check_kind(kind)))
    queries: dict[str, Query[Any]] = {
        "hour": statistics.sums("kind", [kind], statistics.HOUR_S),
        "noted": statistics.notes("kind", kind),
        "now": clock_query(),
    }
    seen = await run_queries(conn, queries)
    latency = await statistics.latencies(conn, "kind", [kind])
    return {
        "kind": kind,
        "counts": counts,
        "series": statistics.series(seen["noted"], seen["now"]),
        **_done(seen["hour"].get(kind), latency.get(kind)),
    }


def _queries() -> dict[str, Query[Any]]:
    """Return the queries for all kinds."""
    elsewhere = {"looked_max": ELSEWHERE_LOOKED_MAX}
    return {
        "waiting": Query("monitoring/kinds_waiting", {"looked_max": WAITING_LOOKED_MAX}, list),
        "elsewhere": Query("monitoring/kinds_elsewhere", elsewhere, list),
        "completed": Query("query/totals", {"scope": "kind", "names": None}, list),
    }


class _Known:
    """The counts of all kinds."""

    def __init__(self, waiting: list[Row], elsewhere: list[Row], completed: list[Row]) -> None:
        self.counts: dict[str, dict[str, int]] = defaultdict(lambda: defaultdict(int))
        self.queues: dict[str, set[str]] = defaultdict(set)
        self.bounds: dict[str, Bound] = {str(state): "exact" for state in STATES}
        # The groups of each kind, for the states whose jobs were sampled.
        self.sampled: dict[str, dict[str, list[Row]]] = {}
        self.lanes: Mapping[int, int] = {}
        for row in waiting:
            self.queues[row["kind"]].add(row["queue"])
            self._add(row["kind"], "available", row, WAITING_LOOKED_MAX)
        for row in elsewhere:
            self.queues[row["kind"]].add(row["queue"])
            self._add(row["kind"], row["state"], row, ELSEWHERE_LOOKED_MAX)
        for row in completed:
            self.counts[row["name"]]["completed"] = row["jobs"]
        self.bounds["completed"] = "about"

    async def estimate(self, conn: Connection) -> None:
        """Replace the counts that stopped at a limit with estimates."""
        states = [s for s, bound in self.bounds.items() if bound == "at_least" and s != "running"]
        groups = await sample.groups(conn, states, sample.in_queues(None)) if states else []
        self.bounds.update(dict.fromkeys(states, "exact"))
        self.lanes = sample.long_lanes(groups)
        inexact = {row["state"] for row in groups if not row["exact"]}
        self.sampled = {state: defaultdict(list) for state in inexact}
        estimated: Counter[tuple[str, str]] = Counter()
        for row in groups:
            kind, state = row["kind"], row["state"]
            estimated[kind, state] += row["jobs"]
            self.queues[kind].add(row["queue"])
            counted = self.counts[kind][state]
            if state in inexact:
                self.sampled[state][kind].append(row)
            else:
                self.counts[kind][state] = max(counted, estimated[kind, state])

    def row(self, name: str) -> Row:
        """Return the counts of a kind."""
        return {
            "kind": name,
            "counts": {str(state): self._count(name, state) for state in STATES},
            "queues": sorted(self.queues.get(name, set()))[:QUEUES_MAX],
        }

    def _count(self, kind: str, state: str) -> Count:
        counted = self.counts.get(kind, {}).get(state, 0)
        if state not in self.sampled:
            return Count(counted, self.bounds[state])
        if not (groups := self.sampled[state][kind]):
            return Count(counted, "at_least")
        found = sample.estimate_of(groups, state, least=counted, lanes=self.lanes)
        # The sample may have missed jobs of this kind in a long lane.
        return Count(found.jobs, "about") if found.exact else found

    def _add(self, kind: str, state: str, row: Row, looked_max: int) -> None:
        self.counts[kind][state] += row["jobs"]
        if row["looked"] >= looked_max:
            # Kinds that weren't counted may have such jobs too, so all counts of this place are
            # lower bounds.
            for other in _SAME_PLACE.get(state, (state,)):
                self.bounds[other] = "at_least"


_SAME_PLACE: Final[dict[str, tuple[str, ...]]] = {
    **dict.fromkeys(sample.DEFERRED_STATES, sample.DEFERRED_STATES),
    **dict.fromkeys((*sample.FINISHED_STATES, "completed"), sample.FINISHED_STATES),
}


def _done(hour: Row | None, latency: Row | None) -> dict[str, Any]:
    done = hour or {}
    failed = int(done.get("failed", 0) + done.get("retried", 0))
    ended = int(failed + done.get("completed", 0) + done.get("cancelled", 0))
    nothing = dict.fromkeys(("pickup_p50_ms", "pickup_p95_ms", "run_p50_ms", "run_p95_ms"))
    return {
        "ended_last_hour": ended,
        "failed_last_hour": failed,
        "failure_share": round(failed / ended, 4) if ended else None,
        **(latency or nothing),
    }
