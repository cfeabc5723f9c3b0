"""The finding about a queue whose jobs wait while none ends.

See docs/internals/monitoring.md#alarms.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, Final

from awa import queues, rules
from awa.core.db.reading import Query
from awa.core.db.run import Row
from awa.core.engine.observing import statistics
from awa.core.units.formatting import format_span, quantity
from awa.monitoring.findings import NAMES_MAX, Finding, Severity, some

# With the delays of the statistics and of a notice, a stall is reported within two minutes.
STALLED_S: Final = 60.0
# A slower kind gets this multiple of the time within which that share of its jobs end.
USUAL_FACTOR: Final = 1.5
USUAL_SHARE: Final = 0.9
# After a time without a leader, the statistics must first cover this much of the last minute.
COVERED_MIN_S: Final = 40.0
RESTART_S: Final = 15.0
# Younger attempts aren't named as the cause of a wait.
OCCUPYING_S: Final = 5.0
RUNNING_MAX_ROWS: Final = 10_000


def queries() -> dict[str, Query[Any]]:
    """Return the queries for `about_stalls`."""
    running = {"longer_than_s": OCCUPYING_S, "max_rows": RUNNING_MAX_ROWS}
    return {
        "quiet": Query("diagnosing/quiet_queues", {"restart_s": RESTART_S}, list),
        "busy_kinds": Query("diagnosing/busy_kinds", {}, list),
        "long_running": Query("diagnosing/long_running", running, list),
    }


def about_stalls(
    facts: Mapping[str, Any], backlogs: Mapping[str, queues.Backlog]
) -> Iterator[Finding]:
    """Report each queue that workers should be working on, and that gives no sign of life."""
    if not facts["statistics"].is_known or facts["statistics"].seconds < COVERED_MIN_S:
        return
    outlooks = facts["outlooks"]
    expected = {name for name in outlooks if outlooks[name]["obstacle"] not in queues.STOPPING}
    quiet = [row for row in facts["quiet"] if row["queue"] in expected]
    for queue in sorted(quiet, key=lambda row: -backlogs[row["queue"]].total.jobs):
        backlog = backlogs[queue["queue"]]
        running = [group for group in facts["long_running"] if group["queue"] == queue["queue"]]
        if (waits_since := _waits_since(outlooks[queue["queue"]], running, facts)) is None:
            continue
        since = max(waits_since, _quiet_since(queue, running))
        quiet_s = (queue["until"] - since).total_seconds()
        busy = [row for row in facts["busy_kinds"] if row["queue"] == queue["queue"]]
        if hanging := sorted(row["kind"] for row in busy if _hangs(row, since, facts)):
            running = [group for group in running if group["kind"] in hanging]
        elif (
            busy
            or quiet_s <= _allowed_s(queue["queue"], _usual_ms(queue["run"]), facts)
            or _may_wait_for_other_queues(queue, since, facts)
        ):
            continue
        summary = (
            f"Waiting jobs: {backlog.total.words()}. "
            f"None has ended for at least {format_span(quiet_s)}."
        )
        if queue["is_silent"]:
            yield _silent(queue, summary, facts)
        else:
            yield _stall(queue, summary, running, hanging, facts)


def _hangs(kind: Row, since: datetime, facts: Mapping[str, Any]) -> bool:
    """Return whether a row of diagnosing/busy_kinds has given no sign of life for too long."""
    usual_ms = _usual_ms(kind["run"])
    # The queue's time counts for a new kind, and for one whose quicker jobs run in another queue.
    if not any(kind["run"]) or not any(kind["queue_run"][: statistics.bucket_of(usual_ms) + 1]):
        usual_ms = max(usual_ms, _usual_ms(kind["queue_run"]))
    quiet_s: float = (kind["until"] - max(since, kind["since"] or since)).total_seconds()
    return quiet_s > _allowed_s(kind["queue"], usual_ms, facts)


def _usual_ms(run: Sequence[float]) -> float:
    return statistics.percentile_ms(run, USUAL_SHARE) or 0.0


def _allowed_s(queue: str, usual_ms: float, facts: Mapping[str, Any]) -> float:
    period_s: float = facts["limits"].get(queue, {}).get("rate_period_s", 0.0)
    return max(STALLED_S, USUAL_FACTOR * (usual_ms / 1e3 + period_s))


def _may_wait_for_other_queues(queue: Row, since: datetime, facts: Mapping[str, Any]) -> bool:
    """Return whether healthy jobs of other queues, which may share its slots, explain a wait."""
    retried = facts["rates"].get(queue["queue"], {}).get("retried")
    if retried or queue["lost_slots"] or queue["is_silent"]:
        return False
    workers = set(queue["workers"])
    others = {row["queue"] for row in facts["quiet"] if workers.intersection(row["workers"])}
    busy = [row for row in facts["busy_kinds"] if row["queue"] in others]
    return bool(busy) and not any(_hangs(row, since, facts) for row in busy)


def _waits_since(
    outlook: queues.Outlook, running: list[Row], facts: Mapping[str, Any]
) -> datetime | None:
    """Return since when jobs have waited for a slot, or for a running job to end."""
    now: datetime = facts["now"]
    passed = outlook["passed"]
    holds_key = "concurrency_key" in passed and any(group["holds_key"] for group in running)
    if queues.needs_slots(outlook) or holds_key:
        return now - timedelta(seconds=outlook["runnable_age_s"])
    limits = [rule for rule in facts["rules"] if rule["held"] and rule["spec"].get("max_running")]
    starts = [
        group["first_at"]
        for group in running
        if "held" in passed and rules.may_cover(limits, "limit", group["kind"], group["queue"])
    ]
    return min(starts, default=None)


def _quiet_since(queue: Row, running: list[Row]) -> datetime:
    """Return the last end. If the statistics can't tell, the newest running job took its slot."""
    since: datetime = queue["since"]
    if (shared := queue["shared_ended_at"]) and shared > since:
        since = max(since, max((group["last_at"] for group in running), default=shared))
    return since


def _in_its_workers(queue: Row, facts: Mapping[str, Any]) -> list[Row]:
    """Return the long-running jobs in the workers of a queue, whatever their own queue is."""
    workers = set(queue["workers"])
    return [group for group in facts["long_running"] if workers.intersection(group["workers"])]


def _silent(queue: Row, summary: str, facts: Mapping[str, Any]) -> Finding:
    """Report workers whose heartbeats another process sends. Any of their jobs may be the cause."""
    name = queue["queue"]
    running = _in_its_workers(queue, facts)
    causes = [describe_running(group, facts["now"], name) for group in running[:NAMES_MAX]]
    return Finding(
        "queue_stalled",
        Severity.PROBLEM,
        f"Queue {name} is stuck, because its workers don't respond",
        " ".join([summary, "They are suspended, or one of their handlers holds the GIL.", *causes]),
        'Give such a task executor="process". A silent process is killed after 5 minutes.',
        "awa job list --state running",
        page="queues",
        queues=(name,),
        subject=name,
    )


def _stall(
    queue: Row, summary: str, running: list[Row], hanging: list[str], facts: Mapping[str, Any]
) -> Finding:
    name = queue["queue"]
    now = facts["now"]
    # Queues can share the slots of their workers.
    occupants = running if running or hanging else _in_its_workers(queue, facts)
    causes = [describe_running(group, now, name) for group in occupants[:NAMES_MAX]]
    kinds = Counter(hanging)
    for group in occupants:
        kinds[group["kind"]] += group["jobs"]
    if queue["lost_slots"]:
        lost = sorted(set(queue["lost_kinds"]))
        kinds = kinds if running else Counter(lost)
        slots = quantity(queue["lost_slots"], "slot")
        causes.append(f"Handlers of {some(lost)} that don't return take up {slots}.")
    if retried := facts["rates"].get(name, {}).get("retried"):
        causes.append(f"In the last minute, {quantity(retried, 'attempt')} failed.")
    kind = max(kinds, key=kinds.__getitem__, default=None)
    job_id = next((group["ids"][0] for group in occupants if group["kind"] == kind), None)
    return Finding(
        "queue_stalled",
        Severity.PROBLEM,
        f"Queue {name} is stuck"
        + (f" behind jobs of the kind {kind}" if kind else ": jobs wait, and none ends"),
        " ".join([summary, *causes]),
        _advice(kind, has_only_lost_slots=bool(queue["lost_slots"]) and not running),
        f"awa job show {job_id}" if job_id else "",
        page="queues",
        queues=(name,),
        subject=name,
        kind=kind,
        job_id=job_id,
    )


def _advice(kind: str | None, *, has_only_lost_slots: bool) -> str:
    if has_only_lost_slots:
        return (
            "The attempts of these handlers have ended, so there is nothing to cancel. The "
            "worker's log names their lines: give the calls there a timeout."
        )
    if kind is None:
        return "Check the logs of its workers for errors."
    return (
        "Check what these jobs wait for. If they hang, cancel them, and give their calls a timeout "
        "or the queue a deadline. If they are only slow, let them report progress, or add workers."
    )


def describe_running(group: Row, now: datetime, queue: str) -> str:
    """Describe a row of diagnosing/long_running, for a finding about `queue`."""
    age = format_span((now - group["first_at"]).total_seconds())
    kind = group["kind"] + ("" if group["queue"] == queue else f" in {group['queue']}")
    line = f", at {group['line']}" if group["line"] else ""
    ids = ", ".join(map(str, group["ids"]))
    if group["jobs"] == 1:
        words = f"Job {ids} of the kind {kind} has run for {age}{line}."
    else:
        more = ", …" if group["jobs"] > len(group["ids"]) else ""
        jobs = quantity(group["jobs"])
        words = f"{jobs} of the kind {kind} ({ids}{more}) have run for up to {age}{line}."
    # The key may be made of a secret. The job's page shows it if it isn't.
    return words + (" Other jobs wait for the same concurrency key." if group["holds_key"] else "")
