"""Count and sample the jobs that an operation would change, before it is submitted.

A preview uses the same filter compiler and the same eligibility rules as the scan. It changes and
locks nothing, so workers may take some of the jobs before the operation starts. Its counts are
exact, which is why a plan token can bind a submission to them.
"""

from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from psycopg import sql

from awa.batch import approval, lists, plan, relatives, unchecked
from awa.batch.arguments import shown_sample
from awa.batch.kinds.base import Read
from awa.batch.plan import Bound, Count, PlanSubject
from awa.batch.rows import Estimate, Preview
from awa.batch.runner.chunk import ParsedOperation
from awa.core.db import run
from awa.core.db.errors import Failure, classify, sqlstate
from awa.core.db.run import Connection, Row
from awa.core.errors import AwaError, TooSlow
from awa.core.query import causes, remarks
from awa.core.query.secrets import masked_spec
from awa.core.query.sql import Predicate, compile_filter
from awa.core.settings import PlanLimits
from awa.core.states import JobState

RECENT_OPERATIONS: Final = 200
# Smaller operations spend most of their time on starting and ending.
MEASURED_MIN_JOBS: Final = 1_000
# The rate of a small server, used until an operation has run here.
ASSUMED_PER_S: Final = 20_000.0


async def estimate(conn: Connection, op_kind: str, jobs: int) -> Estimate:
    """Estimate the duration for a number of jobs, from what this database did last."""
    params = {"op_kind": op_kind, "recent": RECENT_OPERATIONS, "min_jobs": MEASURED_MIN_JOBS}
    measured = await run.value(conn, "runner/latest_rate", params)
    rate = measured or ASSUMED_PER_S
    return {
        "duration_s": round(jobs / rate, 3),
        "rate_per_s": round(rate, 1),
        "measured": measured is not None,
    }


SAMPLE_ROWS: Final = 10
BREAKDOWN_MAX_VALUES: Final = 100
INELIGIBLE_MAX_MS: Final = 500
PREVIEW_MAX_MS: Final = 60_000
_RUN_AGAIN: Final = frozenset({"retry", "retry_from_dlq", "rerun"})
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
    counts: str = "batch/preview_counts"
    sample: str = "batch/sample"
    renames: object = None
    """Those of an edit, whose values may have to be hidden under both names."""
    by_hash_join: bool = False
    """True if the planner has to be kept from looking up each job on its own."""
    if_slow: str = "narrow the filter by queue, state or priority"
    since: sql.Composable | None = None
    """The time at which a job began to match, if its state tells."""

    async def read(self, conn: Connection, name: str, **params: Any) -> list[Row]:
        """Run a statement about these jobs."""
        statement = run.statement(name).format(
            jobs=self.jobs,
            filter=self.where,
            unchanged=self.unchanged,
            new_args=_new_args(),
            since=self.since or _ANY_TIME,
        )
        return await run.rows_of(conn, statement, {**self.params, **params})

    @asynccontextmanager
    async def reading(self, conn: Connection, max_ms: int, outcome: str) -> AsyncIterator[None]:
        """Open a transaction in which each statement may take `max_ms`. Raises `TooSlow`."""
        try:
            async with conn.transaction():
                await run.row(conn, "batch/bounds", {"statement_ms": max_ms})
                if self.by_hash_join:
                    await run.row(conn, "batch/walk_once")
                yield
        except AwaError as error:
            if sqlstate(error) != _CANCELLED:
                raise
            raise TooSlow(
                f"counting these jobs would take longer than {max_ms / 1000:g} s; {outcome}",
                hint=self.if_slow,
            ) from error


async def preview(
    conn: Connection,
    op_kind: str,
    filter: Any,
    spec: Any,
    *,
    plan_limits: PlanLimits | None = None,
    max_ms: int = PREVIEW_MAX_MS,
    is_part: bool = False,
) -> Preview:
    """Count and sample the jobs that the operation would change now.

    An empty filter is allowed. `ineligible` counts by state the jobs that match but can't be
    changed; it is None if counting them takes longer than half a second. `plan_token` is None for a
    database role that may not submit. Raises `ValidationError` as `submit` does, and `TooSlow`.
    With `is_part`, the fleet checks the names, because another database may know them.
    """
    operation = ParsedOperation.parse(op_kind, filter, spec)
    predicate = compile_filter(operation.filter)
    unknown = [] if is_part else await remarks.about(conn, operation.filter, operation.subject.spec)
    unknown += await causes.merged_errors(conn, operation.filter)
    jobs, report = candidates(operation, predicate), None
    skipped = 0
    if operation.filter.compares_args:
        async with jobs.reading(conn, max_ms, "nothing was changed"):
            skipped = await unchecked.count(conn, operation.filter, jobs.jobs, jobs.params)
        unknown += [] if is_part else unchecked.warnings(skipped)
    if operation.filter.has_list:
        async with jobs.reading(conn, max_ms, "nothing was changed"):
            given, report = await lists.look_up(conn, operation.filter, jobs.jobs, jobs.params)
        jobs = candidates(ParsedOperation(operation.spec, given), compile_filter(given))
        unknown += [] if is_part else lists.warnings(operation.filter, report)
    found = await preview_candidates(
        conn,
        operation.subject,
        jobs,
        partial(_ineligible, conn, operation, predicate),
        plan_limits=plan_limits,
        max_ms=max_ms,
        findings=operation.spec.findings,
    )
    costs: list[Row] = [
        {"field": name, "cost": one.cost, "note": one.note}
        for name, one in predicate.conditions.items()
    ]
    order = await _order_warnings(conn, found) + await _rule_warnings(conn, found)
    count = partial(rows_if_quick, conn, partial(jobs.read, conn, "batch/relatives"))
    family = await relatives.warnings(conn, operation.spec.name, count)
    found["warnings"] = [text for text in found["warnings"] if text not in unknown]
    if report is not None:
        found["unmatched"] = report
    return found | {
        "unchecked": skipped,
        "cost": predicate.cost,
        "costs": costs,
        "requires_allow_all": operation.filter.is_empty(),
        "warnings": unknown + operation.spec.warnings() + found["warnings"] + order + family,
    }


async def _order_warnings(conn: Connection, found: Preview) -> list[str]:
    queue, sources = found["spec"].get("queue"), list(found["breakdown"].get("queue", ()))
    if queue and await run.value(conn, "batch/splits_keys", {"queue": queue, "sources": sources}):
        warning = (
            f"The queue {queue} has a different number of shards. If these jobs have an ordering "
            "key, newer jobs with the same key may run before them."
        )
        return [warning]
    return []


async def _rule_warnings(conn: Connection, found: Preview) -> list[str]:
    if found["op_kind"] not in _RUN_AGAIN:
        return []
    by, queue = found["breakdown"], found["spec"].get("queue")
    params = {"queues": [queue] if queue else list(by["queue"]), "kinds": list(by["kind"])}
    return [
        f"The rule {row['id']} is in force, and will {row['action']} the jobs that match it."
        for row in await run.rows(conn, "batch/stopping_rules", params)
    ]


def candidates(operation: ParsedOperation, predicate: Predicate) -> Candidates:
    """Return the eligible jobs that match the operation's filter."""
    spec, source = operation.spec, operation.spec.jobs
    return Candidates(
        jobs=source.by_walk if operation.filter.ids is None else source.by_id,
        where=predicate.sql,
        unchanged=run.statement(f"kinds/unchanged_{spec.sql}").format(new_args=_new_args())
        if spec.has_noops
        else sql.SQL("false"),
        params={**predicate.params, **spec.preview_params()},
        sample="batch/sample_edited" if spec.changes_args else "batch/sample",
        renames=getattr(spec, "rename", None),
        since=_since(operation),
    )


def _since(operation: ParsedOperation) -> sql.Composable | None:
    """Return when a job entered the selected states, unless it passes through them as it waits."""
    given = operation.filter
    states = set(operation.spec.states)
    states &= {given.state} if given.state else states
    states &= set(given.states or states)
    if len(states) > 1 and states & {JobState.AVAILABLE, JobState.RUNNING}:
        return None
    keeps_failing = JobState.RETRYABLE in states
    return run.statement("batch/since_failing" if keeps_failing else "batch/since_state")


def _new_args() -> sql.SQL:
    return run.statement("kinds/new_args")


async def preview_candidates(
    conn: Connection,
    subject: PlanSubject,
    found: Candidates,
    ineligible: Callable[[Counts], Awaitable[Counts | None]],
    *,
    plan_limits: PlanLimits | None,
    max_ms: int,
    findings: Callable[[Read], Awaitable[list[str]]] | None = None,
) -> Preview:
    """Preview an operation over these jobs.

    `ineligible` receives the reasons that the count has found already, and returns all of them.
    """
    async with found.reading(conn, max_ms, "nothing was changed"):
        rows = await found.read(conn, found.counts)
        count, by = count_of(rows)
        whole = next(row for row in rows if row["dimension"] == "all")
        bound = Bound(whole.get("last_id"), whole.get("last_at"))
        token, until = await plan.make(conn, subject, count, bound, plan_limits or PlanLimits())
        has_policy = await approval.policy(conn) is not None
        descendants = await relatives.descendants(conn, subject, found.read) if has_policy else None
        sample = await found.read(conn, found.sample, limit=SAMPLE_ROWS)
        takes = await estimate(conn, subject.op_kind, count.changing)
        warnings = await findings(partial(found.read, conn)) if findings else []
        reasons = await ineligible(by.pop("why", {}))
    return {
        "op_kind": subject.op_kind,
        "filter": subject.filter.to_json(),
        "spec": masked_spec(subject.spec),
        "total_matched": count.jobs,
        "noop": count.noop,
        "descendants": descendants,
        "unchecked": 0,
        "sample": shown_sample(sample, found.renames),
        "breakdown": {
            dimension: dict(list(values.items())[:BREAKDOWN_MAX_VALUES])
            for dimension, values in by.items()
        },
        "ineligible": reasons,
        "estimate": takes,
        "cost": "index",
        "costs": [],
        "requires_allow_all": False,
        "warnings": warnings,
        "plan_token": token,
        "plan_expires_at": until,
    }


def count_of(rows: Sequence[Row]) -> tuple[Count, dict[str, Counts]]:
    """Return the total, and the number of jobs by dimension and value."""
    by: dict[str, Counts] = defaultdict(dict, queue={}, kind={}, state={}, priority={})
    jobs = noop = 0
    for row in rows:
        if row["dimension"] == "all":
            jobs, noop = row["jobs"], row["noop"]
        else:
            by[row["dimension"]][row["value"]] = row["jobs"]
    return Count(jobs, noop, by["queue"], by["state"]), dict(by)


async def rows_if_quick(
    conn: Connection, read: Callable[[], Awaitable[list[Row]]]
) -> list[Row] | None:
    """Return the rows, or None if reading them takes longer than half a second."""
    try:
        async with conn.transaction():
            await run.row(conn, "batch/bounds", {"statement_ms": INELIGIBLE_MAX_MS})
            return await read()
    except AwaError as error:
        if classify(error) is Failure.TRY_AGAIN:
            return None
        raise


async def _ineligible(
    conn: Connection, operation: ParsedOperation, predicate: Predicate, _: Counts
) -> Counts | None:
    """Count matching jobs in other states, and dead letters if the kind skips them."""
    given = operation.filter
    if given.state not in (None, JobState.FAILED) or given.matches_nothing():
        return {}
    statement = run.statement("batch/preview_ineligible").format(filter=predicate.sql)
    params = predicate.params | {
        "eligible": sorted(operation.spec.states),
        "letters": operation.spec.jobs.letters,
    }
    found = await rows_if_quick(conn, lambda: run.rows_of(conn, statement, params))
    return None if found is None else {row["state"]: row["jobs"] for row in found}
