"""Watch the event loop from threads.

A handler that blocks the event loop, for example with `time.sleep`, also blocks the heartbeats. The
database would declare the worker dead and run its jobs elsewhere, although they are still running
here. So while heartbeats are late, a thread reports that the process is alive. It doesn't know
which attempts have ended, so it changes nothing else. If the whole process is suspended, the thread
is as well, and the worker is declared dead.

Heartbeats are also late if the connections have gone silent, as in a failover. The thread's new
connection then serves to replace them.

Another thread finds and logs the cause. Neither waits for the log, which may be that cause.
"""

import asyncio
import contextlib
import math
import threading
from time import monotonic
from typing import Final, NamedTuple

from awa.apps.worker.attempts.attempt import WorkerLedger
from awa.apps.worker.attempts.interruptions import (
    cut_off,
    log_interruption,
    must_not_restart,
    returned,
)
from awa.apps.worker.attempts.stacks import line_of_thread
from awa.apps.worker.attempts.starts import uptime_s
from awa.apps.worker.context import WorkerContext
from awa.apps.worker.health.abandoned_threads import Abandoned, AbandonedThreads
from awa.apps.worker.health.heartbeat import allow_starts
from awa.apps.worker.health.stuck_handlers import TroubleWatch
from awa.core.engine.observing import metrics
from awa.core.engine.working import runtimes
from awa.core.engine.working.finish import finish
from awa.core.engine.working.runtimes import WorkerProblems
from awa.core.errors import AwaError
from awa.core.log_writer import never_stalling
from awa.core.logs import Log
from awa.core.units.formatting import quantity

# The pause between two checks while handlers run.
PAUSE_S: Final = 0.5
# A shorter delay is no problem for other jobs.
BLOCKED_AFTER_S: Final = 1.0
# A longer block is reported to the database at once, even if no heartbeat is late yet.
REPORT_AFTER_S: Final = 3.0
SIGN_TIMEOUT_S: Final = 15.0
# After a logged block, further ones are summarized at this interval.
SUMMARY_S: Final = 60.0

log = Log("awa.worker")


class Watchdog:
    """The threads that watch the event loop of a worker."""

    def __init__(self, worker: WorkerContext) -> None:
        self._worker = worker
        self._loop = asyncio.get_running_loop()
        self._loop_thread = threading.get_ident()
        self._interval_s = worker.settings.heartbeat_interval_s
        # Heartbeats are late after a quarter of the time that is left until the worker counts as
        # dead.
        self._late_s = self._interval_s + (worker.settings.runtime_stale_s - self._interval_s) / 4
        self._pause_s = min(PAUSE_S, self._late_s / 2)
        self._blocked_after_s = min(BLOCKED_AFTER_S, self._late_s)
        self._sign_sent_s = 0.0
        self._sign_wanted = threading.Event()
        self._handlers_run = threading.Event()
        self._stopping = threading.Event()
        self._blocked_since_s: float | None = None
        self._reports = BlockReports()
        self._troubles = TroubleWatch()
        self.trouble: WorkerProblems = WorkerProblems()
        """The latest state, for the heartbeat."""
        self._threads = AbandonedThreads()
        self.abandoned: Abandoned = Abandoned()
        """The latest state of the threads that outlive their attempts."""
        self.is_retiring: bool = False
        """The supervisor has stopped this worker's claims."""
        self._replacement_waits: str | None = None

    @property
    def blocked_s(self) -> float:
        """For how many seconds the event loop hasn't responded, or 0."""
        since_s = self._blocked_since_s
        return 0.0 if since_s is None else monotonic() - since_s

    def start(self) -> None:
        """Start the threads. They end after `stop`, or when the event loop is closed."""
        threading.Thread(target=self._watch, name="awa-watchdog", daemon=True).start()
        threading.Thread(target=self._keep_alive, name="awa-signs-of-life", daemon=True).start()

    def stop(self) -> None:
        """End the threads soon."""
        self._stopping.set()
        self._sign_wanted.set()
        self._handlers_run.set()

    def wake(self) -> None:
        """Begin to check often, because handlers are about to run."""
        if not self._handlers_run.is_set():
            self._handlers_run.set()

    def note_retirement(self) -> None:
        """Report that the supervisor has stopped this worker's claims. Any thread may call it."""
        self.is_retiring = True
        self.wake()

    def note_replacement_wait(self, reason: str | None) -> None:
        """Report why the supervisor can't replace this worker yet. Any thread may call it."""
        self._replacement_waits = reason
        self.wake()

    async def hand_back_if_blocked(self) -> int:
        """Requeue all jobs if the event loop can't do so at the end of a shutdown.

        Call it in another thread. Returns the number of jobs.
        """
        if not self.blocked_s:
            return 0
        ledger = self._worker.ledger
        for attempt in cut_off(self._worker.running(), self._worker.processes.waiting):
            log_interruption(attempt, "failed" if must_not_restart(attempt) else "returned")
        # The leader fails the other jobs as after a crash, which also calls their `on_failed`.
        endings = [returned(attempt) for attempt in ledger if not must_not_restart(attempt)]
        async with self._worker.reserved.from_thread() as conn:
            return len(await finish(conn, ledger.runtime_id, endings))

    @never_stalling()
    def _watch(self) -> None:
        while not self._stopping.is_set() and not self._loop.is_closed():
            self._handlers_run.clear()
            if not self._worker.running():
                self._handlers_run.wait(self._interval_s)
            # Pause even after a wake-up. Waking this thread for every job would cost more than
            # running a short job.
            self._stopping.wait(self._pause_s)
            self._check()
            self._update_trouble()
            self._reports.summarize(SUMMARY_S)
        self._reports.summarize(0.0)

    @never_stalling()
    def _keep_alive(self) -> None:
        while not self._stopping.is_set() and not self._loop.is_closed():
            self._send_sign_of_life()
            latest_s = max(self._worker.ledger.confirmed_s, self._sign_sent_s)
            if self._sign_wanted.wait(max(self._pause_s, latest_s + self._late_s - monotonic())):
                self._sign_wanted.clear()

    def _check(self) -> None:
        """Wait until the event loop responds. If that takes long, report what blocks it."""
        responded = threading.Event()
        asked_s = monotonic()
        with contextlib.suppress(RuntimeError):  # the event loop is closed
            self._loop.call_soon_threadsafe(responded.set)
        if responded.wait(self._blocked_after_s) or not self._loop.is_running():
            return
        running = self._what_runs()
        late_s = monotonic() - asked_s - self._blocked_after_s
        if late_s > PAUSE_S and running.kind is None:
            return  # this thread was late too, so the whole process was suspended
        self._blocked_since_s = counted_s = asked_s
        self._reports.begins(running)
        while not responded.wait(self._pause_s) and self._loop.is_running():
            counted_s = self._count(running, counted_s)
            self._update_trouble()
            self._sign_wanted.set()
            running = self._what_runs()
        self._count(running, counted_s)
        self._blocked_since_s = None
        self._reports.ends(monotonic() - asked_s)

    def _count(self, running: Running, since_s: float) -> float:
        """Count the time since `since_s`, and return the current time."""
        now_s = monotonic()
        metrics.loop_blocked(running.kind or "", now_s - since_s)
        self._reports.add(running, now_s - since_s)
        self._troubles.add_block(running.place, now_s - since_s)
        return now_s

    def _update_trouble(self) -> None:
        """Update `trouble`, and request an early report if the problem is new."""
        grace_s = self._worker.settings.cancel_grace_s
        old = self.trouble
        running = self._worker.running()
        self.abandoned = self._threads.check(self._worker.ledger.runtime_id, running)
        self.trouble = new = self._troubles.check(running, grace_s)._replace(
            abandoned_threads=self.abandoned.threads,
            abandoned_by=self.abandoned.examples,
            is_retiring=self.is_retiring,
            replacement_waits=self._replacement_waits,
        )
        if _outline(old) != _outline(new):
            with contextlib.suppress(RuntimeError):  # the event loop is closed
                self._loop.call_soon_threadsafe(self._worker.beat_soon)

    def _what_runs(self) -> Running:
        """Return what the event loop is running now."""
        line = line_of_thread(self._loop_thread)
        task = asyncio.current_task(self._loop)
        for attempt in self._worker.running():
            if task is not None and attempt.runner is task:
                return Running(attempt.row.kind, attempt.row.job_id, line)
        return Running(None, None, line)

    def _send_sign_of_life(self) -> None:
        """Report that this process is alive, if its heartbeats are late or a long block is new."""
        ledger = self._worker.ledger
        now_s = monotonic()
        since_s = self._blocked_since_s
        latest_s = max(ledger.confirmed_s, self._sign_sent_s)
        is_new = since_s is not None and latest_s < since_s + REPORT_AFTER_S <= now_s
        if ledger.dead or (now_s - latest_s < self._late_s and not is_new):
            return
        try:
            asyncio.run(self._report_alive(ledger))
        except (AwaError, OSError) as problem:  # the next check tries again
            log.debug("reporting that the worker is alive failed: %s", problem)
        else:
            self._sign_sent_s = now_s

    async def _report_alive(self, ledger: WorkerLedger) -> None:
        runtime_id = ledger.runtime_id
        sent_s = uptime_s()
        if self.blocked_s:
            connecting = self._worker.reserved.from_thread()
        else:  # a silent host must leave time for the next one before the worker counts as dead
            host_timeout_s = self._worker.settings.runtime_stale_s / 10
            connecting = self._worker.reserved.recover(host_timeout_s, _log_recovery)
        async with asyncio.timeout(SIGN_TIMEOUT_S), connecting as conn:
            if (await runtimes.heartbeat(conn, runtime_id, None)).alive:
                allow_starts(ledger, sent_s, self._worker.settings)
            await runtimes.report_trouble(conn, runtime_id, self.trouble)


def _log_recovery() -> None:
    log.warning("a heartbeat got no response, so this process replaced its connections")


def _outline(trouble: WorkerProblems) -> tuple[object, ...]:
    """Return the parts whose change is reported at once. The others wait for a heartbeat."""
    has_threads = bool(trouble.abandoned_threads)
    return trouble.lost_slots, trouble.blocked_by, has_threads, trouble.replacement_waits is None


class Running(NamedTuple):
    """The code that runs on the event loop. Without a handler, `kind` and `job_id` are None."""

    kind: str | None
    job_id: int | None
    line: str | None

    @property
    def place(self) -> str:
        """The kind and the line."""
        kind = self.kind or "other code"
        return f"{kind} at {self.line}" if self.line else kind


class BlockReports:
    """Logs when a block begins and ends. Further ones within a minute are summarized."""

    def __init__(self) -> None:
        self._logged_s = -math.inf
        self._logs_this = False
        self._further = 0
        self._further_s: dict[str, float] = {}

    def begins(self, running: Running) -> None:
        """Record that the event loop is blocked."""
        self._logs_this = not self._further and monotonic() - self._logged_s > SUMMARY_S
        if self._logs_this:
            job = "code" if running.kind is None else f"job {running.job_id} of kind {running.kind}"
            log.warning(
                "%s blocks the event loop%s, so this worker can't run other jobs; define the "
                "handler with def instead of async def, or call asyncio.to_thread",
                job,
                f" at {running.line}" if running.line else "",
            )

    def add(self, running: Running, seconds: float) -> None:
        """Count a part of the current block."""
        if not self._logs_this:
            self._further_s[running.place] = self._further_s.get(running.place, 0.0) + seconds

    def ends(self, seconds: float) -> None:
        """Record that the event loop responds again."""
        if self._logs_this:
            self._logged_s = monotonic()
            log.warning("the event loop responds again after %.1f s", seconds)
        else:
            self._further += 1

    def summarize(self, after_s: float) -> None:
        """Log the further blocks if the last message is older than `after_s`."""
        if not self._further or monotonic() - self._logged_s < after_s:
            return
        first, *others = sorted(self._further_s, key=lambda place: -self._further_s[place])
        log.warning(
            "the event loop was blocked %s, for %.1f s in total: %s%s",
            quantity(self._further, "more time"),
            sum(self._further_s.values()),
            first,
            f" and {quantity(len(others), 'more place')}" if others else "",
        )
        self._logged_s = monotonic()
        self._further = 0
        self._further_s.clear()
