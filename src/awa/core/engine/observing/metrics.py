"""Record what happens to jobs, hooks, runtimes and maintenance, as metrics and log messages."""

import collections
import logging
import shlex
from collections.abc import Collection, Iterable, Mapping
from time import monotonic
from typing import Any, Final
from uuid import UUID

from awa.core.command import Command
from awa.core.db.errors import is_lost_connection, is_read_only
from awa.core.engine.observing.outage import MEMBER_OUTAGE, Outage, retry_reason
from awa.core.logs import Log
from awa.core.telemetry.metrics import Counter, Duration, Gauge
from awa.core.units.formatting import quantity

log = Log("awa")
worker_log = Log("awa.worker")

# Workers record these once per claim or batch, never per job.
HOOK_FAILURES = Counter("awa_hook_failures_total", "Hooks that raised an error", ["event"])
EVENTS_DROPPED = Counter(
    "awa_hook_events_dropped_total", "Events dropped because hooks were too slow", ["event"]
)
INSERTED = Counter("awa_jobs_inserted_total", "Jobs inserted by this process", ["queue"])
CLAIMED = Counter("awa_jobs_claimed_total", "Attempts that this process claimed", ["queue"])
CLAIMS_LIMITED = Counter(
    "awa_claims_limited_total", "Claims that a limit of the queue reduced", ["queue", "reason"]
)
ENDED = Counter("awa_jobs_ended_total", "Attempts that ended, by outcome", ["queue", "outcome"])
ATTEMPTS_LOST = Counter(
    "awa_attempts_lost_total", "Attempts that ended here after they had been rescued"
)
FOLLOW_UPS_LATE = Counter(
    "awa_follow_ups_inserted_late_total",
    "Failed jobs whose pending follow-ups this process inserted",
)
RUN_S = Counter("awa_jobs_run_seconds_total", "Run time of handlers in seconds", ["queue"])
RUNNING = Gauge("awa_jobs_running", "Attempts that this process is running", ["queue"])
SLOTS = Gauge("awa_slots", "Handlers that may run at once", ["queue"])
SLOTS_BUSY = Gauge("awa_slots_busy", "Handlers that are running, including lost ones", ["queue"])
SLOTS_LOST = Gauge(
    "awa_slots_lost", "Handlers that are still running although their attempt has ended", ["queue"]
)
THREADS_ABANDONED = Gauge(
    "awa_threads_abandoned", "Calls in threads that outlive their attempt, and take up no slot"
)
CLAIM_S = Duration("awa_claim_duration_seconds", "Duration of one claim call", ["queue"])
FINISH_S = Duration("awa_finish_duration_seconds", "Duration of one call that ends attempts")
HEARTBEATS = Counter("awa_heartbeats_total", "Heartbeats, by result", ["result"])
DATABASE_ERRORS = Counter(
    "awa_database_errors_total", "Calls that failed and are retried", ["call"]
)
LISTENING = Gauge("awa_listener_connected", "1 while the LISTEN connection is up", across="min")
LEADING = Gauge("awa_maintenance_leader", "1 while this process leads maintenance")
MAINTENANCE_TASK_S = Duration(
    "awa_duty_duration_seconds", "Duration of one maintenance task run", ["duty"]
)
MAINTENANCE_FAILURES = Counter(
    "awa_duty_failures_total", "Failed runs of a maintenance task", ["duty"]
)
LOOP_BLOCKED_S = Counter(
    "awa_event_loop_blocked_seconds_total",
    "Time in seconds during which a handler blocked the event loop",
    ["kind"],
)
DECLARED_DEAD = Counter(
    "awa_runtimes_declared_dead_total", "Worker and maintenance processes declared dead"
)
RESCUED = Counter(
    "awa_attempts_rescued_total",
    "Rescued attempts, by cause (runtime, deadline, stranded)",
    ["cause"],
)
RING_CHECKS = Counter(
    "awa_ring_rotation_checks_total", "Checks whether the ring can rotate, by result", ["result"]
)
RING_BLOCKED = Gauge(
    "awa_ring_blocked", "1 while the ring can't rotate because no slot is empty", across="max"
)
SLOTS_PRUNED = Counter("awa_ring_slots_pruned_total", "Slots whose space was freed")
RING_PINNED = Gauge("awa_ring_pinned", "1 while an old transaction prevents pruning", across="max")
RETENTION_OVERDUE_S = Gauge(
    "awa_retention_overdue_seconds",
    "How late the deletion of the oldest completed job is, or 0 while it is on time",
    across="database",
)
FOLLOW_UPS_PENDING = Gauge(
    "awa_follow_ups_pending",
    "Failed jobs whose follow-ups are pending, counted up to 10,000",
    across="database",
)
UNKNOWN_KINDS = Gauge(
    "awa_jobs_unknown_kind",
    "Jobs that wait for a worker that knows their kind, counted up to 10,000",
    ["queue", "kind"],
    across="database",
)
FOLLOW_UPS_DROPPED = Counter(
    "awa_follow_ups_dropped_total",
    "Failed jobs whose pending follow-ups were dropped after their retention period",
)
RESTORES = Counter(
    "awa_restores_recovered_total",
    "Times the database was found to be restored into another cluster",
)


def dropped(event: str) -> None:
    """An event was dropped, because hooks are too slow."""
    EVENTS_DROPPED.add(1, event)
    worker_log.warning("hooks are too slow, so a %s event was dropped", event)


def claimed(queue: str, jobs: int, seconds: float) -> None:
    """One claim call returned `jobs` attempts after `seconds`."""
    CLAIM_S.observe(seconds, queue)
    CLAIMED.add(jobs, queue)


def set_running(queue: str, attempts: int) -> None:
    """Set how many attempts of this queue are claimed and haven't ended."""
    RUNNING.set(attempts, queue)


def set_slots(queue: str, slots: int, busy: int, lost: int) -> None:
    """Set the numbers of total, busy and lost slots of this queue."""
    SLOTS.set(slots, queue)
    SLOTS_BUSY.set(busy, queue)
    SLOTS_LOST.set(lost, queue)


def ended(counts: Mapping[tuple[str, str], int], busy_s: Mapping[str, float], lost: int) -> None:
    """Attempts ended: their number by (queue, outcome), and the time in handlers by queue."""
    for (queue, outcome), jobs in counts.items():
        ENDED.add(jobs, queue, outcome)
    for queue, seconds in busy_s.items():
        RUN_S.add(seconds, queue)
    ATTEMPTS_LOST.add(lost)


# Database calls that waited for a blocked event loop can run into their time limits afterwards.
LATE_AFTER_BLOCK_S: Final = 15.0


class _Late:
    """The time until which slow database calls are attributed to a blocked event loop."""

    until_s = 0.0


def loop_blocked(kind: str, seconds: float) -> None:
    """A handler of this kind, or other code (""), blocked the event loop."""
    _Late.until_s = monotonic() + LATE_AFTER_BLOCK_S
    LOOP_BLOCKED_S.add(seconds, kind)


def claim_stuck(queue: str, seconds: float) -> None:
    """A claim hasn't returned for this long."""
    if monotonic() >= _Late.until_s:
        message = (
            "%sa claim from queue %s has been waiting for the database for %.0f s; another session "
            "may have locked Awa's tables (see pg_blocking_pids in pg_stat_activity), a "
            "synchronous standby may be unreachable, or large arguments may be arriving slowly"
        )
        worker_log.warning(message, _database(), queue, seconds)


_outage = Outage()


def _level_of(problem: BaseException) -> int:
    """Return the log level for an error of a call that is repeated.

    The log names an outage of the database once, not for each call. If the event loop was blocked,
    time limits say nothing about the database, and the block itself has been logged.
    """
    is_outage = is_lost_connection(problem) or is_read_only(problem)
    if not is_outage and not isinstance(problem, TimeoutError):
        return logging.WARNING
    if monotonic() >= _Late.until_s:
        MEMBER_OUTAGE.get(_outage).failed(problem)
    return logging.DEBUG


def started(runtime_id: UUID, roles: Iterable[str], queues: Collection[str]) -> None:
    """A runtime registered."""
    for queue in queues:
        for outcome in ("completed", "failed", "retried"):
            ENDED.begin(queue, outcome)
    RESCUED.begin("runtime")
    RESCUED.begin("stranded")
    named = ", ".join(queues) or "none"
    message = "%sruntime %s started: roles %s, queues %s"
    log.info(message, _database(), runtime_id, ", ".join(roles), named)


def stopped(runtime_id: UUID, returned: int) -> None:
    """A runtime shut down and handed back `returned` attempts."""
    attempts = quantity(returned, "unfinished attempt")
    log.info("runtime %s stopped, %s returned", runtime_id, attempts)


def _database() -> str:
    """Return the name of the fleet's database that this task serves, as the prefix of a message."""
    return MEMBER_OUTAGE.get(_outage).prefix


def declared_dead(old: UUID, new: UUID, dropped: int) -> None:
    """This runtime was declared dead. It drops its attempts and continues under a new id."""
    log.warning(
        "%sruntime %s was declared dead because it sent no heartbeats; %s dropped, "
        "continuing as %s",
        _database(),
        old,
        quantity(dropped, "attempt"),
        new,
    )


def trouble(call: str, problem: BaseException, retry_in_s: float) -> None:
    """A database call failed and will be repeated."""
    DATABASE_ERRORS.add(1, call)
    level = _level_of(problem)
    log.log(level, "%s failed, retrying in %.2f s: %s", call, retry_in_s, retry_reason(problem))


def recovered() -> None:
    """A database call succeeded after it had failed."""
    MEMBER_OUTAGE.get(_outage).ended()


def listening(connected: bool) -> None:
    """The connection for notifications is open or closed."""
    LISTENING.set_combined(int(connected), min)


def leading(leader: bool) -> None:
    """This process became or ceased to be the maintenance leader."""
    LEADING.set_combined(int(leader), max)
    if not leader:  # the next leader reports them
        RING_BLOCKED.set_combined(0, max)
        RING_PINNED.set_combined(0, max)


def maintenance_failed(task_name: str, problem: BaseException) -> None:
    """A maintenance task failed. It runs again at its usual time."""
    MAINTENANCE_FAILURES.add(1, task_name)
    log.log(_level_of(problem), "maintenance task %s failed: %s", task_name, retry_reason(problem))


_unknown_now: set[tuple[str, str]] = set()


def rescued(runtimes: int, attempts: int, deadlines: int) -> None:
    """A rescue declared runtimes dead, and ended their attempts and those past their deadline."""
    DECLARED_DEAD.add(runtimes)
    RESCUED.add(attempts, "runtime")
    RESCUED.add(deadlines, "deadline")
    if runtimes == 1:
        log.warning("1 process without heartbeats was declared dead")
    elif runtimes:
        log.warning("%d processes without heartbeats were declared dead", runtimes)
    if attempts:
        log.warning("ended %s of dead workers", quantity(attempts, "attempt"))
    if deadlines:
        log.warning("ended %s past the deadline", quantity(deadlines, "attempt"))


def rescued_stranded(attempts: int) -> None:
    """A rescue ended attempts that no worker held."""
    RESCUED.add(attempts, "stranded")
    if attempts:
        log.error("ended %s that no worker held", quantity(attempts, "stranded attempt"))


def about_later_jobs(job_id: int, sequential: object, state: str) -> str:
    """Return the end of a log line about a failure, if later jobs of the job's key wait for it."""
    if not sequential or (state == "failed" and sequential is not True):
        return ""
    until = "you retry or cancel it" if state == "failed" else "it succeeds or you cancel it"
    cancel = Command.of("job", "cancel", job_id)
    return f"; later jobs of its key wait until {until} ({cancel})"


def rescued_jobs(named: Iterable[Mapping[str, Any]], counts: Iterable[Mapping[str, Any]]) -> None:
    """Jobs were rescued. No worker logs or counts their failure.

    `counts` has the numbers of all of them by queue and state.
    """
    unnamed: collections.Counter[tuple[str, str]] = collections.Counter()
    for row in counts:
        ENDED.add(row["jobs"], row["queue"], "failed" if row["state"] == "failed" else "retried")
        unnamed[row["queue"], row["state"]] += row["jobs"]
    for job in named:
        unnamed[job["queue"], job["state"]] -= 1
        fails = job["state"] == "failed"
        where = "" if job["host"] is None else " (host %(host)s, process %(pid)d)"
        ended = "failed in attempt %(attempt)d of %(max_attempts)d"
        ended = ended if job.get("counts", True) else "lost its worker"
        log.log(
            logging.ERROR if fails else logging.WARNING,
            f"job %(job_id)d (%(kind)s, queue %(queue)s) {ended} %(result)s: %(error)s{where}"
            + about_later_jobs(job["job_id"], job.get("sequential"), job["state"]),
            {**job, "result": "(permanently)" if fails else "and runs again later"},
            extra=dict(job),
        )
    for (queue, state), jobs in (+unnamed).items():
        log.log(
            logging.ERROR if state == "failed" else logging.WARNING,
            "%s of queue %s failed %s for the same reason. To list the jobs in this state: "
            "awa job list --queue %s --state %s",
            quantity(jobs, "more job"),
            queue,
            "permanently" if state == "failed" else "in an attempt",
            shlex.quote(queue),
            state,
            extra={"queue": queue, "state": state, "count": jobs},
        )


def set_pending_follow_ups(jobs: int) -> None:
    """Set the number of failed jobs whose follow-ups are pending."""
    FOLLOW_UPS_PENDING.set(jobs)


def set_unknown_kinds(jobs: Mapping[tuple[str, str], int]) -> None:
    """Set how many jobs of each (queue, kind) wait for a worker that knows the kind."""
    for names in _unknown_now - jobs.keys():
        UNKNOWN_KINDS.set(0, *names)
    for names, count in jobs.items():
        UNKNOWN_KINDS.set(count, *names)
    _unknown_now.clear()
    _unknown_now.update(jobs)
