"""Evaluate a statement for the jobs that match a filter: for all of them, or for a sample.

A sample is accurate if many jobs match, and reading all matches is quick if few do. So the sample
comes first, and decides whether to read all. See docs/internals/monitoring.md#estimates.
"""

from collections.abc import Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from typing import Any, Final

from psycopg import sql

from awa.core.db import reading, run
from awa.core.db.run import Connection, Row
from awa.core.errors import TooSlow
from awa.core.query.filter import JobFilter, reads_documents
from awa.core.query.finding.count import ALL_JOBS, ALL_JOBS_MAX_MS, AT_MOST_JOBS
from awa.core.query.finding.sample import SAMPLE_JOBS, compose
from awa.core.query.finding.suspects import Narrowed, narrow, with_ids
from awa.core.query.finding.walk import NARROW_HINT
from awa.core.query.sql import Predicate, compile_filter
from awa.core.states import JobState

# For filters that parse the arguments or the errors of each job.
COSTLY_SAMPLE_JOBS: Final = 10_000
# The release of each job has to be looked up, so more could not be read in time.
RELEASE_MAX_JOBS: Final = 50_000


@dataclass(frozen=True, slots=True)
class Matches:
    """A statement about the jobs of a filter.

    It reads `{matches}`, a subquery with the `columns` and a `weight`. Its rows have the
    `population`: the sum of all weights. The other fields are limits.
    """

    statement: str
    job_filter: JobFilter
    columns: sql.Composable
    params: Mapping[str, Any] = field(default_factory=dict)
    condition: sql.Composable | None = None
    """An additional condition for the jobs. Like `columns`, it is SQL for the alias `j`."""
    parts: Mapping[str, sql.Composable] = field(default_factory=dict)
    sample_jobs: int = SAMPLE_JOBS
    exact_max_jobs: int = AT_MOST_JOBS
    exact_time_share: float = 0.5
    """The share of a query's time limit that reading all matches may take."""

    async def read(self, conn: Connection) -> tuple[list[Row], bool]:
        """Return the rows, and whether they are about all matches. Raises TooSlow."""
        has_ids = (await with_ids(conn, self.job_filter)).ids is not None
        if has_ids or self.job_filter.implied_state is JobState.RUNNING:
            return await self.of_all(conn, reading.QUERY_MAX_MS), True
        rows = await self.of_sample(conn)
        most = min(self.exact_max_jobs, RELEASE_MAX_JOBS if self.job_filter.release else ALL_JOBS)
        if rows and rows[0]["population"] > most:
            return rows, False
        try:
            return await self.of_all(conn, int(reading.QUERY_MAX_MS * self.exact_time_share)), True
        except TooSlow:
            return rows, False

    async def of_all(self, conn: Connection, max_ms: int = ALL_JOBS_MAX_MS) -> list[Row]:
        """Return the rows for all matches. Raises TooSlow."""
        async with _reading(conn, max_ms):
            if self.job_filter.ids is None and self.job_filter.implied_state is JobState.RUNNING:
                narrowed = Narrowed(sql.SQL("awa.running_jobs"), compile_filter(self.job_filter))
            else:
                narrowed = await narrow(conn, self.job_filter)
            parts = self._selection(narrowed.predicate)
            matches = run.statement("finding/every_match").format(place=narrowed.jobs, **parts)
            return await self._run(conn, matches, narrowed.predicate.params)

    async def of_sample(self, conn: Connection) -> list[Row]:
        """Return the rows for the matches in a sample. Raises TooSlow."""
        job_filter = self.job_filter
        states = list(
            map(str, [job_filter.state] if job_filter.state else job_filter.states or JobState)
        )
        is_costly = reads_documents(job_filter) or any(
            part.error_fingerprint or part.release for part in (job_filter, *job_filter.exclusions)
        )
        jobs = min(self.sample_jobs, COSTLY_SAMPLE_JOBS) if is_costly else self.sample_jobs
        predicate = compile_filter(job_filter)
        parts = self._selection(predicate)
        matches, sampling = compose("finding/sampled_matches", job_filter, states, jobs, **parts)
        async with _reading(conn, None):
            return await self._run(conn, matches, predicate.params | sampling)

    def _selection(self, predicate: Predicate) -> dict[str, sql.Composable]:
        conditions = [part for part in (self.condition, predicate.sql) if part is not None]
        where = sql.SQL(" AND ").join(conditions)
        return {"columns": self.columns, "predicate": where}

    async def _run(
        self, conn: Connection, matches: sql.Composed, params: Mapping[str, Any]
    ) -> list[Row]:
        statement = run.statement(self.statement).format(matches=matches, **self.parts)
        return await run.rows_of(conn, statement, {**params, **self.params})


def _reading(conn: Connection, max_ms: int | None) -> AbstractAsyncContextManager[None]:
    return reading.bounded(conn, "reading the matching jobs", NARROW_HINT, max_ms=max_ms)
