"""Findings about queues and kinds: which jobs are delayed, and why."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from datetime import datetime
from functools import partial
from typing import Any, Final

from awa import queues
from awa.core.command import Command
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.query.searching.search_text import write
from awa.core.units.formatting import format_span
from awa.monitoring.diagnosing import flood_findings, stall_findings
from awa.monitoring.findings import NAMES_MAX, Finding, Severity, some
from awa.rules import described_states
from awa.toolkit.hints import RUN_WORKER

# Workers often need some minutes for a burst of jobs.
LONG_WAIT_S: Final = 10 * 60
# A job of an unknown kind becomes due from time to time, and then waits for a slot like any other.
# So a backlog that is this old is searched for such jobs.
RETURNED_WAIT_S: Final = 2
RETURNED_MAX_QUEUES: Final = 10
RETURNED_MAX_JOBS: Final = 5_000

Backlogs = Mapping[str, queues.Backlog]


def about_queues(facts: Mapping[str, Any], backlogs: Backlogs) -> Iterator[Finding]:
    """Report each queue whose jobs are delayed, and why. Large backlogs come first."""
    stalls = {stall.subject: stall for stall in stall_findings.about_stalls(facts, backlogs)}
    names = sorted(backlogs, key=lambda name: (-backlogs[name].total.jobs, name))
    delays = [stalls.get(name) or _delay(name, backlogs[name], facts) for name in names]
    yield from filter(None, delays)
    if not any(delays) and (facts["runtimes"]["workers"] or not backlogs):
        yield Finding("queues", Severity.OK, _trends(facts, backlogs))


def _delay(name: str, backlog: queues.Backlog, facts: Mapping[str, Any]) -> Finding | None:
    now = facts["now"]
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
    if name not in facts["runtimes"]["served"]:
        unserved = finding(
            "unserved_queue",
            _after_a_deploy(backlog.age_s(now)),
            f"Queue {name} is not served by any worker",
            waiting,
            "Start a worker, or move the jobs to a queue that is served.",
            str(RUN_WORKER.plus_option("--queue", name)),
        )
        return unserved if facts["runtimes"]["workers"] else None
    if backlog.age_s(now) <= LONG_WAIT_S:
        return None
    if slow := _slowest(name, backlog, facts):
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
    return finding(
        "long_wait",
        Severity.WARNING,
        f"Queue {name} is falling behind",
        waiting,
        "Add workers, or raise the concurrency or the limits.",
        str(Command.of("queue", "stats").plus_name(name)),
    )


def _slowest(name: str, backlog: queues.Backlog, facts: Mapping[str, Any]) -> Row | None:
    """Return the long-running jobs that most likely hold up a queue."""
    slow = [
        group
        for group in facts["long_running"]
        if group["queue"] == name
        and (facts["now"] - group["first_at"]).total_seconds() > LONG_WAIT_S
        # If all jobs wait for their concurrency keys, only the holder of one can be the cause.
        and (group["holds_key"] or backlog.in_lanes)
    ]
    return min(slow, key=lambda group: (not group["holds_key"], group["first_at"]), default=None)


def _after_a_deploy(waited_s: float) -> Severity:
    """Return the rank of jobs that nobody can run. A deploy explains that for a few minutes."""
    return Severity.PROBLEM if waited_s > LONG_WAIT_S else Severity.WARNING


async def sample_backlogs(conn: Connection, facts: Mapping[str, Any], backlogs: Backlogs) -> Row:
    """Return the facts that require reading the jobs of delayed queues and of rules."""
    return {
        "rule_values": await described_states(conn, facts["rule_values"]),
        "tags": await flood_findings.dominating_tags(conn, facts, backlogs),
        "returned": await _returned_in_backlogs(conn, facts["now"], backlogs),
    }


async def _returned_in_backlogs(conn: Connection, now: datetime, backlogs: Backlogs) -> list[Row]:
    oldest_first = sorted(backlogs, key=lambda name: -backlogs[name].age_s(now))
    delayed = [name for name in oldest_first if backlogs[name].age_s(now) > RETURNED_WAIT_S]
    params = {"queues": delayed[:RETURNED_MAX_QUEUES], "max_rows": RETURNED_MAX_JOBS}
    return await run.rows(conn, "monitoring/returned_in_backlogs", params) if delayed else []


def _trends(facts: Mapping[str, Any], backlogs: Backlogs) -> str:
    """Describe queues whose jobs haven't waited for long yet."""
    by_trend: dict[str, list[str]] = defaultdict(list)
    for name, backlog in sorted(backlogs.items(), key=lambda item: -item[1].total.jobs):
        waiting = backlog.moving
        rates = facts["rates"].get(name)
        flow = queues.flow(waiting, rates, facts["statistics"], facts["limits"].get(name))
        is_stalled = flow["trend"] == "steady" and not flow["started_per_s"]
        by_trend["unknown" if is_stalled else flow["trend"]].append(name)
    if growing := by_trend["growing"]:
        return f"More jobs arrive than start in {some(growing)}"
    if by_trend["unknown"] or by_trend["failing"]:
        return f"No job has waited for more than {format_span(LONG_WAIT_S)}"
    if any(backlog.blocked.jobs for backlog in backlogs.values()):
        return "Apart from keys that wait for a failed job, all queues are keeping up"
    return "All queues are keeping up"


def _pause(row: Row) -> str:
    by = f" by {row['paused_by']}" if row["paused_by"] else ""
    return f"Queue {row['queue']} was paused{by}: “{row['paused_reason']}”."


def about_unknown_kinds(returned: list[Row], now: datetime) -> Iterator[Finding]:
    """Report each kind whose jobs workers returned because they don't know it."""
    for kind in sorted({row["kind"] for row in returned}):
        rows = [row for row in returned if row["kind"] == kind]
        if waiting := [row for row in rows if row.get("argument")]:
            yield _unknown_argument(kind, waiting, now)
        elif unknown := [row for row in rows if not row["knowing"]]:
            search = _waiting_in(kind, unknown)
            yield Finding(
                "unknown_kind",
                _after_a_deploy(max((now - row["since"]).total_seconds() for row in unknown)),
                f"No worker knows this kind: {kind}",
                f"Waiting jobs: {_returned(unknown, now)}.",
                "Start a worker of the version that has the task. If the task was renamed, give "
                "the jobs its new name. The jobs wait and lose no attempts.",
                str(Command.of("bulk", "set-kind", search, "--to", "NEW_KIND")),
                search=search,
                page="kinds",
                subject=kind,
                kind=kind,
                queues=tuple(sorted({row["queue"] for row in unknown})[:NAMES_MAX]),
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


def _unknown_argument(kind: str, rows: list[Row], now: datetime) -> Finding:
    argument = rows[0]["argument"]
    rows = [row for row in rows if row["argument"] == argument]
    edit = Command.of("bulk", "edit-args", _waiting_in(kind, rows))
    return Finding(
        "unknown_kind",
        _after_a_deploy(max((now - row["since"]).total_seconds() for row in rows)),
        f"Jobs of the kind {kind} wait for a worker that knows their argument {argument}",
        f"Waiting jobs: {_returned(rows, now)}.",
        "Start a worker of the version that has the parameter. If the parameter was removed, "
        "remove the argument from the jobs. They wait and lose no attempts.",
        str(edit.plus_option("--remove", argument)),
        page="kinds",
        subject=kind,
        kind=kind,
        queues=tuple(sorted({row["queue"] for row in rows})[:NAMES_MAX]),
    )


def _waiting_in(kind: str, rows: list[Row]) -> str:
    """Return the search for the waiting jobs of a kind. Workers of other queues may know it."""
    names = sorted({row["queue"] for row in rows})
    return write({"kind": kind, "queues": names, "states": ["available", "scheduled", "retryable"]})


def _returned(returned: list[Row], now: datetime) -> str:
    """Describe the jobs of one kind. A queue has two rows if only some of its jobs are due."""
    by_queue: dict[str, list[Row]] = defaultdict(list)
    for row in returned:
        by_queue[row["queue"]].append(row)
    return some(
        [
            f"{sum(row['jobs'] for row in rows):,} of kind {rows[0]['kind']} in {queue} (for "
            f"{format_span((now - min(row['since'] for row in rows)).total_seconds())})"
            for queue, rows in by_queue.items()
        ]
    )
