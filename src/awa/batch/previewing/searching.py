"""Preview a search in one database: find its jobs, and report what it leaves out."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial

from awa.batch.consequences.change import Change
from awa.batch.kinds.base import Kind
from awa.batch.previewing import (
    already_cancelled,
    left_out,
    lists,
    not_waiting,
    relatives,
    running_jobs,
    still_open,
)
from awa.batch.previewing.counting import preview_candidates
from awa.batch.previewing.part import Part
from awa.batch.previewing.time_limits import PREVIEW_MAX_MS, rows_if_quick
from awa.batch.rows import FilterCost, Unmatched
from awa.batch.selecting import unchecked
from awa.batch.selecting.candidates import Candidates, candidates, matching
from awa.batch.selecting.plan import ParsedOperation
from awa.core.checks import PRIORITY_DEFAULT
from awa.core.db.run import Connection
from awa.core.fleet.gather import is_member
from awa.core.query.filter import JobFilter
from awa.core.query.finding import causes
from awa.core.query.sql import compile_filter
from awa.core.settings import PlanLimits
from awa.core.warning_codes import Code, coded, reworded
from awa.toolkit.hints import for_database


@dataclass(frozen=True, slots=True)
class _Selection:
    """The jobs that a search has found."""

    jobs: Candidates
    filter: JobFilter
    """The filter, whose list of values may have been replaced by the IDs of their jobs."""
    unchecked: int
    """The number of jobs whose arguments the filter can't evaluate."""
    unmatched: Unmatched | None = None
    warnings: Sequence[str] = ()


async def preview_part(
    operation: ParsedOperation,
    database: str,
    conn: Connection,
    *,
    plan_limits: PlanLimits | None = None,
    max_ms: int = PREVIEW_MAX_MS,
    rule: Kind | None = None,
    among: str | None = None,
    priority: int = PRIORITY_DEFAULT,
) -> Part:
    """Preview an operation in one database. A continuation selects only `among` some ids."""
    spec = operation.spec
    predicate = compile_filter(operation.filter)
    cause_warnings = coded(Code.SEARCH, await causes.merged_errors(conn, operation.filter))
    selection = await _select(conn, operation, among, max_ms)
    read = partial(selection.jobs.read, conn)

    ineligible = left_out.LeftOut(conn, spec, operation.filter, among)
    part = await preview_candidates(
        conn,
        operation.subject,
        Change(rule or spec, operation.filter, is_rule=rule is not None),
        candidates(spec, selection.filter).only(among) if spec.jobs.comparison else selection.jobs,
        lambda _: ineligible.running(),
        plan_limits=plan_limits,
        max_ms=max_ms,
        findings=partial(spec.findings, read),
        unchecked=selection.unchecked,
        priority=priority,
    )
    if rule is None:
        part = await _with_other_states(conn, part, ineligible)
    if rule is None and among is None:
        cancelled_by = await already_cancelled.for_preview(conn, spec, operation.filter)
        part = replace(part, cancelled_by=cancelled_by)
    if selection.unmatched is not None:
        part = part.having(unmatched=selection.unmatched)

    count_relatives = partial(rows_if_quick, conn, partial(read, "previewing/relatives"))
    family_warnings = await relatives.warnings(conn, spec.relatives, count_relatives)
    findings = cause_warnings + [text for text in part.findings if text not in cause_warnings]
    if among is None:  # the search of a continuation can't be widened
        findings += await _near_misses(
            conn, spec, selection.filter, max_ms, is_rule=rule is not None
        )
    warnings = coded(Code.LIST, selection.warnings)
    if is_member(database):
        # A suggested command may be wrong for the jobs of the other databases.
        findings = [reworded(text, for_database(text, database)) for text in findings]
        if spec.fleet_warning:
            warnings.append(spec.fleet_warning)

    costs: list[FilterCost] = [
        {"field": name, "cost": condition.cost, "note": condition.note}
        for name, condition in predicate.conditions.items()
    ]
    return replace(part, findings=findings + family_warnings).having(
        cost=predicate.cost,
        costs=costs,
        requires_allow_all=operation.filter.is_empty(),
        warnings=coded(Code.EFFECT_OF_KIND, warnings + spec.warnings()),
    )


async def _select(
    conn: Connection, operation: ParsedOperation, among: str | None, max_ms: int
) -> _Selection:
    """Do the expensive parts of a search once, so that the counts needn't repeat them."""
    jobs = matching(operation.spec, operation.filter).only(among)
    if jobs.search:
        async with jobs.reading(conn, max_ms, "nothing was changed"):
            jobs = await jobs.narrowed(conn, with_unchecked=True)
    unchecked_count = 0
    if operation.filter.compares_args:
        async with jobs.reading(conn, max_ms, "nothing was changed"):
            unchecked_count = await unchecked.count(conn, operation.filter, jobs.jobs, jobs.params)
    if not operation.filter.has_list or among is not None:
        return _Selection(jobs, operation.filter, unchecked_count)

    async with jobs.reading(conn, max_ms, "nothing was changed"):
        job_filter, unmatched, warnings = await lists.look_up(
            conn, operation.filter, jobs.jobs, jobs.params
        )
    if job_filter.ids is not None:
        jobs = matching(operation.spec, job_filter)
    return _Selection(jobs, job_filter, unchecked_count, unmatched, warnings)


async def _with_other_states(conn: Connection, part: Part, ineligible: left_out.LeftOut) -> Part:
    """Add the ineligible jobs that aren't running."""
    counts, uncounted = await ineligible.others(
        partial(rows_if_quick, conn), is_empty=not part.summary["total_matched"]
    )
    counts |= part.summary["ineligible"] or {}
    by_state = None if uncounted and not counts else dict(sorted(counts.items()))
    return part.having(ineligible=by_state, uncounted_states=sorted(map(str, uncounted)))


async def _near_misses(
    conn: Connection, spec: Kind, job_filter: JobFilter, max_ms: int, *, is_rule: bool
) -> list[str]:
    """Warn about the jobs that the operator may mean, but that need a wider search."""
    warnings = [] if is_rule else await running_jobs.between_states(conn, spec, job_filter)
    warnings += await not_waiting.warnings(conn, spec, job_filter, max_ms)
    warnings += await still_open.warnings(conn, spec, job_filter, max_ms)
    return coded(Code.NEAR_MISSES, warnings)
