"""Count and sample a given set of jobs in one database, for an operation or an undo."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace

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
from awa.core.db.run import Connection, Row
from awa.core.query.redaction.stored_filters import masked_spec
from awa.core.settings import PlanLimits


@dataclass(frozen=True, slots=True)
class _Totals:
    """The counts of a change: in all, by group and by consequence."""

    count: plan.Count
    grouped: groups.Groups
    counted: list[cases.Counted]

    @property
    def has_estimated_skips(self) -> bool:
        """True if skips were found in a sample, because looking up each job would take too long."""
        return any(
            case.is_estimate and case.jobs and case.applied.case.skips for case in self.counted
        )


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
    """Count these jobs, and sign the counts as a plan token.

    `ineligible` receives the counted groups, and returns the other jobs by reason. `claimed` are
    the jobs that workers may hand back.
    """
    async with jobs.reading(conn, max_ms, "nothing was changed"):
        prefetched_jobs, bound = await prefetched.count(conn, claimed)
        totals = await _totals(conn, change, jobs)
        situation = await Situation.read(conn, subject.op_kind)
        descendants, why = await _count_for_policy(conn, subject, change, jobs, situation)
        unskipped, changing = await _without_skipped(conn, change, jobs, totals)
        queue_moves = await moves.read(conn, change, changing)
        # An edit marks the jobs that it skips.
        to_sample = jobs if change.spec.changes_args else unskipped
        first_jobs = await sample.read(conn, change, to_sample, has_skips=totals.count.skipped > 0)
        reasons = await ineligible(totals.grouped)
        again = 0 if change.is_rule else await reselected.count(conn, change.spec, subject.filter)

    planned = replace(totals.count, unchecked=unchecked, prefetched=prefetched_jobs)
    new_plan = Plan.make(subject, planned, situation.now, (plan_limits or PlanLimits()).minutes)
    if change.filter is not None:  # an undo gains no jobs, and so needs no bound
        new_plan = replace(new_plan, bound=bound.including(totals.grouped.bound))
    summary: Preview = {
        "op_kind": subject.op_kind,
        "filter": subject.filter.to_json(),
        "spec": masked_spec(subject.spec),
        "total_matched": totals.count.jobs,
        "noop": totals.count.noop,
        "skipped": totals.count.skipped,
        "consequences": [],
        "descendants": descendants,
        "unchecked": unchecked,
        "prefetched": prefetched_jobs,
        "reselected": again,
        "sample": first_jobs,
        "breakdown": {
            dimension: dict(list(totals.grouped.by(dimension).items())[:BREAKDOWN_MAX_VALUES])
            for dimension in groups.DIMENSIONS
        },
        "moves": queue_moves,
        "times": times.of_groups([] if totals.has_estimated_skips else changing),
        "ineligible": reasons,
        "uncounted_states": [],
        "estimate": estimate(situation.rate_per_s, totals.count.changing),
        "cost": "index",
        "costs": [],
        "requires_allow_all": False,
        "warnings": [],
        "plan_token": plan.seal(new_plan, situation.secret) if situation.secret else None,
        "plan_expires_at": new_plan.expires_at if situation.secret else None,
    }
    return Tally(summary, change, jobs, totals.counted, changing, why, situation)


async def _totals(conn: Connection, change: Change, jobs: Candidates) -> _Totals:
    """Count the jobs in groups, and then those to which a consequence applies."""
    grouped = await groups.read(conn, change, jobs, hints=jobs.before_comparison is None)
    counted = await cases.count(conn, change, jobs, grouped.by("hints"), grouped.count.jobs)
    with_skips = replace(grouped.count, skipped=cases.skipped(counted, grouped.count))
    return _Totals(with_skips, grouped, counted)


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


async def _without_skipped(
    conn: Connection, change: Change, jobs: Candidates, totals: _Totals
) -> tuple[Candidates, list[Row]]:
    """Return the jobs that aren't known to be skipped, and the groups of those that change."""
    if not totals.has_estimated_skips:
        unskipped = await groups.without_skipped(conn, change, jobs, totals.counted)
        if unskipped is not jobs:
            return unskipped, (await groups.read(conn, change, unskipped, hints=False)).changing
    return jobs, totals.grouped.changing
