"""Find the warnings about the counted jobs of one database."""

from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial

from awa.batch.advice import (
    already_cancelled,
    general,
    not_waiting,
    overlaps,
    relatives,
    running_jobs,
    still_open,
)
from awa.batch.advice.part import Advice
from awa.batch.counting.searching import Selection
from awa.batch.counting.tally import Tally
from awa.batch.kinds.base import Kind
from awa.core.checks import PRIORITY_DEFAULT
from awa.core.db.run import Connection
from awa.core.fleet.gather import is_member
from awa.core.query.filter import JobFilter
from awa.core.query.finding import causes
from awa.core.warning_codes import Code, coded, reworded
from awa.toolkit.hints import for_database


async def advise(
    conn: Connection,
    counted: Tally,
    *,
    max_ms: int,
    findings: Callable[[], Awaitable[list[str]]] | None = None,
    priority: int = PRIORITY_DEFAULT,
) -> Advice:
    """Return the warnings that an operation or an undo gets, whatever has selected its jobs.

    `findings` returns the kind's own warnings about the jobs. `priority` is the operation's own.
    """
    change, jobs, summary = counted.change, counted.jobs, counted.summary
    async with jobs.reading(conn, max_ms, "nothing was changed"):
        warnings = coded(Code.EFFECT_OF_KIND, await findings()) if findings else []
        warnings += await general.about_ticks(conn, change, jobs)
    if not change.is_rule:
        warnings += await general.about_freeze(conn)
    rivals, of_overlaps = await overlaps.compare(conn, change, jobs, priority)
    warnings += running_jobs.warnings(change, jobs, summary["ineligible"])
    warnings += running_jobs.about_handlers(change.spec, counted.by_state)
    new_queues = [summary["spec"].get("queue"), *(move["to_queue"] for move in summary["moves"])]
    new_kinds = {summary["spec"].get("kind") or group["kind"] for group in counted.changing}
    of_queues = await general.about_queues(conn, new_queues, new_kinds)
    return Advice(of_overlaps + warnings, of_queues, rivals)


async def advise_on_search(
    conn: Connection,
    database: str,
    selection: Selection,
    counted: Tally,
    *,
    max_ms: int,
    priority: int,
) -> Advice:
    """As `advise`, with the warnings about the search that has selected the jobs."""
    spec, search = selection.operation.spec, selection.operation.filter
    is_rule = counted.change.is_rule
    read = partial(selection.jobs.read, conn)
    advice = await advise(
        conn, counted, max_ms=max_ms, findings=partial(spec.findings, read), priority=priority
    )
    of_causes = coded(Code.SEARCH, await causes.merged_errors(conn, search))
    findings = of_causes + [text for text in advice.findings if text not in of_causes]
    cancelled_by = []
    if selection.among is None:  # the search of a continuation can't be widened
        findings += await _near_misses(conn, spec, selection.filter, max_ms, is_rule=is_rule)
        if not is_rule:
            cancelled_by = await already_cancelled.for_preview(conn, spec, search)

    warnings = coded(Code.LIST, selection.warnings)
    if is_member(database):
        # A suggested command may be wrong for the jobs of the other databases.
        findings = [reworded(text, for_database(text, database)) for text in findings]
        if spec.fleet_warning:
            warnings.append(spec.fleet_warning)
    findings += await relatives.warnings(conn, spec.relatives, partial(read, "advice/relatives"))
    of_kind = coded(Code.EFFECT_OF_KIND, warnings + spec.warnings())
    return replace(advice, findings=findings, of_kind=of_kind, cancelled_by=cancelled_by)


async def _near_misses(
    conn: Connection, spec: Kind, job_filter: JobFilter, max_ms: int, *, is_rule: bool
) -> list[str]:
    """Warn about the jobs that the operator may mean, but that need a wider search."""
    warnings = [] if is_rule else await running_jobs.between_states(conn, spec, job_filter)
    warnings += await not_waiting.warnings(conn, spec, job_filter, max_ms)
    warnings += await still_open.warnings(conn, spec, job_filter, max_ms)
    return coded(Code.NEAR_MISSES, warnings)
