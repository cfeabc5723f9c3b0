"""Count the jobs that match a filter, by state, within limits.

Waiting, running and failed jobs are counted up to a limit, and then estimated from a sample.
Completed jobs of whole queues and kinds come from the leader's statistics, others from a sample.
With `ALL_JOBS`, everything is counted.
An estimate never exceeds the total of its state in the same queues.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from awa.core.db import run
from awa.core.db.reading import Query, bounded, run_queries, run_query
from awa.core.db.run import Connection, Row
from awa.core.errors import TooSlow
from awa.core.query.filter import JobFilter, is_by_id, reads_documents
from awa.core.query.finding import sample, suspects
from awa.core.query.finding.sample import Counts, Sample
from awa.core.query.finding.walk import NARROW_HINT
from awa.core.query.sql import Split, compile_filter
from awa.core.states import JobState
from awa.core.units.formatting import STATES, ZERO, Bound, Count, total

AT_MOST_JOBS: Final = 120_000
# Lower, because filters on arguments have to parse them.
AT_MOST_PARSED_JOBS: Final = 20_000
# For a user who has asked for exact numbers and is ready to wait.
ALL_JOBS: Final = 2**62
ALL_JOBS_MAX_MS: Final = 20_000
# If a sample has too few matches, the jobs are counted exactly, unless their number exceeds the
# limit by more than this factor.
RECOUNT_FACTOR: Final = 4
RECOUNT_MAX_MS: Final = 500
# The states whose jobs are stored together, and so share the limit of a count.
PLACES: Final = {
    "backlog": ("available",),
    "deferred": ("scheduled", "retryable", "waiting_external"),
    "running": ("running",),
    "finished": ("failed", "cancelled"),
}
_KEPT_BY_NAME: Final = {"queue": "queue", "queues": "queue", "kind": "kind", "kinds": "kind"}


async def counts_by_state(
    conn: Connection,
    job_filter: JobFilter,
    *,
    at_most: int | None = None,
    waiting: int | None = None,
) -> Counts:
    """Return the number of matching jobs by state, ignoring the filter's own state. Raises TooSlow.

    `waiting` is the known number of waiting jobs, if a page has just counted them.
    """
    anywhere = job_filter.model_copy(update={"state": None})
    max_ms = ALL_JOBS_MAX_MS if at_most == ALL_JOBS else None
    async with bounded(conn, "this count", NARROW_HINT, max_ms=max_ms):
        anywhere = await suspects.with_ids(conn, anywhere)
        if anywhere.matches_nothing():
            return {str(state): ZERO for state in STATES}
        if anywhere.ids is not None:
            return await _by_id(conn, anywhere)
        counting = FilterCounter(anywhere, at_most)
        queries = counting.elsewhere()
        if waiting is None:
            queries["backlog"] = counting.in_place("backlog")
        precounted = {} if waiting is None else {"available": Count(waiting)}
        counts = merged((precounted, *(await run_queries(conn, queries)).values()))
        # A sample could only show that few jobs match in the states that the filter doesn't list.
        unlisted = {
            str(state): ZERO for state in STATES if state not in (anywhere.states or STATES)
        }
        counts = await counting.estimated(conn, counts | unlisted)
        if "completed" in unlisted:
            return {str(state): counts[str(state)] for state in STATES}
        if at_most == ALL_JOBS:
            counts["completed"] = await counting.all_completed(conn)
        # The statistics can't show that there is exactly no completed job.
        elif not counting.has_stats or not counts["completed"].jobs or await _has_kept_jobs(conn):
            counts["completed"] = await counting.sampled_completed(conn)
    return {str(state): counts[str(state)] for state in STATES}


async def count(conn: Connection, job_filter: JobFilter, *, at_most: int | None = None) -> Count:
    """Return the number of matching jobs, estimated beyond `at_most`. Raises TooSlow."""
    if job_filter.state is None:
        return total((await counts_by_state(conn, job_filter, at_most=at_most)).values())
    state = str(job_filter.state)
    if is_by_id(job_filter):
        return (await counts_by_state(conn, job_filter, at_most=at_most)).get(state, ZERO)
    counting = FilterCounter(job_filter.model_copy(update={"state": None}), at_most)
    async with bounded(conn, "this count", NARROW_HINT):
        if job_filter.state is JobState.COMPLETED and (
            not counting.has_stats or await _has_kept_jobs(conn)
        ):
            return await counting.sampled_completed(conn)
        return await counting.count(conn, state)


async def sample_rest(
    conn: Connection,
    counted: Iterable[Counts],
    job_filter: JobFilter,
    *,
    by: str | None = None,
    at_most: int | None = None,
) -> Sample:
    """Sample the states in which a count stopped at its limit, `at_most`.

    Sends no query if none did.
    """
    states = sorted({state for counts in counted for state in sample.stopped(counts)})
    if not states:
        return Sample([])
    at_most = at_most or AT_MOST_JOBS
    groups = await sample.groups(conn, states, job_filter, jobs=min(at_most, sample.SAMPLE_JOBS))
    # With the usual limit, the total has stopped too, and comes from the same sample.
    if at_most < AT_MOST_JOBS:
        await fit_to_totals(conn, groups, job_filter)
    return Sample(groups, by)


async def fit_to_totals(conn: Connection, groups: Sequence[Row], job_filter: JobFilter) -> None:
    """Scale down estimated groups that exceed the total of their state in the filter's queues."""
    split = Split.of(job_filter)
    everything = FilterCounter(sample.in_queues(split.queues, split.priority))
    by_state: dict[str, list[Row]] = {}
    for row in groups:  # the causes of failures count dead letters separately
        by_state.setdefault("failed" if row["state"] == "dead" else row["state"], []).append(row)
    for state, rows in by_state.items():
        if not all(row["exact"] for row in rows):
            sample.fit(rows, await everything.count(conn, state))


async def _has_kept_jobs(conn: Connection) -> bool:
    return bool(await run.value(conn, "advising/has_kept_jobs"))


async def _by_id(conn: Connection, job_filter: JobFilter) -> Counts:
    predicate = compile_filter(job_filter)
    statement = run.statement("query/count_ids").format(predicate=predicate.sql)
    counts = {
        row["state"]: Count(row["jobs"])
        for row in await run.rows_of(conn, statement, predicate.params)
    }
    return {str(state): counts.get(str(state), ZERO) for state in STATES}


class FilterCounter:
    """Counts the jobs of one filter, place by place."""

    def __init__(self, job_filter: JobFilter, at_most: int | None = None) -> None:
        self._filter = job_filter
        at_most = at_most or AT_MOST_JOBS
        is_expensive = reads_documents(job_filter) and at_most != ALL_JOBS
        self._at_most = min(at_most, AT_MOST_PARSED_JOBS) if is_expensive else at_most
        self._split = Split.of(job_filter)

    @property
    def has_stats(self) -> bool:
        """Return whether the leader's statistics cover the filter: whole queues, whole kinds, or
        everything.
        """
        fields = self._filter.given()
        return len(fields) <= 1 and fields.keys() <= _KEPT_BY_NAME.keys()

    async def count(self, conn: Connection, state: str) -> Count:
        """Return the number of jobs in one state."""
        counts = await run_query(conn, self.of_state(state))
        return (await self.estimated(conn, {state: counts[state]}))[state]

    async def estimated(self, conn: Connection, counts: Counts) -> Counts:
        """Return the counts, with estimates instead of those that stopped at the limit."""
        rest = await sample_rest(conn, [counts], self._filter, at_most=self._at_most)
        better = rest.estimates(counts)
        for state in sample.stopped(better):
            if population := sum(row["population"] for row in rest.groups if row["state"] == state):
                better[state] = await self._recount(conn, state, better[state], population)
        return better

    async def sampled_completed(self, conn: Connection) -> Count:
        """Return the number of completed jobs from a sample, up to the total in the statistics.

        If the sample has too few matches, they are counted as in `_recount`.
        """
        groups = await sample.completed(conn, self._filter)
        if not groups[0]["exact"] and not await _has_kept_jobs(conn):
            total_query = FilterCounter(sample.in_queues(self._split.queues)).from_stats()
            if (recorded := (await run_query(conn, total_query))["completed"]).jobs:
                sample.fit(groups, recorded)
        estimate = sample.count_of(groups)
        if estimate.exact or groups[0]["hits"] >= sample.COMPLETED_MIN_HITS:
            return estimate
        lower_bound = Count(groups[0]["hits"], "at_least")
        if groups[0]["stored"] > self._at_most * RECOUNT_FACTOR:
            return lower_bound
        try:
            async with bounded(conn, "this count", NARROW_HINT, max_ms=RECOUNT_MAX_MS):
                return await self.all_completed(conn)
        except TooSlow:
            return lower_bound

    async def all_completed(self, conn: Connection) -> Count:
        """Return the exact number of completed jobs."""
        completed = self._filter.model_copy(update={"state": JobState.COMPLETED})
        narrowed = await suspects.narrow(conn, completed)
        statement = run.statement("finding/count_all").format(
            jobs=narrowed.jobs, filter=narrowed.predicate.sql
        )
        (row,) = await run.rows_of(conn, statement, narrowed.predicate.params)
        return Count(row["jobs"])

    async def _recount(
        self, conn: Connection, state: str, lower_bound: Count, population: int
    ) -> Count:
        """Count exactly if the sample has too few matches and there aren't too many jobs."""
        thorough = FilterCounter(self._filter)
        thorough._at_most = self._at_most * RECOUNT_FACTOR
        if population <= thorough._at_most:
            recount = (await run_query(conn, thorough.of_state(state)))[state]
            if recount.exact:
                return recount
            return Count(max(lower_bound.jobs, recount.jobs), "at_least")
        return lower_bound

    def of_state(self, state: str) -> Query[Counts]:
        """Return the query that counts the jobs in a state."""
        places = [place for place, states in PLACES.items() if state in states]
        return self.in_place(places[0]) if places else self.from_stats()

    def elsewhere(self) -> dict[str, Query[Counts]]:
        """Return the queries for all jobs that don't wait in lanes."""
        queries = {place: self.in_place(place) for place in PLACES if place != "backlog"}
        return {**queries, "noted": self.from_stats()} if self.has_stats else queries

    def from_stats(self) -> Query[Counts]:
        """Return the query for completed jobs, from the statistics."""
        name, value = next(iter(self._filter.given().items()), ("queue", None))
        names = [value] if isinstance(value, str) else value
        params = {"scope": _KEPT_BY_NAME[name], "names": names}

        def convert(rows: list[Row]) -> Counts:
            return {"completed": Count(sum(row["jobs"] for row in rows), "about")}

        return Query("query/totals", params, convert)

    def in_place(self, place: str) -> Query[Counts]:
        """Return the query for one of the `PLACES`."""
        statement = run.statement(f"query/count_{place}").format(
            places=self._split.places.sql, rows=self._split.rows.sql
        )
        params: dict[str, Any] = {**self._split.params, "looked_max": self._at_most + 1}

        def convert(rows: list[Row]) -> Counts:
            (row,) = rows
            jobs = row if len(PLACES[place]) > 1 else {PLACES[place][0]: row["jobs"]}
            return up_to(self._at_most, row["looked"], place, jobs)

        return Query(statement, params, convert)


def too_few_to_estimate(counts: Counts, state: str | None = None) -> bool:
    """Return whether a count (of one state, or any) is a lower bound that `ALL_JOBS` resolves."""
    return any(state in (None, name) for name in sample.stopped(counts))


def merged(parts: Iterable[Counts]) -> Counts:
    """Merge the counts of several places."""
    return {state: count for part in parts for state, count in part.items()}


def up_to(at_most: int, looked: int, place: str, jobs: Mapping[str, int]) -> Counts:
    """Return the jobs of a place by state: lower bounds, if it has `looked` at too many."""
    bound: Bound = "at_least" if looked > at_most else "exact"
    return {state: Count(min(jobs[state], at_most), bound) for state in PLACES[place]}
