"""Offer the retry of the failed jobs that an operation has repaired. An edit doesn't start them."""

from typing import Any

from awa.batch.kinds import KINDS, Kind
from awa.batch.kinds.base import EditingKind
from awa.batch.kinds.retry import Retry
from awa.batch.report.follow_ups import FollowUp, Unfinished
from awa.batch.request import suggestions
from awa.batch.request.footprint import Footprint
from awa.batch.request.plan import ParsedOperation
from awa.batch.request.records import chains
from awa.batch.request.records.chains import ChainStep
from awa.batch.request.records.short_ids import short
from awa.batch.rows import Operation
from awa.core.errors import TooSlow, ValidationError
from awa.core.query.advising import reruns
from awa.core.query.filter import EXCLUSIONS_MAX_COUNT, JobFilter
from awa.core.query.finding.count import count
from awa.core.query.listed import with_named_ids
from awa.core.states import JobState
from awa.core.units.formatting import ZERO, counted, total
from awa.toolkit.fleet import Target, each


def unretried_fate(operation: Operation) -> str:
    """Return the label for its failed jobs whose last error is older than the operation."""
    return "not retried yet" if is_repair(operation) else "failed"


def is_repair(operation: Operation) -> bool:
    """Return whether an operation edits jobs in a way that leaves failed ones failed."""
    kind = KINDS.get(operation["op_kind"], Kind)
    return issubclass(kind, EditingKind) and JobState.FAILED in kind.eligible


async def to_retry(target: Target, operation: Operation) -> Unfinished | None:
    """Return the retry of the jobs that an ended repair has changed, and that haven't run since.

    It covers the whole change: the first operation and its continuations, without the jobs that an
    undo has restored.
    """
    if not (is_repair(operation) and operation["finalized_at"]) or operation["purge_began_at"]:
        return None
    steps = (await chains.of(target, operation)).steps
    in_force = [step for step in steps if step.processed > step.restored and not step.is_purged]
    if not in_force:
        return None
    job_filter = await _repaired(target, operation, in_force)
    if undos := [undo for step in steps[steps.index(in_force[0]) :] for undo in step.undos]:
        exclude = [*(job_filter.exclude or ()), *({"operation_id": short(undo)} for undo in undos)]
        if len(exclude) > EXCLUSIONS_MAX_COUNT:  # no search selects only the repaired jobs
            return None
        job_filter = suggestions.after(job_filter, [], exclude=exclude)
    try:
        jobs = total((await each(target, lambda conn: count(conn, job_filter))).values())
    except TooSlow:
        fact = "Any repaired jobs that had failed run only if you retry them."
    else:
        if jobs == ZERO:
            return None
        fact = f"An edit doesn't start failed jobs, so {counted(jobs, 'job')} must be retried."
    retry = FollowUp("Retry the repaired jobs", Retry.name, job_filter, with_dead_letters=True)
    return Unfinished(fact, retry)


async def _repaired(target: Target, operation: Operation, steps: list[ChainStep]) -> JobFilter:
    """Return the filter for the failed jobs of a repair, without those that have failed again."""
    try:
        shown_filter = with_named_ids(operation["filter"])
        parsed = ParsedOperation.parse(operation["op_kind"], shown_filter, operation["spec"])
        search, changes = parsed.filter, [Footprint.of(parsed)]
    except ValidationError:  # it has hidden or erased values, and the operation's ID is enough
        search, changes = JobFilter(), []
    end = max(filter(None, [operation["finalized_at"], *(step.finalized_at for step in steps)]))
    fields: dict[str, Any] = {
        "operation_id": short(steps[0].id),
        "state": JobState.FAILED,
        "states": None,
        "failed_at_lt": min(end, search.failed_at_lt or end),
    }
    if await reruns.should_exclude(target, search):
        fields["ties_none"] = [*(search.ties_none or ()), reruns.TIE]
    return suggestions.after(search, changes, **fields)
