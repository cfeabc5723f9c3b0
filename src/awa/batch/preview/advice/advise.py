"""Find the warnings about the counted jobs of one database."""

from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial

from awa.batch.kinds.base import Kind
from awa.batch.preview.advice import (
    general,
    not_waiting,
    overlaps,
    relatives,
    running_jobs,
    still_open,
)
from awa.batch.preview.advice.overlap_words import Rival
from awa.batch.preview.advice.part import Advice
from awa.batch.preview.counting.searching import Selection
from awa.batch.preview.counting.tally import Tally
from awa.batch.request import ordering_keys
from awa.batch.request.candidates import Candidates, unless_skipped
from awa.core.checks import PRIORITY_DEFAULT
from awa.core.db.run import Connection
from awa.core.query.filter import JobFilter
from awa.core.query.finding import causes
from awa.core.warning_codes import Code, coded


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
    warnings = []
    if findings or change.spec.effects & general.MAY_RUN_AGAIN:
        async with jobs.reading(conn, max_ms):
            warnings += await findings() if findings else []
            warnings += await general.about_ticks(conn, change, _not_skipped(counted, jobs))
    rivals: list[Rival] = []
    if not change.is_rule:
        warnings += general.about_freeze(counted.situation.freeze)
        if counted.situation.has_operations:
            rivals, of_overlaps = await overlaps.compare(conn, change, jobs, priority)
            warnings = of_overlaps + warnings
    new_queues = [summary["spec"].get("queue"), *(move["to_queue"] for move in summary["moves"])]
    new_kinds = {summary["spec"].get("kind") or group["kind"] for group in counted.changing}
    of_queues = await general.about_queues(conn, new_queues, new_kinds)
    return Advice(warnings, of_queues, rivals)


async def advise_on_search(
    conn: Connection, selection: Selection, counted: Tally, *, max_ms: int
) -> Advice:
    """As `advise`, with the warnings about the search that has selected the jobs."""
    spec, search = selection.operation.spec, selection.operation.filter
    options, is_rule = selection.operation.options, counted.change.is_rule
    read = partial(_not_skipped(counted, selection.jobs).read, conn)
    of_jobs = partial(spec.findings, read) if type(spec).findings is not Kind.findings else None
    advice = await advise(
        conn, counted, max_ms=max_ms, findings=of_jobs, priority=options["priority"]
    )
    of_causes = coded(Code.SEARCH, await causes.merged_errors(conn, search))
    findings = of_causes + [text for text in advice.findings if text not in of_causes]
    if selection.among is None:  # the search of a continuation can't be widened
        findings += await _near_misses(conn, spec, selection.filter, max_ms, is_rule=is_rule)
    if not is_rule and options.get("hold_jobs") is None and options.get("max_jobs") is None:
        ordered = await ordering_keys.first_overtakable(conn, selection.operation, selection.jobs)
        findings += [ordering_keys.warning(ordered)] if ordered else []
    findings += await relatives.warnings(conn, spec.relatives, partial(read, "advice/relatives"))
    of_kind = coded(Code.LIST, selection.warnings) + coded(Code.EFFECT_OF_KIND, spec.warnings())
    return replace(advice, findings=findings, of_kind=of_kind)


def _not_skipped(counted: Tally, jobs: Candidates) -> Candidates:
    """Leave out the jobs that the change skips, which need no other warning."""
    if not counted.summary["skipped"] or jobs.before_comparison is not None:
        return jobs
    return replace(jobs, where=unless_skipped(counted.change, jobs.where))


async def _near_misses(
    conn: Connection, spec: Kind, job_filter: JobFilter, max_ms: int, *, is_rule: bool
) -> list[str]:
    """Warn about the jobs that the operator may mean, but that need a wider search."""
    warnings = [] if is_rule else await running_jobs.between_states(conn, spec, job_filter)
    warnings += await not_waiting.warnings(conn, spec, job_filter, max_ms)
    return warnings + await still_open.warnings(conn, spec, job_filter, max_ms)
