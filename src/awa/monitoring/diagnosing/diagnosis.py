"""Find out what is wrong with the running system, since when, and what to do next.

`awa doctor`, `GET /api/stats` and the console's overview show these findings. `examine` asks the
database for the facts. The overview sends `queries` together with its own and calls `findings`.
The checks of schema, server and rights are in `installation`.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from awa import queues, rules, workflows
from awa.core.db.reading import Query, bounded, clock_query, first, only, run_queries
from awa.core.db.run import Connection, Row
from awa.core.engine.maintaining import locks, maintenance_tasks, overdue, standbys, stranded
from awa.core.engine.observing import statistics
from awa.core.engine.working import runtimes
from awa.core.units.formatting import format_span, quantity, total
from awa.monitoring.diagnosing import (
    argument_findings,
    crash_findings,
    failure_findings,
    flood_findings,
    halt_findings,
    interruption_findings,
    queue_findings,
    retention_findings,
    retry_findings,
    schedule_findings,
    space_findings,
    stall_findings,
)
from awa.monitoring.diagnosing.celery_findings import about_celery, about_chords
from awa.monitoring.diagnosing.operation_findings import about_operations
from awa.monitoring.diagnosing.process_findings import about_processes, process_name
from awa.monitoring.diagnosing.release_findings import about_releases
from awa.monitoring.diagnosing.rule_findings import about_declarations, about_rules, about_values
from awa.monitoring.diagnosing.workflow_findings import about_workflows
from awa.monitoring.findings import NAMES_MAX, Finding, Severity, by_severity, some
from awa.toolkit.hints import RUN_WORKER

# Thresholds of the findings. Two more are shared with other pages: `statistics.STALE_S` for
# statistics and half of AWA_RUNTIME_STALE_S for heartbeats.

# An autoscaler may need a new machine for the first worker.
COLD_START_S: Final = 5 * 60
# Workers that know the kind create its pending follow-ups within seconds.
LATE_FOLLOW_UP_S: Final = 60
# Reports and backups may take minutes. After an hour, dead rows slow down every query.
OLD_TRANSACTION_S: Final = 10 * 60
VERY_OLD_TRANSACTION_S: Final = 60 * 60
# A slot that stays open for too long matters only if it is large.
LARGE_SLOT_BYTES: Final = 3 * 1024**3

PAUSED_MAX_ROWS: Final = 1_000
LIMITED_MAX_ROWS: Final = 100
TROUBLED_MAX_ROWS: Final = 1_000
HOLD_IDLE_MAX_S: Final = 600.0
FOLLOW_UPS_MAX_ROWS: Final = 10_000


async def examine(
    conn: Connection, *, stale_after_s: float = runtimes.STALE_AFTER_S, thorough: bool = True
) -> list[Finding]:
    """Return all findings, the most severe first. Raises TooSlow if a query takes too long.

    `thorough` also searches for stranded jobs that the leader hasn't found, and compares the
    declared rules with the jobs.
    """
    async with bounded(conn, "the diagnosis", "try again in a moment"):
        search = {"stranded": stranded.jobs_query(search=thorough)}
        facts = await run_queries(conn, queries(stale_after_s) | search)
        waiting = await queues.whole_backlog(conn, None, facts["lanes"])
        facts |= await queue_findings.sample_backlogs(conn, facts, waiting)
    misspelt = await rules.misspelt_declarations(conn, facts["rules"]) if thorough else []
    return by_severity([*findings(facts, waiting), *about_declarations(misspelt)])


async def missing_roles(conn: Connection, stale_after_s: float) -> tuple[Row, list[Finding]]:
    """Return the numbers of runtimes, and the findings about a missing worker or leader.

    This reads no jobs, so a probe can call it often.
    """
    all_queries = queries(stale_after_s)
    needed = ("now", "runtimes", "trouble", "leader", "statistics")
    facts = await run_queries(conn, {name: all_queries[name] for name in needed})
    checks = (*_runtimes(facts, {}), *_maintenance(facts))
    return facts["runtimes"], [
        check for check in checks if check.code in {"no_workers", "no_leader"}
    ]


def queries(stale_after_s: float) -> dict[str, Query[Any]]:
    """Return the queries for the facts that `findings` needs."""
    return {
        "now": clock_query(),
        "ring_lock": Query("awa.begin_ring_read", {}, list),
        "lanes": queues.backlog_query(None),
        "paused": Query("monitoring/paused", {"max_rows": PAUSED_MAX_ROWS}, _by_queue),
        "runtimes": runtimes.counts_query(stale_after_s),
        "trouble": Query(
            "monitoring/runtime_trouble",
            {"stale_s": stale_after_s, "max_rows": TROUBLED_MAX_ROWS},
            list,
        ),
        "releases": Query("releases/paused", {"stale_s": stale_after_s}, list),
        "leader": runtimes.leader_query(),
        "statistics": statistics.freshness(),
        **failure_findings.queries(),
        "retries": retry_findings.query(),
        "interrupted": interruption_findings.query(),
        **crash_findings.queries(),
        "rates": statistics.sums("queue", None, statistics.NOW_S),
        "limits": Query("monitoring/rate_limits", {}, _by_queue),
        "hold": Query("submit/present_hold", {}, first),
        "rules": rules.active_query(),
        "cold_start": Query(
            "diagnosing/cold_start", {"start_s": COLD_START_S, "max_rows": LIMITED_MAX_ROWS}, only
        ),
        "rule_values": rules.states_query(),
        "troubled_rules": rules.troubled_query(),
        "notice": Query("report/failed_notice", {}, first),
        "receivers": Query("notifying/failing_receivers", {}, list),
        "gates": Query("request/at_gates", {}, list),
        "stalled_holds": Query("records/stalled_holds", {"idle_s": HOLD_IDLE_MAX_S}, list),
        "older_leader": Query("run/under_older_leader", {}, first),
        "throttled": Query("run/throttled", {}, list),
        "follow_ups": Query(
            "monitoring/pending_follow_ups",
            {"stale_s": stale_after_s, "limit": FOLLOW_UPS_MAX_ROWS},
            list,
        ),
        "unknown_kinds": maintenance_tasks.unknown_kinds_query(),
        **stall_findings.queries(),
        "halts": halt_findings.query(),
        "awaited_signals": halt_findings.signals_query(),
        "workflows": workflows.health_query(),
        "schedules": schedule_findings.query(),
        "scheduled_calls": argument_findings.query(),
        "unserved_schedules": schedule_findings.unserved_query(),
        "celery": Query("celery/notes", {}, list),
        "chords": Query("celery/blocked_chords", {}, list),
        "stranded": stranded.jobs_query(search=False),
        "locks": Query("engine/lock_holders", {}, list),
        "standby": standbys.wait_query(),
        "ring": Query("monitoring/ring", {}, only),
        "is_ring_late": Query("monitoring/is_ring_late", {}, bool),
        "overdue": overdue.query(),
        "retention": retention_findings.query(),
        "transaction": Query("monitoring/oldest_transaction", {}, first),
    }


def _by_queue(rows: list[Row]) -> dict[str, Row]:
    return {row["queue"]: row for row in rows}


def findings(facts: Mapping[str, Any], waiting: queue_findings.Backlogs) -> list[Finding]:
    """Return the findings for these facts and per-queue backlogs, the most severe first."""
    backlogs = {name: backlog for name, backlog in waiting.items() if backlog.total.jobs}
    found = [
        *map(_foreign_lock, facts["locks"]),
        *_maintenance(facts),
        *_runtimes(facts, backlogs),
        *halt_findings.about_halts(facts["halts"]),
        *halt_findings.about_signals(facts["awaited_signals"]),
        *failure_findings.about_failures(facts),
        *retry_findings.about_retries(facts["retries"], facts["now"]),
        *interruption_findings.about_interruptions(facts["interrupted"]),
        *crash_findings.about_crashes(facts),
        *about_releases(facts["releases"]),
        *about_values(facts["rule_values"]),
        *_stranded(facts["stranded"]),
        *about_processes([row for row in facts["trouble"] if not row["stale"]]),
        *queue_findings.about_queues(facts, backlogs),
        *queue_findings.about_kinds(facts),
        *flood_findings.about_tags(facts["tags"], facts["rules"]),
        *about_operations(facts),
        *about_rules(facts["troubled_rules"]),
        *about_workflows(facts["workflows"], facts["leader"], facts["rules"]),
        *_follow_ups(facts["follow_ups"]),
        *schedule_findings.about_schedules(facts["schedules"]),
        *schedule_findings.about_unserved(facts["unserved_schedules"]),
        *argument_findings.about_arguments(facts["scheduled_calls"]),
        *about_celery(facts["celery"]),
        *about_chords(facts["chords"]),
        *_receivers(facts["receivers"]),
        *_transaction(facts["transaction"]),
        *_standby(facts["standby"]),
        *_ring(facts["ring"], is_late=facts["is_ring_late"]),
        *space_findings.about_overdue(facts),
        *retention_findings.about_disputes(facts["retention"]),
    ]
    return by_severity([*found, *queue_findings.all_clear(facts, found)])


def _foreign_lock(holder: Row) -> Finding:
    return Finding(
        "foreign_lock",
        Severity.PROBLEM if locks.BLOCKS.keys() & holder["classes"] else Severity.WARNING,
        "Another program holds locks of Awa",
        locks.describe(holder),
        "End its session, and change the program to use other keys.",
        subject=str(holder["pid"] or ""),
    )


def _maintenance(facts: Mapping[str, Any]) -> Iterator[Finding]:
    leader = facts["leader"]
    idle_s = facts["statistics"].age_s
    if leader is None:
        last_run = "" if idle_s is None else f" Maintenance last ran {format_span(idle_s)} ago."
        yield Finding(
            "no_leader",
            Severity.PROBLEM,
            "No maintenance leader is running",
            "Scheduled jobs, retries and cron jobs don't start, bulk operations don't proceed, "
            f"and the jobs of crashed workers aren't recovered.{last_run}",
            "Start a maintenance process, or a worker with the role maintenance.",
            "awa maintenance run",
            page="runtimes",
        )
        return
    leads_s = (facts["now"] - leader["acquired_at"]).total_seconds()
    if leads_s > statistics.STALE_S and (idle_s is None or idle_s > statistics.STALE_S):
        if idle_s is None:
            detail = "There are no statistics, so current rates are unknown."
        else:
            detail = f"The statistics are {format_span(idle_s)} old, so current rates are unknown."
        yield Finding(
            "old_statistics",
            Severity.WARNING,
            "The maintenance leader doesn't update the statistics",
            detail,
            "Check the leader's log for errors.",
            page="runtimes",
        )
    yield Finding("leader", Severity.OK, "A maintenance leader is running")


def _runtimes(facts: Mapping[str, Any], backlogs: queue_findings.Backlogs) -> Iterator[Finding]:
    workers = facts["runtimes"]["workers"]
    stale = facts["runtimes"]["stale"]
    if workers:
        yield Finding("workers", Severity.OK, f"Running workers: {workers}")
    else:
        waiting = {
            name: backlog for name, backlog in backlogs.items() if name not in facts["paused"]
        }
        ready = total(backlog.total for backlog in waiting.values())
        is_problem = ready.jobs and not _may_be_scaled_to_zero(facts, waiting)
        yield Finding(
            "no_workers",
            Severity.PROBLEM if is_problem else Severity.WARNING,
            "No worker is running",
            f"Waiting jobs: {ready.words()}.",
            "Start a worker with your tasks.",
            str(RUN_WORKER),
            page="runtimes",
        )
    if stale:
        silent = [
            f"{process_name(row)} for {format_span(row['silent_s'])}"
            for row in facts["trouble"]
            if row["stale"]
        ]
        yield Finding(
            "stale_runtimes",
            Severity.WARNING,
            f"{quantity(stale, 'process')} stopped sending heartbeats",
            f"Silent: {some(silent)}. A process without heartbeats has crashed, is overloaded or "
            "can't reach the database.",
            "Check its log. If it has crashed, the maintenance leader recovers its jobs.",
            page="runtimes",
        )


def _may_be_scaled_to_zero(facts: Mapping[str, Any], waiting: queue_findings.Backlogs) -> bool:
    """Return whether maintenance runs, the last worker wasn't lost, and one may be starting."""
    start = facts["cold_start"]
    crashes = facts["crashes"]
    shutdown_age_s = start["shutdown_age_s"]
    has_crashed = crashes and (shutdown_age_s is None or crashes[0]["age_s"] <= shutdown_age_s)
    if facts["leader"] is None or facts["runtimes"]["stale"] or has_crashed:
        return False
    return None in start["resumed"] or all(
        name in start["resumed"]
        for name, backlog in waiting.items()
        if name in start["limited"] or backlog.age_s(facts["now"]) > COLD_START_S
    )


def _stranded(rows: list[Row]) -> Iterator[Finding]:
    """Report jobs that are shown as running although no worker holds them."""
    for row in rows:
        jobs = quantity(row["jobs"], "stranded job")
        ids = row["ids"][:NAMES_MAX]
        more = f" and {row['jobs'] - len(ids):,} more" if row["jobs"] > len(ids) else ""
        named = f"Jobs: {', '.join(map(str, ids))}{more}."
        if row["rescued"]:
            yield Finding(
                "stranded_jobs_rescued",
                Severity.WARNING,
                f"The maintenance leader rescued {jobs} in the last hour",
                f"A running attempt that no worker holds counts as failed. {named}",
                "Check the workers' logs for database errors. If there are none, report this as a "
                "bug in Awa.",
                f"awa job show {ids[0]}",
                job_id=ids[0],
            )
        else:
            yield Finding(
                "stranded_jobs",
                Severity.PROBLEM,
                f"Found {jobs}",
                f"A stranded job is shown as running although no worker holds it. {named}",
                "A maintenance leader of this version rescues such jobs within a minute. Start one "
                "if this finding stays.",
                "awa maintenance run",
                page="runtimes",
                job_id=ids[0],
            )


def _receivers(failing: list[Row]) -> Iterator[Finding]:
    for row in failing:
        yield Finding(
            "notices_undelivered",
            Severity.WARNING,
            f"Notices don't reach the receiver {row['receiver']}",
            f"Waiting: {quantity(row['notices'], 'notice')}. The last error: {row['error']}.",
            "Check its URL in the leader's settings. Notices are retried for a day.",
            "awa doctor --test-notices",
            subject=row["receiver"],
        )


def _follow_ups(pending: list[Row]) -> Iterator[Finding]:
    for row in pending:
        if row["known"] and row["oldest_s"] <= LATE_FOLLOW_UP_S:
            continue
        is_exact = sum(kind["owed"] for kind in pending) < FOLLOW_UPS_MAX_ROWS
        yield Finding(
            "pending_follow_ups",
            Severity.WARNING,
            f"Follow-ups of failed jobs of the kind {row['kind']} are pending",
            f"Pending: {'' if is_exact else 'at least '}{row['owed']:,}. The oldest has waited for "
            f"{format_span(row['oldest_s'])}.",
            "Run a worker whose task for this kind has on_failed, and check its log. After "
            "AWA_FAILED_RETENTION_HOURS the follow-ups are discarded.",
            page="runtimes",
            subject=row["kind"],
        )


def _transaction(oldest: Row | None) -> Iterator[Finding]:
    age_s = (oldest and oldest["age_s"]) or 0.0
    if oldest is None or age_s <= OLD_TRANSACTION_S:
        title = "No transaction has been open for long"
        detail = ""
        if oldest and oldest["hidden"]:
            title = "No visible transaction has been open for long"
            detail = "To check those of other roles too, grant pg_read_all_stats."
        yield Finding("transactions", Severity.OK, title, detail)
        return
    session = ", ".join(filter(None, (oldest["application"], oldest["state"])))
    yield Finding(
        "old_transaction",
        Severity.PROBLEM if age_s > VERY_OLD_TRANSACTION_S else Severity.WARNING,
        f"A transaction has been open for {format_span(age_s)}",
        f"Database process {oldest['pid']} ({session or 'no name'}) keeps PostgreSQL from "
        "removing dead rows and Awa from freeing space.",
        "End it if it isn't needed.",
    )


def _standby(waited_s: float | None) -> Iterator[Finding]:
    """Report a standby whose snapshot keeps the leader from freeing space."""
    if waited_s is not None:
        yield Finding(
            "standby_snapshot",
            Severity.WARNING,
            f"A standby has held a snapshot for {format_span(waited_s)}",
            "Awa doesn't free the space of completed jobs and results meanwhile, because its locks "
            "would stop the standby's replay and cancel readers such as pg_dump.",
            "Let a backup finish. Otherwise, find the session in pg_stat_activity on the standby "
            "and end it, or check that the standby still replays.",
        )


def _ring(ring: Row, *, is_late: bool) -> Iterator[Finding]:
    size = ring["slot_bytes"][ring["current_slot"]]
    if is_late and size > LARGE_SLOT_BYTES:
        yield Finding(
            "ring_blocked",
            Severity.WARNING,
            "Awa can't free the space of completed jobs",
            f"The current storage slot has grown to {size / 1024**3:.1f} GiB because all others "
            "are still in use.",
            "End old transactions, and check the maintenance leader's log.",
        )
