"""Count and sample a given set of jobs in one database, for an operation or an undo."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from functools import partial

from awa.batch.consequences.change import Change
from awa.batch.gates import approval
from awa.batch.previewing import (
    advice,
    groups,
    indirect_stops,
    jobs_behind,
    moves,
    older_leader,
    overlaps,
    relatives,
    running_jobs,
    sample,
    still_starting,
    times,
)
from awa.batch.previewing import consequence_counts as cases
from awa.batch.previewing.estimate import estimate
from awa.batch.previewing.part import BREAKDOWN_MAX_VALUES, Part
from awa.batch.previewing.time_limits import rows_if_quick
from awa.batch.rows import Preview
from awa.batch.selecting import plan
from awa.batch.selecting.candidates import Candidates, Counts
from awa.batch.selecting.plan import Bound, PlanSubject
from awa.core.checks import PRIORITY_DEFAULT
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.query.redaction.stored_filters import masked_spec
from awa.core.settings import PlanLimits
from awa.core.warning_codes import Code, coded


@dataclass(frozen=True, slots=True)
class _Tally:
    """The counts of a change: in all, by group and by consequence."""

    count: plan.Count
    bound: Bound
    grouped: groups.Groups
    counted: list[cases.Counted]

    @property
    def has_estimated_skips(self) -> bool:
        """True if skips were found in a sample, because looking up each job would take too long."""
        return any(
            case.is_estimate and case.jobs and case.applied.case.skips for case in self.counted
        )


async def preview_candidates(
    conn: Connection,
    subject: PlanSubject,
    change: Change,
    jobs: Candidates,
    ineligible: Callable[[Counts], Awaitable[Counts | None]],
    *,
    plan_limits: PlanLimits | None,
    max_ms: int,
    findings: Callable[[], Awaitable[list[str]]] | None = None,
    unchecked: int = 0,
    priority: int = PRIORITY_DEFAULT,
) -> Part:
    """Preview an operation over these jobs.

    `ineligible` receives the reasons that the count has found already, and returns all of them.
    `priority` is the operation's own.
    """
    async with jobs.reading(conn, max_ms, "nothing was changed"):
        tally = await _count(conn, change, jobs)
        token, token_expires_at = await plan.make(
            conn,
            subject,
            replace(tally.count, unchecked=unchecked),
            tally.bound,
            plan_limits or PlanLimits(),
        )
        descendants, why = await _count_for_policy(conn, subject, change, jobs)
        unskipped, changing = await _without_skipped(conn, change, jobs, tally)
        queue_moves = await moves.read(conn, change, changing)
        # An edit marks the jobs that it skips.
        to_sample = jobs if change.spec.changes_args else unskipped
        first_jobs = await sample.read(conn, change, to_sample, has_skips=tally.count.skipped > 0)
        duration = await estimate(conn, subject.op_kind, tally.count.changing)

        warnings = coded(Code.EFFECT_OF_KIND, await findings()) if findings else []
        warnings += await advice.about_ticks(conn, change, jobs)
        warnings += await older_leader.warnings(conn, change, jobs)
        reasons = await ineligible(tally.grouped.ineligible)
        of_workers = await still_starting.warning(
            conn, change, jobs, changing, partial(rows_if_quick, conn)
        )
        has_jobs_behind = await jobs_behind.would_start(conn, change, changing)
    if not change.is_rule:
        warnings += await advice.about_freeze(conn)
    warnings = await overlaps.warnings(conn, change, jobs, priority) + warnings
    warnings += running_jobs.warnings(change, jobs, reasons)
    warnings += running_jobs.about_handlers(change.spec, tally.grouped.by("state"))
    new_queues = [subject.spec.get("queue"), *(move["to_queue"] for move in queue_moves)]
    new_kinds = {subject.spec.get("kind") or group["kind"] for group in changing}
    of_queues = await advice.about_queues(conn, new_queues, new_kinds)

    summary: Preview = {
        "op_kind": subject.op_kind,
        "filter": subject.filter.to_json(),
        "spec": masked_spec(subject.spec),
        "total_matched": tally.count.jobs,
        "noop": tally.count.noop,
        "skipped": tally.count.skipped,
        "consequences": [],
        "descendants": descendants,
        "unchecked": unchecked,
        "sample": first_jobs,
        "breakdown": {
            dimension: dict(list(tally.grouped.by(dimension).items())[:BREAKDOWN_MAX_VALUES])
            for dimension in groups.DIMENSIONS
        },
        "moves": queue_moves,
        "times": times.of_groups([] if tally.has_estimated_skips else changing),
        "ineligible": reasons,
        "uncounted_states": [],
        "estimate": duration,
        "cost": "index",
        "costs": [],
        "requires_allow_all": False,
        "warnings": [],
        "plan_token": token,
        "plan_expires_at": token_expires_at,
    }
    return Part(
        summary, change, jobs, tally.counted, warnings, why, of_queues, of_workers, has_jobs_behind
    )


async def _count(conn: Connection, change: Change, jobs: Candidates) -> _Tally:
    """Count the jobs in groups, and then those to which a consequence applies."""
    counted_at = await run.value(conn, "db/now")
    grouped = await groups.read(conn, change, jobs, hints=jobs.before_comparison is None)
    counted = await cases.count(conn, change, jobs, grouped.by("hints"), grouped.count.jobs)
    count = replace(grouped.count, skipped=cases.skipped(counted, grouped.count))
    is_undo = change.filter is None  # which gains no jobs, and so needs no bound
    bound = Bound() if is_undo else replace(grouped.bound, counted_at=counted_at)
    return _Tally(count, bound, grouped, counted)


async def _count_for_policy(
    conn: Connection, subject: PlanSubject, change: Change, jobs: Candidates
) -> tuple[int | None, str | None]:
    """Return the descendants that an approval policy counts, and why these jobs need approval."""
    if await approval.policy(conn) is None:
        return None, None
    descendants = await relatives.descendants(conn, subject, jobs.read)
    if change.is_rule:
        return descendants, None
    return descendants, await indirect_stops.reason(conn, subject, jobs, descendants)


async def _without_skipped(
    conn: Connection, change: Change, jobs: Candidates, tally: _Tally
) -> tuple[Candidates, list[Row]]:
    """Return the jobs that aren't known to be skipped, and the groups of those that change."""
    if not tally.has_estimated_skips:
        unskipped = await groups.without_skipped(conn, change, jobs, tally.counted)
        if unskipped is not jobs:
            return unskipped, (await groups.read(conn, change, unskipped, hints=False)).changing
    return jobs, tally.grouped.changing
