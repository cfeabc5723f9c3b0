"""Findings about queues and kinds: which jobs are delayed, and why."""

import json
from collections.abc import Iterator, Mapping
from datetime import datetime
from functools import partial
from typing import Any, Final

from awa import queues
from awa.core.checks import QUEUE_DEFAULT
from awa.core.command import Command
from awa.core.db import run
from awa.core.db.reading import grouped
from awa.core.db.run import Connection, Row
from awa.core.query.searching.filter_arguments import bulk_command
from awa.core.query.searching.search_text import write
from awa.core.units.formatting import format_span
from awa.monitoring.diagnosing import argument_findings, flood_findings, stall_findings
from awa.monitoring.findings import NAMES_MAX, Finding, Severity, some
from awa.rules import described_states
from awa.toolkit.hints import RUN_WORKER

# Workers often need some minutes for a burst of jobs.
LONG_WAIT_S: Final = 10 * 60
KEEPING_UP_S: Final = 60
# A job of an unknown kind becomes due from time to time, and then waits for a slot like any other.
# So a backlog that is this old is searched for such jobs.
RETURNED_WAIT_S: Final = 2
RETURNED_MAX_QUEUES: Final = 10
RETURNED_MAX_JOBS: Final = 5_000

Backlogs = Mapping[str, queues.Backlog]
Outlooks = Mapping[str, queues.Outlook]


def about_queues(facts: Mapping[str, Any], backlogs: Backlogs) -> Iterator[Finding]:
    """Report each queue whose jobs are delayed, and why. Large backlogs come first."""
    stalls = {stall.subject: stall for stall in stall_findings.about_stalls(facts, backlogs)}
    names = sorted(backlogs, key=lambda name: (-backlogs[name].total.jobs, name))
    delays = (stalls.get(name) or _delay(name, backlogs[name], facts) for name in names)
    yield from filter(None, delays)


def all_clear(facts: Mapping[str, Any], found: list[Finding]) -> Iterator[Finding]:
    """Say that the queues are fine, unless one of the other findings is about a queue."""
    urgent = [finding for finding in found if finding.severity not in (Severity.OK, Severity.NOTE)]
    outlooks: list[queues.Outlook] = list(facts["outlooks"].values())
    if any(finding.queues for finding in urgent) or any(
        outlook["obstacle"] in queues.STOPPING or outlook["runnable_age_s"] > LONG_WAIT_S
        for outlook in outlooks
    ):
        return
    if all(map(_keeps_up, outlooks)) and not any(f.severity is Severity.PROBLEM for f in urgent):
        yield Finding("queues", Severity.OK, "All queues are keeping up")
    else:
        title = f"No job has waited for a free slot for more than {format_span(LONG_WAIT_S)}"
        yield Finding("queues", Severity.OK, title)


def _keeps_up(queue: queues.Outlook) -> bool:
    """Return whether all available jobs of a queue start soon after they arrive."""
    if queue["not_runnable"].jobs or "fair" in queue["passed"] or queue["trend"] == "growing":
        return False
    left_s = queue["worked_off_in_s"]
    return left_s is not None and queue["runnable_age_s"] + left_s <= KEEPING_UP_S


def _delay(name: str, backlog: queues.Backlog, facts: Mapping[str, Any]) -> Finding | None:
    now = facts["now"]
    outlook: queues.Outlook = facts["outlooks"][name]
    oldest = format_span(backlog.age_s(now))
    waiting = f"Waiting jobs: {backlog.total.words()} in {name} (oldest {oldest})."
    finding = partial(Finding, page="queues", queues=(name,), subject=name)
    if pause := facts["paused"].get(name):
        return finding(
            "paused_backlog",
            Severity.WARNING,
            f"Queue {name} is paused with waiting jobs",
            f"{waiting} {_pause(pause)}" if pause["paused_reason"] else waiting,
            "Resume processing, or move the jobs to another queue.",
            str(Command.of("queue", "resume").plus_name(name)),
        )
    if outlook["obstacle"] == "no_worker":
        misplaced = {row["kind"] for row in facts["misplaced"] if row["queue"] == name}
        if misplaced and all(lane["kind"] in misplaced for lane in backlog.lanes):
            return None  # a worker for this queue would run them outside their own queues
        if kinds := [row["kind"] for row in outlook["passed_kinds"]]:
            waiting += f" The workers that serve all queues don't know its kinds: {some(kinds)}."
        unserved = finding(
            "unserved_queue",
            _after_a_deploy(backlog.age_s(now)),
            f"Queue {name} is not served by any worker",
            waiting,
            "Start a worker, or move the jobs to a queue that is served.",
            str(RUN_WORKER.plus_option("--queue", name)),
        )
        return unserved if facts["runtimes"]["workers"] else None
    if outlook["runnable_age_s"] <= LONG_WAIT_S:
        return None
    if obstacle := queues.about_obstacle(name, outlook):
        waiting += f" {obstacle}"
    if slow := _slowest(name, outlook, facts):
        otherwise = "use a higher concurrency limit" if slow["holds_key"] else "add workers"
        return finding(
            "slow_jobs",
            Severity.WARNING,
            f"Queue {name} is held up by long-running jobs",
            f"{waiting} {stall_findings.describe_running(slow, now, name)}",
            f"If a job hangs, cancel it, and set a deadline for the queue. Otherwise {otherwise}.",
            f"awa job show {slow['ids'][0]}",
            job_id=slow["ids"][0],
        )
    if not queues.needs_slots(outlook):
        limited = Command.of("job", "list", "is:limited state:available")
        return finding(
            "long_wait",
            Severity.WARNING,
            f"The jobs of queue {name} wait for their concurrency keys",
            f"{waiting} A job keeps its key until its handler stops, and a workflow until it ends.",
            "More workers won't help. `awa job show` names the jobs that hold a waiting job's key.",
            str(limited.plus_option("--queue", name)),
        )
    return finding(
        "long_wait",
        Severity.WARNING,
        f"Queue {name} is falling behind",
        waiting,
        "Add workers, or raise the concurrency or the limits.",
        str(Command.of("queue", "stats").plus_name(name)),
    )


def _slowest(name: str, outlook: queues.Outlook, facts: Mapping[str, Any]) -> Row | None:
    """Return the long-running jobs that most likely hold up a queue."""
    slow = [
        group
        for group in facts["long_running"]
        if group["queue"] == name
        and (facts["now"] - group["first_at"]).total_seconds() > LONG_WAIT_S
        # If all jobs wait for their concurrency keys, only the holder of one can be the cause.
        and (group["holds_key"] or queues.needs_slots(outlook))
    ]
    return min(slow, key=lambda group: (not group["holds_key"], group["first_at"]), default=None)


def _after_a_deploy(waited_s: float) -> Severity:
    """Return the rank of jobs that nobody can run. A deploy explains that for a few minutes."""
    return Severity.PROBLEM if waited_s > LONG_WAIT_S else Severity.WARNING


async def sample_backlogs(conn: Connection, facts: Mapping[str, Any], backlogs: Backlogs) -> Row:
    """Return the facts that require reading the jobs of delayed queues and of rules."""
    waiting = {name: backlog for name, backlog in backlogs.items() if backlog.total.jobs}
    outlooks = await queues.outlooks(conn, waiting)
    returned = await _returned_in_backlogs(conn, facts["now"], backlogs)
    unknown = [*facts["unknown_kinds"], *returned, *_passed(outlooks, returned, facts["now"])]
    return {
        "outlooks": outlooks,
        "rule_values": await described_states(conn, facts["rule_values"]),
        "tags": await flood_findings.dominating_tags(conn, outlooks),
        "unknown": unknown,
        "examples": await argument_findings.examples(conn, unknown),
        "misplaced": await _misplaced(conn, unknown, outlooks, backlogs),
    }


async def _misplaced(
    conn: Connection, unknown: list[Row], outlooks: Outlooks, backlogs: Backlogs
) -> list[Row]:
    """Return the jobs that nobody runs in the default queue, if their task has another `home`.

    Jobs in other queues are left out, because their producers have chosen those.
    """
    rows = [row for row in unknown if row["queue"] == QUEUE_DEFAULT and not row["knowing"]]
    if (outlook := outlooks.get(QUEUE_DEFAULT)) and outlook["obstacle"] == "no_worker":
        lanes = backlogs[QUEUE_DEFAULT].lanes
        rows = [lane | {"queue": QUEUE_DEFAULT, "since": lane["oldest"]} for lane in lanes] or rows
    kinds = [row["kind"] for row in rows if not row.get("argument")]
    tasks = await run.tuples(conn, "diagnosing/task_options", {"kinds": kinds}) if kinds else []
    homes = {kind: json.loads(options).get("queue", QUEUE_DEFAULT) for kind, options in tasks}
    rows = [row | {"home": homes.get(row["kind"], QUEUE_DEFAULT)} for row in rows]
    return [row for row in rows if row["home"] != QUEUE_DEFAULT]


async def _returned_in_backlogs(conn: Connection, now: datetime, backlogs: Backlogs) -> list[Row]:
    oldest_first = sorted(backlogs, key=lambda name: -backlogs[name].age_s(now))
    delayed = [name for name in oldest_first if backlogs[name].age_s(now) > RETURNED_WAIT_S]
    params = {"queues": delayed[:RETURNED_MAX_QUEUES], "max_rows": RETURNED_MAX_JOBS}
    return await run.rows(conn, "monitoring/returned_in_backlogs", params) if delayed else []


def _pause(row: Row) -> str:
    by = f" by {row['paused_by']}" if row["paused_by"] else ""
    return f"Queue {row['queue']} was paused{by}: “{row['paused_reason']}”."


def _passed(outlooks: Outlooks, returned: list[Row], now: datetime) -> list[Row]:
    """Return by queue and kind the jobs that workers pass, except for the `returned` kinds."""
    in_backlogs = {(row["queue"], row["kind"]) for row in returned}
    return [
        row
        | {"queue": name, "workers": outlook["workers"], "knowing": 0, "since": row["since"] or now}
        for name, outlook in outlooks.items()
        for row in outlook["passed_kinds"]
        if outlook["workers"] and (name, row["kind"]) not in in_backlogs
    ]


def about_kinds(facts: Mapping[str, Any]) -> Iterator[Finding]:
    """Report each kind whose jobs are misplaced, or that workers return or pass."""
    now = facts["now"]
    for kind in sorted({row["kind"] for row in (*facts["unknown"], *facts["misplaced"])}):
        rows = [row for row in facts["unknown"] if row["kind"] == kind]
        if misplaced := [row for row in facts["misplaced"] if row["kind"] == kind]:
            rows = [row for row in rows if row["queue"] != QUEUE_DEFAULT]
            home = misplaced[0]["home"]
            yield _about_kind(
                "misplaced_jobs",
                f"Jobs of the kind {kind} wait in default, but their task's queue is {home}",
                misplaced,
                now,
                "A producer without the task uses default until the task's first worker starts.",
                command=str(bulk_command("move", _waiting_in(misplaced)).plus_option("--to", home)),
            )
        if waiting := [row for row in rows if row.get("argument")]:
            yield _unknown_argument(kind, waiting, facts)
            continue
        if unknown := [row for row in rows if not row["knowing"]]:
            yield _about_kind(
                "unknown_kind",
                f"No worker knows this kind: {kind}",
                unknown,
                now,
                "Start a worker of the version that has the task. If the task was renamed, give "
                "the jobs its new name with `awa bulk set-kind`. They lose no attempts meanwhile.",
                search=write(_waiting_in(unknown)),
            )
        if partly := [row for row in rows if 0 < row["knowing"] < row["workers"]]:
            yield Finding(
                "partly_known_kind",
                Severity.WARNING,
                f"Some workers don't know this kind: {kind}",
                f"They return its jobs, which delays them: {_returned(partly, now)}.",
                "Wait for the deploy to finish. If this is permanent, use a separate queue.",
                page="runtimes",
                subject=kind,
                queues=tuple(sorted({row["queue"] for row in partly})[:NAMES_MAX]),
            )


def _unknown_argument(kind: str, rows: list[Row], facts: Mapping[str, Any]) -> Finding:
    argument = rows[0]["argument"]
    rows = [row for row in rows if row["argument"] == argument]
    finding = _about_kind(
        "unknown_kind",
        f"Jobs of the kind {kind} wait for a worker that knows their argument {argument}",
        rows,
        facts["now"],
        "The jobs lose no attempts, and start once a worker accepts their arguments.",
    )
    if example := facts["examples"].get((kind, argument)):
        return argument_findings.with_example(finding, example, _waiting_in(rows))
    return finding


def _about_kind(
    code: str, title: str, rows: list[Row], now: datetime, next_step: str, **more: Any
) -> Finding:
    return Finding(
        code,
        _after_a_deploy(max((now - row["since"]).total_seconds() for row in rows)),
        title,
        f"Waiting jobs: {_returned(rows, now)}.",
        next_step,
        page="kinds",
        subject=rows[0]["kind"],
        kind=rows[0]["kind"],
        queues=tuple(sorted({row["queue"] for row in rows})[:NAMES_MAX]),
        **more,
    )


def _waiting_in(rows: list[Row]) -> Row:
    """Return the filter for the waiting jobs of a kind. Workers of other queues may know it."""
    names = sorted({row["queue"] for row in rows})
    place = {"queue": names[0]} if len(names) == 1 else {"queues": names}
    return {"kind": rows[0]["kind"], **place, "states": ["available", "retryable", "scheduled"]}


def _returned(returned: list[Row], now: datetime) -> str:
    """Describe the jobs of one kind. A queue has two rows if only some of its jobs are due."""
    by_queue = grouped(returned, "queue")
    parts = []
    for queue, rows in by_queue.items():
        place = f"of kind {rows[0]['kind']} in {queue}"
        age = format_span((now - min(row["since"] for row in rows)).total_seconds())
        jobs = sum(row["jobs"] for row in rows)
        parts.append(f"{jobs:,} {place} (for {age})" if jobs else f"some {place}")
    return some(parts)
