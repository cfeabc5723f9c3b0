"""Estimate numbers of jobs from a sample, where counting them would take too long."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.formatting import NONE_SAMPLED, Count
from awa.core.query.filter import JobFilter
from awa.core.query.sql import Split

SAMPLE_JOBS: Final = 30_000
COMPLETED_SAMPLE_JOBS: Final = 5_000
# Matches come in runs, so an estimate from fewer of them can be wrong by a large factor.
ESTIMATE_MIN_HITS: Final = 400
# A few jobs in other states are always read whole, so a sample without them shows there are none.
_MISSABLE_STATES: Final = ("available", "scheduled", "cancelled")
DEFERRED_STATES: Final = ("scheduled", "retryable", "waiting_external")
FINISHED_STATES: Final = ("failed", "cancelled")


async def groups(
    conn: Connection, states: Sequence[str], given: JobFilter, *, jobs: int | None = None
) -> list[Row]:
    """Return the estimated numbers of matching jobs by state, queue, priority and kind.

    `jobs` is the size of the sample.
    """
    split = Split.of(given)
    statement = run.statement("query/estimate").format(rows=split.rows.sql)
    params = {**split.params, "states": list(states), "sample": jobs or SAMPLE_JOBS}
    return await run.rows_of(conn, statement, params)


async def completed(conn: Connection, given: JobFilter) -> Count:
    """Return the number of matching completed jobs. It is exact if few jobs have completed."""
    split = Split.of(given)
    statement = run.statement("query/estimate_completed").format(
        places=split.places.sql, rows=split.rows.sql
    )
    params = {**split.params, "sample": COMPLETED_SAMPLE_JOBS}
    found = count_of(await run.rows_of(conn, statement, params))
    return found if found.exact or found.jobs else NONE_SAMPLED


def in_queues(queues: Iterable[str] | None) -> JobFilter:
    """Return the filter for any number of existing queues (None: all)."""
    fields: dict[str, Any] = {} if queues is None else {"queues": list(queues)}
    return JobFilter.model_construct(**fields)


def estimate_of(
    rows: Sequence[Row], state: str, *, least: int, lanes: Mapping[int, int] | None = None
) -> Count:
    """Return the sum of some groups, or the jobs that were seen if they are too few to estimate.

    `least` jobs are known to exist. `lanes` is from `long_lanes`, if `rows` aren't all groups.
    """
    found = count_of(rows, least=least)
    hits = sum(row["hits"] for row in rows)
    has_none = not rows and not least and state not in _MISSABLE_STATES
    # Many long lanes share the sample, but a few rows are enough if most jobs of a lane match.
    lanes = long_lanes(rows) if lanes is None else lanes
    matching = [row for row in rows if row["hits"] and row["lane_id"] in lanes]
    around = sum(lanes[lane] for lane in {row["lane_id"] for row in matching})
    fills_lanes = 2 * sum(row["jobs"] for row in matching) > around
    if found.exact or has_none or fills_lanes or hits >= ESTIMATE_MIN_HITS:
        return found
    return Count(max(hits, least), "at_least")


def long_lanes(rows: Iterable[Row]) -> Mapping[int, int]:
    """Return the estimated number of jobs in each lane that wasn't read whole."""
    jobs: Counter[int] = Counter()
    for row in rows:
        if row["lane_id"] is not None and not row["exact"]:
            jobs[row["lane_id"]] += row["population"]
    return jobs


def count_of(rows: Iterable[Row], *, least: int = 0) -> Count:
    """Return the sum of some groups. `least` jobs are known to exist."""
    rows = list(rows)
    jobs = sum(row["jobs"] for row in rows)
    exact = bool(rows) and jobs >= least and all(row["exact"] for row in rows)
    return Count(max(jobs, least), "exact" if exact else "about")
