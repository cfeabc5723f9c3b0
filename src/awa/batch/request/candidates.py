"""The jobs that an operation would change now, for previews, submissions and approvals."""

from collections import defaultdict
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from typing import Any, Final

from psycopg import sql

from awa.batch.kinds.base import Kind
from awa.batch.kinds.effects import CIRCUMSTANCES
from awa.batch.kinds.sources import JobSource
from awa.batch.request.consequences.change import Change
from awa.batch.request.plan import Count, ParsedOperation
from awa.core.db import run
from awa.core.db.errors import sqlstate
from awa.core.db.run import Connection, Row
from awa.core.errors import AwaError, TooSlow
from awa.core.query.filter import JobFilter
from awa.core.query.finding import suspects
from awa.core.query.sql import Predicate, compile_selection
from awa.core.query.ties import COLUMNS
from awa.core.states import JobState

_CANCELLED: Final = "57014"
_ANY_TIME: Final = sql.SQL("NULL::timestamptz")

Counts = dict[str, int]


@dataclass(frozen=True, slots=True)
class Candidates:
    """The jobs that an operation would change now, as parts of the statements that read them."""

    jobs: sql.Composable
    where: sql.Composable
    unchanged: sql.Composable
    """True for jobs that have the target values already."""
    params: Mapping[str, Any]
    sample: str = "request/sample"
    renames: object = None
    """The arguments that an edit renames. A hidden value must be masked under both names."""
    by_hash_join: bool = False
    """True if the planner has to be kept from looking up each job on its own."""
    if_slow: str = "narrow the filter by queue, state or priority"
    since: sql.Composable | None = None
    """The time at which a job began to match, if its state records that time."""
    ended_at: sql.Composable = field(default_factory=lambda: sql.SQL("j.finalized_at"))
    why_not: sql.Composable | None = None
    """The reason for which `where` rejects a job, if a preview counts those jobs too."""
    gone_ids: sql.Composable = field(default_factory=lambda: sql.SQL("NULL::bigint[]"))
    """An aggregate that lists the jobs whose reason a preview looks up after it has counted."""
    before_comparison: Candidates | None = None
    """The matching jobs, if these are chosen among them by a comparison."""
    among: str | None = None
    """The only ids that a continuation or an undo with a search may change, as a multirange."""
    search: tuple[JobSource, JobFilter] | None = None
    """What `narrowed` searches, if each statement would otherwise read the completed jobs."""

    async def narrowed(self, conn: Connection, *, with_unchecked: bool = False) -> Candidates:
        """Search the history once for all later statements. The caller limits the time."""
        if self.search is None:
            return self
        source, job_filter = self.search
        narrowed = await suspects.narrow(
            conn,
            job_filter,
            by_id=source.by_id,
            by_walk=source.by_walk,
            with_unchecked=with_unchecked,
        )
        params = {**self.params, **narrowed.predicate.params}
        jobs = replace(
            self, jobs=narrowed.jobs, where=narrowed.predicate.sql, params=params, search=None
        )
        return jobs.only(self.among)

    def only(self, ids: str | None) -> Candidates:
        """Return the jobs whose ids are in a multirange. None keeps all."""
        if ids is None:
            return self
        jobs = run.statement("request/among").format(jobs=self.jobs)
        return replace(self, jobs=jobs, params={**self.params, "among": ids}, among=ids)

    async def read(
        self,
        conn: Connection,
        name: str,
        holes: Mapping[str, sql.Composable] | None = None,
        /,
        **params: Any,
    ) -> list[Row]:
        """Run a statement about these jobs."""
        statement = run.statement(name).format(
            jobs=self.jobs,
            filter=self.where,
            unchanged=self.unchanged,
            new_args=_new_args(),
            since=self.since or _ANY_TIME,
            **(holes or {}),
        )
        return await run.rows_of(conn, statement, {**self.params, **params})

    async def count(
        self, conn: Connection, name: str = "request/preview_counts", **holes: sql.Composable
    ) -> list[Row]:
        """Run a statement that also counts the rejected jobs, by their reason {why_not}."""
        jobs = self if self.why_not is None else replace(self, where=sql.SQL("true"))
        holes["why_not"] = self.why_not or sql.SQL("NULL::text")
        return await jobs.read(conn, name, holes)

    @asynccontextmanager
    async def reading(
        self,
        conn: Connection,
        max_ms: int,
        outcome: str = "nothing was changed",
        *,
        is_probe: bool = False,
        one_snapshot: bool = False,
    ) -> AsyncIterator[None]:
        """Open a transaction in which each statement may take `max_ms`. Raises `TooSlow`.

        A probe is rolled back, which restores the settings of the caller's transaction.
        """
        setup: list[run.Statement] = [(run.statement("batch/bounds"), {"statement_ms": max_ms})]
        if one_snapshot and not run.in_transaction(conn):
            setup.insert(0, (run.statement("db/one_snapshot"), None))
        try:
            async with conn.transaction(force_rollback=is_probe):
                await run.together(conn, setup)
                if self.by_hash_join:
                    await run.row(conn, "request/walk_once")
                yield
        except AwaError as error:
            if sqlstate(error) != _CANCELLED:
                raise
            raise TooSlow(
                f"counting these jobs would take longer than {max_ms / 1000:g} s; {outcome}",
                hint=self.if_slow,
            ) from error


def candidates(operation: ParsedOperation) -> Candidates:
    """Return the jobs that an operation would list."""
    spec, job_filter = operation.spec, operation.filter
    matches = matching(spec, job_filter, operation.predicate)
    if spec.jobs.comparison is None:
        return matches
    jobs = spec.jobs.compared(matches.jobs, unless_skipped(Change(spec, job_filter), matches.where))
    return replace(
        matches,
        jobs=jobs,
        where=sql.SQL("true"),
        sample="kinds/sample_duplicates",
        before_comparison=matches,
    )


def unless_skipped(change: Change, where: sql.Composable) -> sql.Composable:
    """Return the condition for the jobs that match, and aren't skipped because of a tie."""
    return sql.SQL("{} AND {} IS NULL").format(where, sql.SQL(change.skip_reason))


def values_after(change: Change, more: Iterable[str] = ()) -> sql.Composable:
    """Return the select list of the values that the job `j` has after a change."""
    values = {name: f"j.{name}" for name in (*COLUMNS, *more)} | dict(CIRCUMSTANCES)
    columns = (f"{change.spec.after.get(name, old)} AS {name}" for name, old in values.items())
    return _new_args().join(map(sql.SQL, ", ".join(columns).split("{new_args}")))


def matching(spec: Kind, job_filter: JobFilter, predicate: Predicate | None = None) -> Candidates:
    """Return the eligible jobs that match a filter. `predicate` is its compiled form."""
    jobs = in_source(spec.jobs, job_filter, predicate)
    return replace(
        jobs,
        unchanged=run.statement(f"kinds/unchanged_{spec.sql}").format(new_args=_new_args())
        if spec.has_noops
        else jobs.unchanged,
        params={**jobs.params, **spec.preview_params()},
        sample="request/sample_edited" if spec.changes_args else "request/sample",
        renames=getattr(spec, "rename", None),
        since=_since(spec, job_filter),
    )


def in_source(
    source: JobSource, job_filter: JobFilter, predicate: Predicate | None = None
) -> Candidates:
    """Return the jobs of a source that match a filter, whatever is to change about them."""
    predicate = predicate or compile_selection(job_filter)
    return Candidates(
        jobs=suspects.relation_for(job_filter, by_id=source.by_id, by_walk=source.by_walk),
        where=predicate.sql,
        unchanged=sql.SQL("false"),
        params=predicate.params,
        search=(source, job_filter) if source.has_history else None,
    )


def named_states(job_filter: JobFilter) -> set[JobState]:
    """Return the states that a filter allows."""
    states = set(job_filter.states or JobState)
    return states & {job_filter.state} if job_filter.state else states


def _since(spec: Kind, job_filter: JobFilter) -> sql.Composable | None:
    """Return when a job entered the selected states, unless it passes through them as it waits."""
    states = spec.states & named_states(job_filter)
    if len(states) > 1 and states & {JobState.AVAILABLE, JobState.RUNNING}:
        return None
    keeps_failing = JobState.RETRYABLE in states
    return run.statement("request/since_failing" if keeps_failing else "request/since_state")


def _new_args() -> sql.SQL:
    return run.statement("kinds/new_args")


def count_of(rows: Sequence[Row]) -> tuple[Count, dict[str, Counts]]:
    """Return the total, and the number of jobs by dimension and value."""
    by: dict[str, Counts] = defaultdict(dict, queue={}, kind={}, state={}, priority={})
    jobs = noop = 0
    for row in rows:
        if row["dimension"] == "all":
            jobs = row["jobs"]
            noop = row["noop"]
        else:
            by[row["dimension"]][row["value"]] = row["jobs"]
    return Count(jobs, noop, by["queue"], by["state"]), dict(by)
