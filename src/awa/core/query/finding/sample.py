"""Estimate numbers of jobs from a sample, where counting them would take too long."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Sequence
from typing import Any, Final

from psycopg import sql

from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.query.filter import JobFilter
from awa.core.query.sql import Split
from awa.core.units.formatting import Count

SAMPLE_JOBS: Final = 30_000
COMPLETED_SAMPLE_JOBS: Final = 5_000
# Matches come in runs, so an estimate from fewer of them can be wrong by a large factor.
ESTIMATE_MIN_HITS: Final = 400
# Completed jobs are sampled one by one, so fewer are enough: the error is then about a fifth.
COMPLETED_MIN_HITS: Final = 25
# A few jobs in other states are always read whole, so a sample without them shows there are none.
_MISSABLE_STATES: Final = ("available", "scheduled", "cancelled")

Counts = dict[str, Count]


class Sample:
    """Estimates from the `groups` of a sample: for all of them, or `by` queue or kind."""

    def __init__(self, groups: list[Row], by: str | None = None) -> None:
        self.groups = groups
        self._parts: dict[tuple[str, str | None], list[Row]] = defaultdict(list)
        # The number of jobs in each lane that wasn't read whole.
        self._long_lanes: Counter[int] = Counter()
        # A queue has lanes of its own, but jobs of a kind may hide in any long lane.
        self._may_miss = by == "kind"
        for row in groups:
            self._parts[row["state"], row[by] if by else None].append(row)
            if row["lane_id"] is not None and not row["exact"]:
                self._long_lanes[row["lane_id"]] += row["population"]
        self._states = {row["state"] for row in groups}
        self._inexact = {row["state"] for row in groups if not row["exact"]}

    def estimates(self, counted: Counts, name: str | None = None) -> Counts:
        """Return the counts of a queue or kind, with estimates for those that stopped."""
        return counted | {
            state: self._estimate(state, self._parts[state, name], counted[state].jobs)
            for state in stopped(counted)
        }

    def _estimate(self, state: str, rows: list[Row], least: int) -> Count:
        """Return the sum of some groups, or the jobs that were seen if they are too few to
        estimate. `least` jobs are known to exist.
        """
        if not rows:
            is_sampled = state in self._states
            if least or state in (self._inexact if is_sampled else _MISSABLE_STATES):
                return Count(least, "at_least")
            return Count(0, "exact" if is_sampled else "about")
        estimate = count_of(rows)
        if self._may_miss and state in self._inexact:
            estimate = Count(estimate.jobs, "about")
        hits = sum(row["hits"] for row in rows)
        # Many long lanes share the sample, but a few rows are enough if most jobs of a lane match.
        matching = [row for row in rows if row["hits"] and row["lane_id"] in self._long_lanes]
        around = sum(self._long_lanes[lane] for lane in {row["lane_id"] for row in matching})
        fills_lanes = 2 * sum(row["jobs"] for row in matching) > around
        if estimate.jobs >= least and (estimate.exact or fills_lanes or hits >= ESTIMATE_MIN_HITS):
            return estimate
        return Count(max(hits, least), "at_least")


def stopped(counts: Counts) -> list[str]:
    """Return the states whose count stopped at a limit, and which a sample can estimate."""
    return [
        state
        for state, count in counts.items()
        if count.bound == "at_least" and state not in ("running", "completed")
    ]


async def groups(
    conn: Connection, states: Sequence[str], job_filter: JobFilter, *, jobs: int | None = None
) -> list[Row]:
    """Return the estimated numbers of matching jobs by state, queue, priority and kind.

    `jobs` is the size of the sample.
    """
    return await run.rows_of(
        conn, *compose("finding/estimate", job_filter, states, jobs or SAMPLE_JOBS)
    )


async def completed(conn: Connection, job_filter: JobFilter) -> list[Row]:
    """Return the matching completed jobs as one group. It is exact if few jobs have completed."""
    query = compose("finding/estimate_completed", job_filter, ["completed"], COMPLETED_SAMPLE_JOBS)
    return await run.rows_of(conn, *query)


def compose(
    name: str, job_filter: JobFilter, states: Collection[str], jobs: int, **parts: sql.Composable
) -> tuple[sql.Composed, dict[str, Any]]:
    """Return a statement that samples about `jobs` jobs of each state, and its parameters."""
    split = Split.of(job_filter)
    parts |= {"places": split.places.sql, "rows": split.rows.sql}
    for source in ("sampled_jobs", "sampled_completed"):
        parts[source] = run.statement(f"finding/{source}").format(**parts)
    return run.statement(name).format(**parts), split.params | {
        "states": sorted(set(states) - {"running", "completed"}),
        "with_running": "running" in states,
        "with_completed": "completed" in states,
        "sample": jobs,
    }


def in_queues(queues: Iterable[str] | None, priority: int | None = None) -> JobFilter:
    """Return the filter for any number of existing queues (None: all)."""
    fields: dict[str, Any] = {} if queues is None else {"queues": list(queues)}
    return JobFilter.model_construct(**fields, priority=priority)


def fit(rows: Sequence[Row], total: Count) -> None:
    """Scale down the estimates among groups of one state, so that no sum of them exceeds `total`,
    even after rounding.
    """
    if total.bound == "at_least":
        return
    room = total.jobs - (total.jobs % 10 ** max(0, len(str(total.jobs)) - 3) if total.exact else 0)
    sizes = [(row, int(row["population" if "population" in row else "jobs"])) for row in rows]
    room = max(0, room - sum(size for row, size in sizes if row["exact"]))
    estimated = [row for row in rows if not row["exact"]]
    if (population := sum(size for row, size in sizes if not row["exact"])) > room:
        for row in estimated:
            row["jobs"] = row["jobs"] * room // population


def count_of(rows: Iterable[Row]) -> Count:
    """Return the sum of some groups."""
    rows = list(rows)
    exact = bool(rows) and all(row["exact"] for row in rows)
    return Count(sum(row["jobs"] for row in rows), "exact" if exact else "about")
