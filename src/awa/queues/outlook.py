"""When the jobs of a queue will start. The console, the commands and the doctor all show this.

`outlooks` reads who serves each queue, and sorts its available jobs into those that wait in line
for a slot and those that others pass. Estimates divide the line by the rate of recent starts.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any, Final, Literal, TypeAlias, TypedDict

from awa.core.checks import PRIORITY_DEFAULT
from awa.core.db import run
from awa.core.db.reading import Query, clock_query, run_queries
from awa.core.db.run import Connection, Row
from awa.core.engine.observing import statistics
from awa.core.engine.working import runtimes
from awa.core.query.finding import sample
from awa.core.units.formatting import ZERO, Bound, Count, total
from awa.queues.backlog import Backlog, earliest
from awa.queues.rates import Flow, expected_starts, flow, wait_for_rate_s
from awa.queues.slots import Slots, SlotUse

# The share of each claim that awa.claim gives to lanes raised by ageing.
AGED_SHARE: Final = 0.2
# Rules are evaluated for a sample of the longest queues. In the others, jobs count as held when a
# worker or the leader has parked them.
RULED_SAMPLE_JOBS: Final = 10_000
RULED_MAX_QUEUES: Final = 20

Reason: TypeAlias = Literal["held", "unknown_kind", "blocked", "leaving", "fair", "concurrency_key"]
"""Why other jobs pass an available job. A rule cancels or moves the jobs that are `leaving`."""
Obstacle: TypeAlias = Literal[
    "paused", "no_worker", "paused_release", "max_running", "rate", "shared_slots", "busy"
]
"""The cause that stops all jobs of a queue. `busy`: no job in its slots has ended lately."""

STOPPING: Final = frozenset({"paused", "no_worker", "paused_release"})
"""The obstacles that last until somebody acts."""
# Jobs with these reasons don't start in this queue as things stand.
_NOT_STARTING: Final[tuple[Reason, ...]] = ("blocked", "held", "unknown_kind", "leaving")


class Outlook(Slots, Flow):
    """The slots and rates of a queue, and what they mean for its available jobs.

    Attributes:
        obstacle: What holds back the queue's jobs now. It is a `Reason` if none can start.
        held_by: The queue's limit that is reached: "max_running" or "rate".
        runnable: The jobs that workers will get to without anybody's help.
        runnable_age_s: How long the oldest of them has waited.
        not_runnable: The other available jobs.
        passed: The jobs that a new job doesn't wait for, by reason.
        passed_kinds: The kinds that none of its workers knows, with the `jobs` that were seen in
            its lanes, and `since` when they have waited.
        ahead: The jobs that start before a new job with the default priority.
        starts_in_s: When such a job would start.
        expected_per_s: The starts that the estimates assume, or 0 if there is no basis for any.
    """

    obstacle: Obstacle | Reason | None
    held_by: str | None
    runnable: Count
    runnable_age_s: float
    not_runnable: Count
    passed: dict[Reason, Count]
    passed_kinds: list[Row]
    ahead: Count
    starts_in_s: float | None
    expected_per_s: float


class Place(TypedDict):
    """Where a job is in the line of its queue.

    Attributes:
        reason: Why it isn't in line although it is in a lane.
        ahead: The jobs that start before it, or None if it isn't in line.
        starts_in_s: When it will start, or None if there is no basis for an estimate.
        overtakes: Whether ageing lets it pass jobs with a higher priority.
        is_overtaken: Whether ageing lets jobs with a lower priority pass it.
    """

    reason: Reason | None
    ahead: Count | None
    starts_in_s: float | None
    overtakes: bool
    is_overtaken: bool


@dataclass(frozen=True, slots=True)
class _Group:
    """Jobs in the lanes of a queue that will be treated alike."""

    priority: int
    kind: str
    jobs: Count
    oldest: datetime | None
    reason: Reason | None = None
    is_before: bool = True  # the job that was asked about, or else a new job
    is_job: bool = False


async def outlooks(conn: Connection, backlogs: Mapping[str, Backlog]) -> dict[str, Outlook]:
    """Return the outlook of each queue. The caller sets the time limit."""
    if not backlogs:
        return {}
    facts = await _read(conn, backlogs)
    return {name: _outlook(name, backlog, facts) for name, backlog in backlogs.items()}


async def of_job(
    conn: Connection, queue: str, backlog: Backlog, job_id: int
) -> tuple[Outlook, Place]:
    """Return the outlook of a queue, and the place of one of its jobs."""
    facts = await _read(conn, {queue: backlog}, job_id)
    outlook = _outlook(queue, backlog, facts)
    groups = _groups(queue, backlog, facts)
    job = next((group for group in groups if group.is_job), None)
    if job is None or job.reason:
        reason = job.reason if job else None
        return outlook, Place(
            reason=reason, ahead=None, starts_in_s=None, overtakes=False, is_overtaken=False
        )
    before = [g for g in groups if g.is_before or g.priority != job.priority]
    return outlook, _place(
        job.priority, before, facts["controls"][queue], outlook["expected_per_s"]
    )


def needs_slots(outlook: Outlook) -> bool:
    """Return whether some jobs of a queue wait for nothing but a slot."""
    return outlook["runnable"].jobs > outlook["passed"].get("concurrency_key", ZERO).jobs


def in_line(outlook: Outlook) -> int:
    """Return the number of jobs that later jobs of their priority have to wait for."""
    aside = (jobs for reason, jobs in outlook["passed"].items() if reason not in _NOT_STARTING)
    return outlook["runnable"].jobs - total(aside).jobs


async def _read(
    conn: Connection, backlogs: Mapping[str, Backlog], job_id: int | None = None
) -> dict[str, Any]:
    names = list(backlogs)
    kinds = list({(name, lane["kind"]) for name in names for lane in backlogs[name].lanes})
    pairs = {"kind_queues": [name for name, _ in kinds], "kinds": [kind for _, kind in kinds]}
    running = {"runtimes": None, "looked_max": runtimes.RUNNING_SCAN_MAX_ROWS}
    recent = {"queues": names, "since_s": statistics.NOW_S}
    queries: dict[str, Query[Any]] = {
        "now": clock_query(),
        "controls": Query("queues/controls", {"queues": names}, _by_queue),
        "servers": Query("queues/servers", {"queues": names, **pairs}, _by_queue),
        "unclaimed": Query("queues/unclaimed_kinds", {"queues": names}, _by_queue),
        "workers": Query("queues/worker_slots", {}, list),
        "running": Query("engine/running", running, list),
        "rates": statistics.sums("queue", None, statistics.NOW_S),
        "recent": Query("queues/recent_activity", recent, _lists_by_queue),
        "fresh": statistics.freshness(),
    }
    facts = await run_queries(conn, queries)
    facts["slots"] = SlotUse(facts["workers"], facts["running"])
    facts["samples"] = await _samples(conn, backlogs, facts["controls"], job_id)
    return facts


def _by_queue(rows: list[Row]) -> dict[str, Row]:
    return {row["queue"]: row for row in rows}


def _lists_by_queue(rows: list[Row]) -> dict[str, list[Row]]:
    lists = defaultdict(list)
    for row in rows:
        lists[row["queue"]].append(row)
    return lists


async def _samples(
    conn: Connection,
    backlogs: Mapping[str, Backlog],
    controls: Mapping[str, Row],
    job_id: int | None,
) -> dict[str, list[Row]]:
    """Sample the lanes in which rules or the position of a job matter."""
    ruled = [name for name in backlogs if backlogs[name].lanes and controls[name]["has_rules"]]
    ruled.sort(key=lambda name: -backlogs[name].total.jobs)
    params = {
        "queues": ruled[:RULED_MAX_QUEUES] if job_id is None else list(backlogs),
        "sample": RULED_SAMPLE_JOBS if ruled else sample.SAMPLE_JOBS,
        "job": job_id,
    }
    rows = await run.rows(conn, "queues/lane_sample", params) if params["queues"] else []
    return _lists_by_queue(rows)


def _groups(name: str, backlog: Backlog, facts: Mapping[str, Any]) -> list[_Group]:
    """Return the jobs in the lanes of a queue, with the reasons why some aren't in line."""
    groups = [
        _Group(lane["priority"], lane["kind"], sample.count_of([lane]), lane["oldest"])
        for lane in backlog.lanes
    ]
    if rows := facts["samples"].get(name):
        sample.fit(rows, total(group.jobs for group in groups))
        bound: Bound = "exact" if all(row["exact"] for row in rows) else "about"
        groups = [_sampled(row, Count(row["jobs"], bound)) for row in rows]
    unknown = facts["servers"].get(name, {}).get("unknown_kinds", ())
    return [
        replace(group, reason="unknown_kind")
        if group.kind in unknown and group.reason in (None, "fair")
        else group
        for group in groups
    ]


def _sampled(row: Row, jobs: Count) -> _Group:
    return _Group(
        row["priority"],
        row["kind"],
        jobs,
        row["oldest"],
        row["reason"],
        row["is_before"],
        row["is_job"],
    )


def _outlook(name: str, backlog: Backlog, facts: Mapping[str, Any]) -> Outlook:
    controls = facts["controls"][name]
    groups = _groups(name, backlog, facts)
    servers = facts["servers"].get(name, {})
    slots: Slots = facts["slots"].of(name, servers.get("naming", ()), servers.get("taking", ()))
    passed = _passed(backlog, groups)
    line = [group for group in groups if group.reason is None]
    runnable = total(
        [
            *(group.jobs for group in line),
            *(jobs for reason, jobs in passed.items() if reason not in _NOT_STARTING),
        ]
    )
    oldest = earliest(
        backlog.oldest_parked, *(g.oldest for g in groups if g.reason not in _NOT_STARTING)
    )
    is_stuck = _is_stuck(name, slots, facts)
    obstacle = _obstacle(
        name, slots, passed, facts, has_runnable=runnable.jobs > 0, is_stuck=is_stuck
    )
    expected_per_s = expected_starts(
        facts["recent"][name], slots["slots"], controls, facts["fresh"]
    )
    limited_s = [row["limited_s"] or 0.0 for row in facts["samples"][name]]
    least_s = max([wait_for_rate_s(runnable.jobs - 1, controls), *limited_s])
    rates = flow(runnable.jobs, facts["rates"].get(name), facts["fresh"], expected_per_s, least_s)
    if is_stuck or obstacle in STOPPING:
        expected_per_s = 0.0
        if runnable.jobs:
            rates["empty_in_s"] = rates["worked_off_in_s"] = None
    new_job = _place(PRIORITY_DEFAULT, line, controls, expected_per_s)
    return {
        **slots,
        **rates,
        "obstacle": obstacle,
        "held_by": controls["held_by"],
        "runnable": runnable,
        "runnable_age_s": max(0.0, (facts["now"] - oldest).total_seconds()) if oldest else 0.0,
        "not_runnable": total(jobs for reason, jobs in passed.items() if reason in _NOT_STARTING),
        "passed": passed,
        "passed_kinds": _unknown_kinds(groups, facts["unclaimed"].get(name, {}).get("kinds", [])),
        "ahead": new_job["ahead"] or ZERO,
        "starts_in_s": new_job["starts_in_s"],
        "expected_per_s": expected_per_s,
    }


def _passed(backlog: Backlog, groups: Iterable[_Group]) -> dict[Reason, Count]:
    """Count the jobs that aren't in line, whether they are parked or still in their lanes."""
    passed: dict[Reason, Count] = {
        "held": backlog.held,
        "blocked": backlog.blocked,
        "fair": Count(backlog.turns, backlog.total.bound) if backlog.turns else ZERO,
        "concurrency_key": Count(backlog.parked.jobs - backlog.blocked.jobs, backlog.parked.bound),
    }
    for group in groups:
        if group.reason:
            passed[group.reason] = passed.get(group.reason, ZERO) + group.jobs
    return {reason: jobs for reason, jobs in passed.items() if jobs.jobs}


def _unknown_kinds(groups: Iterable[_Group], unclaimed: list[str]) -> list[Row]:
    """Count the jobs of unknown kinds. An `unclaimed` kind may be parked, or not in the sample."""
    jobs = Counter(dict.fromkeys(unclaimed, 0))
    since: dict[str, datetime | None] = dict.fromkeys(unclaimed)
    for group in groups:
        if group.reason == "unknown_kind" or group.kind in unclaimed:
            jobs[group.kind] += group.jobs.jobs
            since[group.kind] = earliest(since.get(group.kind), group.oldest)
    return [{"kind": kind, "jobs": n, "since": since[kind]} for kind, n in jobs.most_common()]


def _is_stuck(name: str, slots: Slots, facts: Mapping[str, Any]) -> bool:
    """Return whether a queue has no room, and none of the jobs that take it up has ended lately.

    The starts of the last minute then say nothing about the next start.
    """
    if facts["controls"][name]["held_by"] == "max_running":
        occupants = [name]
    elif slots["slots"] and not slots["free_slots"]:
        occupants = list(slots["shared_with"])
        if name in facts["slots"].running_queues:
            occupants.append(name)
    else:
        return False
    rates = [facts["rates"].get(queue, {}) for queue in occupants]
    ends = ("completed", "failed", "retried", "cancelled")
    return facts["fresh"].is_known and not any(rate.get(end) for rate in rates for end in ends)


def _obstacle(
    name: str,
    slots: Slots,
    passed: Mapping[Reason, Count],
    facts: Mapping[str, Any],
    *,
    has_runnable: bool,
    is_stuck: bool,
) -> Obstacle | Reason | None:
    """Return the first thing that has to change before a job of the queue can start."""
    controls = facts["controls"][name]
    if controls["paused"]:
        return "paused"
    if not slots["workers"]:
        return "no_worker"
    if facts["servers"][name]["is_release_paused"]:
        return "paused_release"
    if not has_runnable:
        return next((reason for reason in _NOT_STARTING if reason in passed), None)
    if controls["held_by"]:
        return "max_running" if controls["held_by"] == "max_running" else "rate"
    if slots["shared_with"] and not slots["free_slots"]:
        return "shared_slots"
    return "busy" if is_stuck else None


def _place(priority: int, others: Iterable[_Group], controls: Row, per_s: float) -> Place:
    """Return the place of a job behind those of the others that have its priority."""
    aged = controls["aged"]
    line = [group for group in others if group.reason is None]
    ahead = total(group.jobs for group in line if group.priority <= priority)
    # Lanes that ageing has raised get a share of each claim.
    if priority in aged:
        peers = sum(group.jobs.jobs for group in line if group.priority == priority)
        starts = min(ahead.jobs, peers / AGED_SHARE)
    else:
        raised = sum(g.jobs.jobs for g in line if g.priority > priority and g.priority in aged)
        starts = min(ahead.jobs + raised, ahead.jobs / (1 - AGED_SHARE))
    overtakes = bool(per_s) and starts < ahead.jobs
    least_s = wait_for_rate_s(round(starts), controls)
    return Place(
        reason=None,
        ahead=Count(round(starts), "about") if overtakes else ahead,
        starts_in_s=max(starts / per_s, least_s) if per_s else None,
        overtakes=overtakes,
        is_overtaken=bool(per_s) and starts > ahead.jobs,
    )
