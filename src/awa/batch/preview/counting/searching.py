"""Find the jobs of a search in one database, and count them and those that it leaves out."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from awa.batch.kinds.base import Kind
from awa.batch.preview.counting import left_out, list_reports
from awa.batch.preview.counting.count import count
from awa.batch.preview.counting.tally import Tally
from awa.batch.request import compared_keys, prefetched, queue_limits, unchecked
from awa.batch.request.candidates import Candidates, candidates, matching
from awa.batch.request.consequences.change import Change
from awa.batch.request.plan import ParsedOperation
from awa.batch.rows import FilterCost, Unmatched
from awa.core.db.run import Connection
from awa.core.query.filter import JobFilter


@dataclass(frozen=True, slots=True)
class Selection:
    """The jobs that a search has found."""

    operation: ParsedOperation
    among: str | None
    """The only IDs that a continuation may select."""
    jobs: Candidates
    filter: JobFilter
    """The filter, whose list of values may have been replaced by the IDs of their jobs."""
    unchecked: int
    """The number of jobs whose arguments the filter can't evaluate."""
    unmatched: Unmatched | None = None
    warnings: Sequence[str] = ()


async def select(
    conn: Connection, operation: ParsedOperation, among: str | None, max_ms: int
) -> Selection:
    """Do the expensive parts of a search once, so that the counts needn't repeat them."""
    jobs = matching(operation.spec, operation.filter, operation.predicate).only(among)
    if jobs.search:
        async with jobs.reading(conn, max_ms):
            jobs = await jobs.narrowed(conn, with_unchecked=True)
    unchecked_count = 0
    if operation.filter.compares_args:
        async with jobs.reading(conn, max_ms):
            unchecked_count = await unchecked.count(conn, operation.filter, jobs.jobs, jobs.params)
    if not operation.filter.has_list or among is not None:
        return Selection(operation, among, jobs, operation.filter, unchecked_count)

    async with jobs.reading(conn, max_ms):
        job_filter, unmatched, warnings = await list_reports.look_up(
            conn, operation.filter, jobs.jobs, jobs.params
        )
    if job_filter.ids is not None:
        jobs = matching(operation.spec, job_filter)
    return Selection(operation, among, jobs, job_filter, unchecked_count, unmatched, warnings)


async def count_selection(
    conn: Connection, selection: Selection, rule: Kind | None, *, max_ms: int
) -> Tally:
    """Count the jobs of a search. With `rule`, the consequences are those of such a rule."""
    operation, among = selection.operation, selection.among
    spec = operation.spec
    await queue_limits.check(conn, spec, operation.filter, is_rule=rule is not None)
    await compared_keys.check(conn, spec, operation.filter)
    ineligible = left_out.LeftOut(conn, operation, among, only_running=rule is not None)
    jobs = selection.jobs
    if spec.jobs.comparison:
        jobs = candidates(replace(operation, filter=selection.filter)).only(among)
    counted = await count(
        conn,
        operation.subject,
        Change(rule or spec, operation.filter, is_rule=rule is not None, has_all_ids=True),
        jobs,
        ineligible.count,
        plan_limits=operation.options.get("plan_limits"),
        max_ms=max_ms,
        unchecked=selection.unchecked,
        claimed=None if rule else prefetched.announced(operation, selection.jobs),
    )
    counted = counted.having(uncounted_states=sorted(map(str, ineligible.uncounted)))
    if selection.unmatched is not None:
        counted = counted.having(unmatched=selection.unmatched)

    predicate = operation.predicate
    costs: list[FilterCost] = [
        {"field": name, "cost": condition.cost, "note": condition.note}
        for name, condition in predicate.conditions.items()
    ]
    return counted.having(
        cost=predicate.cost, costs=costs, requires_allow_all=operation.filter.is_empty()
    )
