"""Count and sample a given set of jobs in one database, for an operation or an undo."""

from collections.abc import Awaitable, Callable
from dataclasses import replace

from awa.batch.preview.counting import groups, moves, reselected, sample, times
from awa.batch.preview.counting.estimate import estimate
from awa.batch.preview.counting.tally import BREAKDOWN_MAX_VALUES, Situation, Tally
from awa.batch.request import consequence_counts as cases
from awa.batch.request import indirect_stops, plan, prefetched
from awa.batch.request.candidates import Candidates, Counts
from awa.batch.request.consequences.change import Change
from awa.batch.request.descendants import count_descendants
from awa.batch.request.plan import Plan, PlanSubject
from awa.batch.rows import Preview
from awa.core.db.run import Connection
from awa.core.query.redaction.stored_filters import masked_spec
from awa.core.settings import PlanLimits


async def count(
    conn: Connection,
    subject: PlanSubject,
    change: Change,
    jobs: Candidates,
    ineligible: Callable[[groups.Groups], Awaitable[Counts | None]],
    *,
    plan_limits: PlanLimits | None,
    max_ms: int,
    unchecked: int = 0,
    claimed: Candidates | None = None,
) -> Tally:
    """Count these jobs in one snapshot, and sign the counts as a plan token.

    `ineligible` receives the counted groups, and returns the other jobs by reason. `claimed` are
    the jobs that workers may hand back.
    """
    async with jobs.reading(conn, max_ms, one_snapshot=True):
        prefetched_jobs, bound = await prefetched.count(conn, claimed)
        grouped = await groups.read(conn, change, jobs, hints=jobs.before_comparison is None)
        counted = await cases.count(conn, change, jobs, grouped.by("hints"), grouped.count.jobs)
        total = replace(grouped.count, skipped=cases.skipped(counted, grouped.count))
        situation = await Situation.read(conn, subject.op_kind)
        descendants, why = await _count_for_policy(conn, subject, change, jobs, situation)
        # Skips are found in a sample if looking up each job would take too long.
        has_estimated_skips = any(
            case.is_estimate and case.jobs and case.applied.case.skips for case in counted
        )
        unskipped, changing = jobs, grouped.changing
        if not has_estimated_skips:
            unskipped = await groups.without_skipped(conn, change, jobs, counted)
        if unskipped is not jobs:
            changing = (await groups.read(conn, change, unskipped, hints=False)).changing
        queue_moves = await moves.read(conn, change, changing)
        # An edit marks the jobs that it skips.
        to_sample = jobs if change.spec.changes_args else unskipped
        first_jobs = await sample.read(conn, change, to_sample, has_skips=total.skipped > 0)
        reasons = await ineligible(grouped)
        again = 0 if change.is_rule else await reselected.count(conn, change.spec, subject.filter)

    planned = replace(total, unchecked=unchecked, prefetched=prefetched_jobs)
    new_plan = Plan.make(subject, planned, situation.now, (plan_limits or PlanLimits()).minutes)
    if change.filter is not None:  # an undo gains no jobs, and so needs no bound
        bound = replace(bound.including(grouped.bound), counted_at=situation.began_at)
        new_plan = replace(new_plan, bound=bound)
    summary: Preview = {
        "op_kind": subject.op_kind,
        "filter": subject.filter.to_json(),
        "spec": masked_spec(subject.spec),
        "total_matched": total.jobs,
        "noop": total.noop,
        "skipped": total.skipped,
        "consequences": [],
        "descendants": descendants,
        "unchecked": unchecked,
        "prefetched": prefetched_jobs,
        "reselected": again,
        "sample": first_jobs,
        "breakdown": {
            dimension: dict(list(grouped.by(dimension).items())[:BREAKDOWN_MAX_VALUES])
            for dimension in groups.DIMENSIONS
        },
        "moves": queue_moves,
        "times": times.of_groups([] if has_estimated_skips else changing),
        "ineligible": reasons,
        "uncounted_states": [],
        "estimate": estimate(situation.rate_per_s, total.changing),
        "cost": "index",
        "costs": [],
        "requires_allow_all": False,
        "warnings": [],
        "plan_token": plan.seal(new_plan, situation.secret) if situation.secret else None,
        "plan_expires_at": new_plan.expires_at if situation.secret else None,
    }
    return Tally(summary, change, jobs, counted, changing, why, situation)


async def _count_for_policy(
    conn: Connection, subject: PlanSubject, change: Change, jobs: Candidates, situation: Situation
) -> tuple[int | None, str | None]:
    """Return the descendants that a policy or an erasure counts, and why they need approval."""
    if not (situation.has_policy or change.spec.erases_records):
        return None, None
    descendants = await count_descendants(conn, subject, jobs.read)
    if change.is_rule or not situation.has_policy:
        return descendants, None
    return descendants, await indirect_stops.reason(conn, subject, jobs, descendants)
