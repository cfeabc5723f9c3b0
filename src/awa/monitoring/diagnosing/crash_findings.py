"""Findings about workers that crash, and the jobs that cause it."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from shlex import quote
from typing import Any, Final

from awa.core.db import run
from awa.core.db.reading import Query
from awa.core.db.run import Connection, Row
from awa.core.engine.working.crash_limits import hold_s
from awa.core.units.formatting import format_span, quantity
from awa.monitoring.findings import Finding, Severity, some

CRASH_WINDOW_S: Final = 15 * 60
# Long enough for the morning after.
CULPRIT_WINDOW_S: Final = 24 * 60 * 60
# Further culprits of a kind are the same incident, and share one finding.
SEPARATE_MAX_CULPRITS: Final = 2
EVENTS_MAX_ROWS: Final = 1_000
COUNT_MAX_ROWS: Final = 100_000
# Workers put off the jobs of a contained kind for at most this long.
PUT_OFF_MAX_S: Final = 300


def queries() -> dict[str, Query[Any]]:
    """Return the queries for `about_crashes`."""
    limits = {"due_within_s": PUT_OFF_MAX_S, "max_rows": COUNT_MAX_ROWS}
    return {"crashing_kinds": Query("diagnosing/crashing_kinds", limits, list)} | {
        name: Query(f"monitoring/{name}", {"window_s": window_s, "max_rows": EVENTS_MAX_ROWS}, list)
        for name, window_s in (("crashes", CRASH_WINDOW_S), ("culprits", CULPRIT_WINDOW_S))
    }


async def count(conn: Connection) -> int:
    """Return the number of recent crashes that have interrupted jobs."""
    params = {"window_s": CRASH_WINDOW_S, "max_rows": COUNT_MAX_ROWS}
    return int(await run.value(conn, "diagnosing/crash_count", params))


def about_crashes(facts: Mapping[str, Any]) -> Iterator[Finding]:
    """Report the kinds and jobs that kill workers, and recent crashes."""
    yield from _kinds(facts["crashing_kinds"])
    yield from _culprits(facts["culprits"])
    if crashes := facts["crashes"]:
        last = crashes[0]
        may_lack_memory = last["is_lost"] or "SIGKILL" in last["exit"]
        memory = ", and whether they ran out of memory" if may_lack_memory else ""
        times = "once" if len(crashes) == 1 else f"{len(crashes):,} times"
        yield Finding(
            "workers_crash",
            Severity.WARNING,
            "Workers have crashed",
            f"It happened {times} in the last {format_span(CRASH_WINDOW_S)}. "
            f"{format_span(last['age_s'])} ago, process {last['pid']} on {last['host']} "
            f"{last['exit']}.{_running_kinds(crashes)}",
            f"Check their logs{memory}. A job that keeps killing its worker is stopped and "
            "reported.",
            "awa events --action worker",
            page="timeline",
        )


def _running_kinds(crashes: list[Row]) -> str:
    """Name the kinds that were running, ordered by their number of crashes."""
    counts = Counter(kind for crash in crashes for kind in crash["kinds"]).most_common()
    names = [f"{kind} (in {times:,})" if len(crashes) > 1 else kind for kind, times in counts]
    return f" Kinds that were running: {some(names)}." if names else ""


def _kinds(kinds: list[Row]) -> Iterator[Finding]:
    """Report each kind that has crashed by itself, more often than one job can."""
    for row in kinds:
        kind = row["kind"]
        release = row["release"]
        exit_reason = row["exit_reason"] or "was lost"
        yield Finding(
            "kind_crashes",
            Severity.PROBLEM,
            f"Jobs of the kind {kind} crash" + (f" in the release {release}" if release else ""),
            f"They were running in {row['crashes']:,} of the last hour's crashes. "
            f"{format_span(row['age_s'])} ago, the process {exit_reason}. {_containment(row)}"
            f"{_put_off(row)}",
            "Fix the task or roll back. After a segmentation fault, the stack is in the log.",
            f"awa job list --kind={quote(kind)}",
            subject=kind,
            kind=kind,
        )


def _containment(row: Row) -> str:
    if not row["failed_trials"] or row["last_place"] == "process":
        return "Its jobs run in separate processes, so other kinds keep running."
    if held_s := hold_s(row["failed_trials"]):
        return f"Workers hold its jobs back for {format_span(held_s)}, and then try one."
    return "If another of its jobs crashes a worker, workers hold the kind back."


def _put_off(row: Row) -> str:
    """Count the jobs that no backlog shows, because workers have made them scheduled."""
    if not row["put_off"]:
        return ""
    at_least = "at least " if row["looked"] == COUNT_MAX_ROWS else ""
    jobs = f"{at_least}{quantity(row['put_off'])}"
    return f" Held back, or scheduled for the next {format_span(PUT_OFF_MAX_S)}: {jobs}."


def _culprits(jobs: list[Row]) -> Iterator[Finding]:
    next_step = "Fix the cause, and then retry or discard the job. The other jobs keep running."
    by_kind: defaultdict[str, list[Row]] = defaultdict(list)
    for job in sorted(jobs, key=lambda job: job["at"]):
        by_kind[job["kind"]].append(job)
        if len(by_kind[job["kind"]]) > SEPARATE_MAX_CULPRITS:
            continue
        exit_note = f" The process {job['exit']}." if job["exit"] else ""
        yield Finding(
            "culprit",
            Severity.PROBLEM,
            f"Job {job['id']} of the kind {job['kind']} killed its worker",
            f"It has failed with WorkerKilled.{exit_note}",
            next_step,
            f"awa job show {job['id']}",
            queues=(job["queue"],),
            subject=str(job["id"]),
            kind=job["kind"],
            job_id=job["id"],
        )
    for kind, culprits in by_kind.items():
        if further := [str(job["id"]) for job in culprits[SEPARATE_MAX_CULPRITS:]]:
            yield Finding(
                "culprit",
                Severity.PROBLEM,
                f"More jobs of the kind {kind} killed their worker",
                f"Awa stopped {quantity(len(further), 'more job')} permanently: {some(further)}.",
                next_step,
                f"awa job list id:{','.join(further)}",
                subject=f"kind:{kind}",
                job_id=int(further[0]),
                kind=kind,
            )
