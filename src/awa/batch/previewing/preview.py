"""Count and sample the jobs that an operation would change, before it is submitted.

A preview uses the same filter compiler and the same eligibility rules as the scan. It changes and
locks nothing, so workers may take some of the jobs before the operation starts. Its counts are
exact, which is why a plan token can bind a submission to them.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import zip_longest
from typing import Any, Final, cast

from awa.batch.consequences.change import Change
from awa.batch.gates import approval
from awa.batch.kinds import other_states
from awa.batch.kinds.base import Kind
from awa.batch.kinds.cancel import Cancel
from awa.batch.kinds.effects import Effect
from awa.batch.previewing import consequence_counts as cases
from awa.batch.previewing import consequence_words as words
from awa.batch.previewing import (
    groups,
    indirect_stops,
    left_out,
    limit,
    lists,
    moves,
    not_waiting,
    older_leader,
    overlaps,
    relatives,
    sample,
    still_open,
    still_starting,
    times,
)
from awa.batch.records.parts import refuse_old_ids, total
from awa.batch.rows import Estimate, FilterCost, Preview
from awa.batch.selecting import missing_step, plan, unchecked
from awa.batch.selecting.candidates import (
    Candidates,
    Counts,
    candidates,
    count_of,
    matching,
    values_after,
)
from awa.batch.selecting.plan import Bound, ParsedOperation, PlanSubject
from awa.core.db import run
from awa.core.db.errors import Failure, classify
from awa.core.db.run import Connection, Row
from awa.core.errors import AwaError
from awa.core.fleet import controls
from awa.core.fleet.gather import (
    Databases,
    Gathered,
    as_databases,
    as_only,
    borrowed,
    gather,
    is_fleet,
    is_member,
    named_errors,
    only,
)
from awa.core.query.advising import remarks
from awa.core.query.filter import LARGE_ARGS_WARNING, JobFilter
from awa.core.query.finding import causes
from awa.core.query.redaction.stored_filters import masked_spec
from awa.core.query.sql import compile_filter
from awa.core.settings import PlanLimits
from awa.core.states import JobState
from awa.core.units.formatting import quantity, size
from awa.toolkit.fleet import Target
from awa.toolkit.hints import for_database
from awa.toolkit.merge import values

RECENT_OPERATIONS: Final = 200
# Smaller operations spend most of their time on starting and ending.
MEASURED_MIN_JOBS: Final = 1_000
# The rate of a small server, used until an operation has run here.
ASSUMED_PER_S: Final = 20_000.0


async def estimate(conn: Connection, op_kind: str, jobs: int) -> Estimate:
    """Estimate the duration for a number of jobs, from what this database did last."""
    params = {"op_kind": op_kind, "recent": RECENT_OPERATIONS, "min_jobs": MEASURED_MIN_JOBS}
    measured = await run.value(conn, "running/latest_rate", params)
    rate = measured or ASSUMED_PER_S
    return {
        "duration_s": round(jobs / rate, 3),
        "rate_per_s": round(rate, 1),
        "measured": measured is not None,
    }


BREAKDOWN_MAX_VALUES: Final = 100
INELIGIBLE_MAX_MS: Final = 500
PREVIEW_MAX_MS: Final = 60_000
_RUNNING_STAY: Final = (
    "Some of the matching jobs are running or between attempts. A job that is running isn't "
    "cancelled, and keeps retrying if it fails."
)
MISSES_RUNNING: Final = f"{_RUNNING_STAY} To cancel such jobs too, add --running."
# An item with its index entry, and the room that its page keeps free for the update.
ITEM_BYTES: Final = 380
LARGE_MIN_JOBS: Final = 100_000


@dataclass(frozen=True, slots=True)
class Part:
    """The preview of one database, whose consequences aren't in words yet."""

    summary: Preview
    change: Change
    jobs: Candidates
    counted: list[cases.Counted]
    findings: Sequence[str] = ()
    """The kind's own warnings, whose numbers can't be added to the numbers of other databases."""
    why: str | None = None
    """Why it needs an approval, if the reason depends on the selected jobs."""
    of_queues: Sequence[str] = ()
    """Why the jobs would wait in their new queues."""
    of_workers: str | None = None
    """The warning that workers keep starting the jobs."""

    def having(self, **fields: Any) -> "Part":
        """Return the part with other values in its preview."""
        return replace(self, summary=cast("Preview", self.summary | fields))


async def preview(target: Target, op_kind: str, filter: Any, spec: Any, **limits: Any) -> Preview:
    """Count and sample the jobs that the operation would change now.

    An empty filter is allowed. `ineligible` counts by state the jobs that match but can't be
    changed. `uncounted_states` has the states that weren't counted, and it is then None instead
    of empty. `plan_token` is None for a database role that may not submit. Raises `ValidationError`
    as `submit` does, and `TooSlow`.
    """
    preview_filter = partial(preview_jobs, target, op_kind, spec=spec, with_policy=True, **limits)
    return await lists.previewed(target, filter, preview_filter)


async def preview_jobs(
    target: Target,
    op_kind: str,
    filter: Any,
    spec: Any,
    *,
    is_subset: bool = False,
    max_jobs: int | None = None,
    with_policy: bool = False,
    masked_filter: Mapping[str, Any] | None = None,
    **limits: Any,
) -> Preview:
    """As `preview`, by default without the approval policy.

    A subset leaves out databases on purpose. With `rule`, the consequences are computed for a rule
    with this spec. If the reader may only see the `masked_filter`, suggested commands use that,
    and no warning is about the values of the filter.
    """
    with named_errors(next(iter(as_databases(target)))):  # as the errors of a submission
        operation = ParsedOperation.parse(op_kind, filter, spec)
    warnings = []
    async with borrowed(target) as databases:
        refuse_old_ids(databases, operation.filter)
        parts = (await gather(databases, partial(preview_part, operation, **limits))).check()
        if not is_subset and any(part.summary["skipped"] for part in parts.results.values()):
            warnings += await missing_step.check(databases, operation)
        search = operation.filter if masked_filter is None else None
        summary = await whole_preview(
            databases, parts, search, is_subset=is_subset, max_jobs=max_jobs
        )
    from_step = getattr(operation.spec, "from_step", None)  # no other command repeats a step
    if advice := operation.spec.advice_for(summary["ineligible"] or {}):
        warnings.append(advice)
    elif summary["ineligible"] and not (
        summary["total_matched"] or limits.get("rule") or from_step
    ):
        shown_filter = masked_filter or summary["filter"]
        warnings.append(other_states.warning(op_kind, shown_filter, summary["ineligible"]))
    if isinstance(operation.spec, Cancel) and JobState.FAILED in (summary["ineligible"] or ()):
        warnings.append(left_out.FAILED_CAN_RESTART)
    if search is not None:
        warnings += lists.warnings(search, summary.get("unmatched"))
    summary["warnings"] = warnings + summary["warnings"]
    return await with_approval(target, summary, parts, with_policy=with_policy)


async def whole_preview(
    target: Target,
    gathered: Gathered[Part],
    search: JobFilter | None,
    *,
    is_subset: bool = False,
    max_jobs: int | None = None,
) -> Preview:
    """Add up the parts of an operation, an undo or a continuation, with the warnings that all get.

    `search` is the search of this request. A continuation has none.
    """
    databases = as_databases(target)
    parts = gathered.check().results
    name_check = await remarks.check(databases, search, without=databases.keys() - parts.keys())
    if name_check.matches_nothing:  # so there was nothing to count
        for name, part in parts.items():
            parts[name] = part.having(ineligible={}, uncounted_states=[])
    if max_jobs:
        parts.update(await _limited(databases, parts, max_jobs))
    summary = added_up(gathered)
    queue_warnings = remarks.by_database({name: part.of_queues for name, part in parts.items()})
    warnings = queue_warnings + name_check.remarks
    if is_fleet(databases) and not is_subset:
        warnings = await _unlisted_warnings(databases, summary) + warnings
    # An undo doesn't count the jobs that are too large for its search.
    if search and not summary["unchecked"] and not summary.get("undo_of"):
        warnings = [text for text in warnings if text != LARGE_ARGS_WARNING]
    are_held = any(part.change.spec.name == "hold" for part in parts.values())
    warnings += unchecked.warnings(summary["unchecked"], are_held=are_held)
    warnings += dict.fromkeys(part.of_workers for part in parts.values() if part.of_workers)
    return summary | {"warnings": warnings + summary["warnings"]}


async def _limited(
    databases: Databases, parts: Mapping[str, Part], max_jobs: int
) -> dict[str, Part]:
    """Return the parts that exceed their share of a limit, with the consequences of that share."""
    totals = {name: part.summary["total_matched"] for name, part in parts.items()}
    shares = limit.shares(max_jobs, totals)
    exceeded = {name: share for name, share in shares.items() if share and share < totals[name]}

    async def recount(name: str, conn: Connection) -> Part:
        part = parts[name]
        share = exceeded[name]
        async with part.jobs.reading(conn, PREVIEW_MAX_MS, "nothing was changed"):
            counted = await limit.recounted(conn, part.change, part.jobs, part.counted, share)
        return replace(part, counted=counted)

    return (await gather(only(databases, exceeded), recount)).check().results if exceeded else {}


async def preview_part(
    operation: ParsedOperation,
    database: str,
    conn: Connection,
    *,
    plan_limits: PlanLimits | None = None,
    max_ms: int = PREVIEW_MAX_MS,
    rule: Kind | None = None,
    among: str | None = None,
) -> Part:
    """Preview an operation in one database. A continuation selects only `among` some ids."""
    predicate = compile_filter(operation.filter)
    warnings: list[str] = []
    cause_warnings = await causes.merged_errors(conn, operation.filter)
    job_filter = operation.filter
    unmatched = None
    jobs = matching(operation.spec, job_filter).only(among)
    if jobs.search:
        async with jobs.reading(conn, max_ms, "nothing was changed"):
            jobs = await jobs.narrowed(conn, with_unchecked=True)
    unchecked_count = 0
    if operation.filter.compares_args:
        async with jobs.reading(conn, max_ms, "nothing was changed"):
            unchecked_count = await unchecked.count(conn, operation.filter, jobs.jobs, jobs.params)
    if operation.filter.has_list and among is None:
        async with jobs.reading(conn, max_ms, "nothing was changed"):
            job_filter, unmatched, unfinished = await lists.look_up(
                conn, operation.filter, jobs.jobs, jobs.params
            )
        warnings += unfinished
        if job_filter.ids is not None:
            jobs = matching(operation.spec, job_filter)
    ineligible = left_out.LeftOut(conn, operation.spec, operation.filter, among)
    part = await preview_candidates(
        conn,
        operation.subject,
        Change(rule or operation.spec, operation.filter, is_rule=rule is not None),
        candidates(operation.spec, job_filter).only(among)
        if operation.spec.jobs.comparison
        else jobs,
        lambda _: ineligible.running(),
        plan_limits=plan_limits,
        max_ms=max_ms,
        findings=partial(operation.spec.findings, partial(jobs.read, conn)),
    )
    if rule is None:
        part = await _with_other_states(conn, part, ineligible)
    costs: list[FilterCost] = [
        {"field": name, "cost": condition.cost, "note": condition.note}
        for name, condition in predicate.conditions.items()
    ]
    count = partial(rows_if_quick, conn, partial(jobs.read, conn, "previewing/relatives"))
    family_warnings = await relatives.warnings(conn, operation.spec.relatives, count)
    findings = cause_warnings + [text for text in part.findings if text not in cause_warnings]
    if among is None:  # the search of a continuation can't be widened
        findings += [] if rule else await _between_states(conn, operation.spec, job_filter)
        findings += await not_waiting.warnings(conn, operation.spec, job_filter, max_ms)
        findings += await still_open.warnings(conn, operation.spec, job_filter, max_ms)
    if is_member(database):  # a suggested command may be wrong for the jobs of the others
        findings = [for_database(text, database) for text in findings]
    part = replace(part, findings=findings + family_warnings)
    if is_member(database) and operation.spec.fleet_warning:
        warnings.append(operation.spec.fleet_warning)
    if unmatched is not None:
        part = part.having(unmatched=unmatched)
    return part.having(
        unchecked=unchecked_count,
        cost=predicate.cost,
        costs=costs,
        requires_allow_all=operation.filter.is_empty(),
        warnings=warnings + operation.spec.warnings(),
    )


async def _with_other_states(conn: Connection, part: Part, ineligible: left_out.LeftOut) -> Part:
    """Add the ineligible jobs that aren't running."""
    counts, uncounted = await ineligible.others(
        partial(rows_if_quick, conn), is_empty=not part.summary["total_matched"]
    )
    counts |= part.summary["ineligible"] or {}
    by_state = None if uncounted and not counts else dict(sorted(counts.items()))
    return part.having(ineligible=by_state, uncounted_states=sorted(map(str, uncounted)))


def added_up(gathered: Gathered[Part]) -> Preview:
    """Return the preview of all databases, in the form that `parts.py` describes."""
    parts = gathered.check().results
    previews = {name: _in_words(part.summary, as_only(part)) for name, part in parts.items()}
    if not is_fleet(parts):
        (only_preview,) = previews.values()
        return only_preview
    summary = _totals(
        {name: dict(part.summary) for name, part in parts.items()}, gathered.unreachable
    )
    for name, database_summary in summary["databases"].items():
        database_summary |= {field: previews[name][field] for field in ("consequences", "warnings")}
        database_summary["warnings"] += _approval_warnings(parts[name].why)
    return _in_words(summary, parts)


def _in_words(summary: Preview, parts: Mapping[str, Part]) -> Preview:
    """Return a preview with the consequences and the findings of these parts."""
    findings = remarks.by_database({name: part.findings for name, part in parts.items()})
    counted = [case for part in parts.values() for case in part.counted]
    change = next(iter(parts.values())).change
    if summary["total_matched"] >= LARGE_MIN_JOBS and not change.is_rule:
        findings.append(_record_size(summary["total_matched"]))
    if uncounted := summary["uncounted_states"]:
        findings.append(left_out.warning(uncounted))
    warnings = moves.warnings(summary["moves"]) + summary["warnings"] + findings
    return words.added_to(summary | {"warnings": warnings}, change, counted)


def _record_size(jobs: int) -> str:
    """Say how much space the items of an operation take. Only the leader knows for how long."""
    return (
        f"The operation's record takes about {ITEM_BYTES} bytes for each job, or "
        f"{size(jobs * ITEM_BYTES)} for {quantity(jobs)}. It is kept for 90 days, unless the "
        "leader has another AWA_BATCH_OP_RETENTION_DAYS."
    )


def _totals(parts: dict[str, Row], unreachable: dict[str, str]) -> Preview:
    rows = list(parts.values())
    tokens = {name: part.pop("plan_token") for name, part in parts.items()}
    samples = [[job | {"database": name} for job in part["sample"]] for name, part in parts.items()]
    interleaved_samples = [job for jobs in zip_longest(*samples) for job in jobs if job]
    estimates = values(rows, "estimate")
    is_complete = len(values(rows, "ineligible")) == len(rows)
    totals = {
        "total_matched": total(rows, "total_matched"),
        "noop": total(rows, "noop"),
        "skipped": total(rows, "skipped"),
        "unchecked": total(rows, "unchecked"),
        "descendants": total(rows, "descendants"),
        "sample": sorted(interleaved_samples[: sample.SAMPLE_ROWS], key=lambda job: job["id"]),
        "breakdown": {
            dimension: dict(Counter(counts).most_common(BREAKDOWN_MAX_VALUES))
            for dimension, counts in total(rows, "breakdown").items()
        },
        "moves": moves.added_up({name: part["moves"] for name, part in parts.items()}),
        "times": times.added_up(values(rows, "times")),
        "ineligible": total(rows, "ineligible") or ({} if is_complete else None),
        "uncounted_states": sorted({state for row in rows for state in row["uncounted_states"]}),
        "estimate": {
            "duration_s": max(values(estimates, "duration_s")),
            "rate_per_s": total(estimates, "rate_per_s"),
            "measured": all(values(estimates, "measured")),
        },
        "warnings": list(dict.fromkeys(text for row in rows for text in row["warnings"])),
        "plan_token": plan.fleet_token(tokens) if all(tokens.values()) else None,
        "plan_expires_at": min(values(rows, "plan_expires_at"), default=None),
        "databases": parts,
        "unreachable": unreachable,
    }
    if reports := [row.pop("unmatched") for row in rows if "unmatched" in row]:
        totals["unmatched"] = lists.merged(reports, is_complete=not unreachable)
    return cast("Preview", rows[0] | totals)


async def with_approval(
    target: Target, summary: Preview, parts: Gathered[Part], *, with_policy: bool
) -> Preview:
    """Return a preview with a warning if the operation would wait for an approval.

    It gives one reason: the policy's for the whole operation, or else the first part's.
    """
    why = await policy_reason(target, summary) if with_policy else None
    why = why or next((part.why for part in parts.results.values() if part.why), None)
    return summary | {"warnings": summary["warnings"] + _approval_warnings(why)}


async def policy_reason(target: Target, summary: Preview) -> str | None:
    """Return why the policy requires an approval of a previewed operation, or None."""
    unreachable = summary.get("unreachable", ())
    reachable = {
        name: borrow for name, borrow in as_databases(target).items() if name not in unreachable
    }
    descendants = summary["descendants"] or 0
    subject = approval.PolicySubject(
        summary["op_kind"], summary["filter"], summary["spec"], summary.get("undo_of")
    )
    jobs = summary["total_matched"] + descendants
    why = await approval.reason_for(reachable, subject, jobs, uncounted=unreachable)
    if why and descendants:
        return f"{why}, counting {quantity(descendants, 'descendant')}"
    return why


def _approval_warnings(why: str | None) -> list[str]:
    return [f"Somebody else must approve this operation, because {why}."] if why else []


def about_running(summary: Preview) -> list[str]:
    """Return the preview's advice to add `--running`, after the databases that it applies to."""
    parts = summary.get("databases") or as_only(summary)
    affected = [name for name, part in parts.items() if MISSES_RUNNING in part["warnings"]]
    return remarks.by_database({name: [MISSES_RUNNING] for name in affected})


def with_limit(summary: Preview, max_jobs: int | None) -> Preview:
    """Return a preview with a warning if `max_jobs` keeps some of its jobs from changing."""
    if max_jobs is None or max_jobs >= summary["total_matched"]:
        return summary
    allowed = f"only {max_jobs:,}" if max_jobs > 0 else "none"
    warning = f"The operation's limit allows {allowed} of these jobs to change."
    return summary | {"warnings": [warning, *summary["warnings"]]}


async def _unlisted_warnings(databases: Databases, summary: Preview) -> list[str]:
    gathered = await gather(
        only(databases, summary["databases"]), lambda _, conn: controls.read(conn)
    )
    return [
        f"The database {name} belongs to the fleet but isn't listed, so its jobs are left out."
        for name in controls.dropped(gathered.results, databases)
    ]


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
) -> Part:
    """Preview an operation over these jobs.

    `ineligible` receives the reasons that the count has found already, and returns all of them.
    """
    async with jobs.reading(conn, max_ms, "nothing was changed"):
        counted_at = await run.value(conn, "db/now")
        grouped = await groups.read(conn, change, jobs, hints=jobs.before_comparison is None)
        count = grouped.count
        counted = await cases.count(conn, change, jobs, grouped.by("hints"), count.jobs)
        count = replace(count, skipped=cases.skipped(counted, count))
        bound = replace(grouped.bound, counted_at=counted_at)
        bound = Bound() if change.filter is None else bound  # an undo gains no jobs
        token, token_expires_at = await plan.make(
            conn, subject, count, bound, plan_limits or PlanLimits()
        )
        has_policy = await approval.policy(conn) is not None
        descendants = await relatives.descendants(conn, subject, jobs.read) if has_policy else None
        why = None
        if descendants is not None and not change.is_rule:
            why = await indirect_stops.reason(conn, subject, jobs, descendants)
        # So many jobs were sampled that looking up each would take too long.
        is_sampled = any(
            case.is_estimate and case.jobs and case.applied.case.skips for case in counted
        )
        unskipped = (
            jobs if is_sampled else await groups.without_skipped(conn, change, jobs, counted)
        )
        unskipped_groups = (
            grouped
            if unskipped is jobs
            else await groups.read(conn, change, unskipped, hints=False)
        )
        queue_moves = await moves.read(conn, change, unskipped_groups.changing)
        # An edit marks the jobs that it skips.
        to_sample = jobs if change.spec.changes_args else unskipped
        first_jobs = await sample.read(conn, change, to_sample, has_skips=count.skipped > 0)
        duration = await estimate(conn, subject.op_kind, count.changing)
        warnings = await findings() if findings else []
        warnings += await _several_ticks(conn, change, jobs)
        warnings += await older_leader.warnings(conn, change, jobs)
        reasons = await ineligible(grouped.ineligible)
        of_workers = await still_starting.warning(
            conn, change, jobs, unskipped_groups.changing, partial(rows_if_quick, conn)
        )
    if not change.is_rule:
        warnings += await _about_freeze(conn)
    warnings = await overlaps.warnings(conn, change, jobs) + warnings
    new_queues = [subject.spec.get("queue"), *(move["to_queue"] for move in queue_moves)]
    queue_warnings = await about_queues(conn, new_queues)
    if _misses_running(change, grouped, reasons):
        warnings.append(MISSES_RUNNING if jobs.among is None else _RUNNING_STAY)
    summary: Preview = {
        "op_kind": subject.op_kind,
        "filter": subject.filter.to_json(),
        "spec": masked_spec(subject.spec),
        "total_matched": count.jobs,
        "noop": count.noop,
        "skipped": count.skipped,
        "consequences": [],
        "descendants": descendants,
        "unchecked": 0,
        "sample": first_jobs,
        "breakdown": {
            dimension: dict(list(grouped.by(dimension).items())[:BREAKDOWN_MAX_VALUES])
            for dimension in groups.DIMENSIONS
        },
        "moves": queue_moves,
        "times": times.of_groups([] if is_sampled else unskipped_groups.changing),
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
    return Part(summary, change, jobs, counted, warnings, why, queue_warnings, of_workers)


async def _about_freeze(conn: Connection) -> list[str]:
    freeze = await run.row(conn, "controlling/present_hold")
    if freeze is None:
        return []
    reason = f" (“{freeze['reason']}”)" if freeze["reason"] else ""
    fact = f"{freeze['held_by']} froze all operations{reason}."
    return [f"{fact} This one will wait until they are unfrozen."]


async def about_queues(conn: Connection, queues: Iterable[str | None]) -> list[str]:
    """Return why jobs that are put into these queues would wait there."""
    names = list(dict.fromkeys(filter(None, queues)))[: moves.WARNINGS_MAX_COUNT]
    return [text for name in names for text in await remarks.about_target(conn, name)]


def _misses_running(change: Change, grouped: groups.Groups, ineligible: Counts | None) -> bool:
    """Return whether the option `running` would catch jobs that run now or are between attempts."""
    job_filter = change.filter
    spec = change.spec
    if job_filter is None or change.is_rule or JobState.RUNNING not in spec.eligible - spec.states:
        return False
    if job_filter.state or (job_filter.states and JobState.RUNNING not in job_filter.states):
        return False
    return JobState.RUNNING in (ineligible or ()) or any(
        group["has_run"] and group["timing"] != "waiting" for group in grouped.changing
    )


async def _between_states(conn: Connection, spec: Kind, job_filter: JobFilter) -> list[str]:
    """Warn about the jobs that a search for a state misses, because retries pass through three."""
    searched_states = {job_filter.state} if job_filter.state else set(job_filter.states or JobState)
    missed_states = {JobState.AVAILABLE, JobState.RUNNING, JobState.RETRYABLE} - searched_states
    means_retries = JobState.RETRYABLE in searched_states and JobState.AVAILABLE in spec.states
    if not (missed_states and (means_retries or getattr(spec, "running", False))):
        return []
    wider = {
        "state": None,
        "states": sorted(missed_states),
        "attempt_gte": job_filter.attempt_gte or 1,
    }
    jobs = matching(Cancel(running=True), job_filter.model_copy(update=wider))
    rows = await rows_if_quick(conn, partial(jobs.read, conn, jobs.counts))
    count = None if rows is None else count_of(rows)[0].jobs
    # Without any state, the search would also select scheduled or ended jobs.
    states = ",".join(sorted(searched_states | (missed_states & spec.states)))
    terms = f"state:{states}" if job_filter.attempt_gte else f"attempt:>=1 state:{states}"
    text = (
        f"The state in the search leaves out {quantity(count) if count else 'any jobs'} in an "
        "attempt or between attempts."
    )
    if missed_states & spec.states:
        text += f" To select such jobs too, replace it with {terms}."
    return [] if count == 0 else [text]


async def _several_ticks(conn: Connection, change: Change, jobs: Candidates) -> list[str]:
    """Warn if the jobs that run again include several ticks of one schedule."""
    effects = change.spec.effects
    if not effects & (Effect.RERUNS | Effect.RESTORES):
        return []
    fragments = {"after": values_after(change)}
    reruns = Effect.RERUNS in effects
    (ticks,) = await jobs.read(conn, "previewing/several_ticks", fragments, reruns=reruns)
    if not ticks["schedules"]:
        return []
    text = (
        f"This selects several ticks of the same schedule: {quantity(ticks['jobs'])} of "
        f"{quantity(ticks['schedules'], 'schedule')}, up to {ticks['most']:,} of one. Each of them "
        "runs."
    )
    is_continuation = change.filter is not None and jobs.among is not None
    if not is_continuation:
        text += " If only the latest tick is needed, narrow the search with age:, such as age:<1d."
    return [text]


async def rows_if_quick(
    conn: Connection, read: Callable[[], Awaitable[list[Row]]]
) -> list[Row] | None:
    """Return the rows, or None if reading them takes longer than half a second."""
    try:
        async with conn.transaction(force_rollback=True):  # which restores the caller's time limit
            await run.row(conn, "batch/bounds", {"statement_ms": INELIGIBLE_MAX_MS})
            return await read()
    except AwaError as error:
        if classify(error) is Failure.TRY_AGAIN:
            return None
        raise
