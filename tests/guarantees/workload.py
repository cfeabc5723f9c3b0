"""Run the application with two workers, a producer, and an operator who cancels a backlog."""

import os
import signal
import subprocess
import sys
import threading
from contextlib import suppress
from itertools import count

import psutil
from kombu.exceptions import OperationalError

import awa
from tests.conventions.walk import ROOT
from tests.fixtures.commands import with_limits
from tests.fixtures.waiting import InvariantBroken, until
from tests.guarantees import app, log
from tests.guarantees.cluster import query

PAUSED_SLOTS = 3
QUEUES = (
    "default=6",
    "once=2",
    "bare=2",
    "keys=6",
    "limited=3",
    "unwanted=50",
    "celery=1",
    "rated=4",
    "weighed=4",
    "mixed=4",
    "flooded=2",
    f"paused={PAUSED_SLOTS}",
)
BACKLOG_JOBS = 60  # of each kind
QUICK_PER_SLOW = 10
UNWANTED_JOBS = 500
FLOOD_JOBS = 600
CANCELLED_PER_S = 20
PAUSE_S = 0.25
NUMBERED = (app.once, app.bare_once, app.keyed, app.limited, app.rated, app.parent, app.order)
QUICK_RESCUE = {
    "awa.core.engine.maintaining.stranded.INTERVAL_MAX_S": 0.5,
    "awa.apps.maintenance.rounds.QUIET_INTERVAL_S": 0.5,
    "awa.apps.worker.health.heartbeat.UNANSWERED_WATCH_S": 5.0,
}
# Makes this workload count as heavy, so that the relay of notifications runs during the fault.
HEAVY_LOAD = {"awa.apps.worker.relay.load.HEAVY_MAX_PER_S": 4.0}
# Claims would park the flood of a paused operation long before the fault, instead of passing it.
ALWAYS_AT_FULL_SPEED = """
    CREATE OR REPLACE FUNCTION awa.holds_at_full_speed(p_queue text, OUT ids uuid[])
    RETURN (SELECT array_agg(id) FROM awa.active_rules WHERE guards_up_to IS NOT NULL)
"""
UNFINISHED = """
    SELECT id, kind, state::text, metadata, errors -> -1 ->> 'error' FROM awa.jobs
     WHERE state NOT IN ('completed', 'failed', 'cancelled') LIMIT 10
"""


class Worker:
    """`awa worker run` with all its processes."""

    def __init__(self, name, stale_s, limits):
        self.name = name
        self.output = log.folder() / f"{name}.txt"
        command = [sys.executable, "-m", "awa", "worker", "run", f"{app.__name__}:app"]
        variables = with_limits(limits) | {
            "GUARANTEES_WORKER": name,
            "AWA_HEARTBEAT_INTERVAL_S": "1",
            "AWA_RUNTIME_STALE_S": str(stale_s),
            "AWA_LEASE_TTL_S": "6",
        }
        with self.output.open("w") as output:
            self._process = psutil.Popen(
                [*command, *(f"--queue={queue}" for queue in QUEUES)],
                cwd=ROOT,
                env=os.environ | variables,
                stdout=output,
                stderr=subprocess.STDOUT,
            )

    def is_ready(self):
        assert self._process.poll() is None, self.output.read_text()
        return "Working on" in self.output.read_text()

    def send(self, signal_number):
        for process in [self._process, *self._process.children(recursive=True)]:
            with suppress(psutil.NoSuchProcess):
                process.send_signal(signal_number)

    def kill(self):
        if self._process.is_running():
            self.send(signal.SIGSTOP)  # so that no process reacts to the end of another
            self.send(signal.SIGKILL)
            self._process.wait()


class Workload:
    """The application during one fault. `operator` is a client that bypasses any pooler."""

    def __init__(self, cluster, relay, producer, operator):
        self.cluster = cluster
        self.relay = relay
        self.workers = []
        self._producer = producer
        self._operator = operator
        self._operation_id = None
        self._retry_id = None
        self._hold_id = None
        self._unreported = {}
        self._paused_job = None
        self._numbers = count()
        self._stopping = threading.Event()
        self._threads = []

    def start(self, stale_s, *, is_heavy=False):
        """Return when both workers are in the middle of the backlog, and so is the operation."""
        operator = self._operator
        query(self.cluster.primary, "CREATE TABLE bookings (number int)")
        operator.set_queue_limits("limited", max_running=app.QUEUE_LIMIT)
        operator.set_queue_limits("rated", rate_limit=app.RATE_PER_S, rate_period_seconds=1)
        quota = {"rate_limit": app.QUOTA_PER_S, "cost": "arg:tokens"}
        operator.create_rule("limit", quota, {"queue": "weighed"})
        operator.pause_queue("unwanted")
        # A colleague's retry, which reaches the jobs only after they have been cancelled.
        cancelled = {"queue": "unwanted", "state": "cancelled"}
        self._retry_id = operator.submit_batch_operation("retry", {}, cancelled)["id"]
        operator.pause_batch_operation(self._retry_id)
        self._hold_flood()
        limits = QUICK_RESCUE | (HEAVY_LOAD if is_heavy else {})
        self.workers = [Worker(name, stale_s, limits) for name in ("first", "second")]
        unwanted = operator.insert_many([app.unwanted.draft(n) for n in range(UNWANTED_JOBS)])
        self._unreported = {job.id: job for job in unwanted}
        until(lambda: all(worker.is_ready() for worker in self.workers))
        self._pause_busy_queue()
        self._operation_id = operator.submit_batch_operation(
            "cancel", {}, filter={"queue": "unwanted"}, max_rows_per_second=CANCELLED_PER_S
        )["id"]
        self._in_background(self._watch_operation)
        until(lambda: any(entry.event == "cancelled" for entry in log.read()))
        self._enqueue(BACKLOG_JOBS)
        self._in_background(self._enqueue)
        awaited = {(event, worker.name) for event in ("celery", "end") for worker in self.workers}
        until(lambda: awaited <= {(entry.event, entry.worker) for entry in log.read()})
        until(lambda: any(entry.kind == "behind" and entry.worker for entry in log.read()))
        assert query(self.cluster.primary, "TABLE awa.held_ranges"), "claims have parked the flood"
        if is_heavy:
            until(lambda: query(self.cluster.primary, "SELECT WHERE awa.is_relayed()"))

    def finish(self):
        """Enqueue new jobs, and run all that are left. Returns the operation."""
        operator = self._operator
        self._stop_operation()
        until(lambda: succeeds(operator.resume_queue, "unwanted"))
        self._stop_threads()
        until(lambda: succeeds(self._enqueue, BACKLOG_JOBS // 6))
        (log.folder() / "hurry").touch()
        operation = operator.wait_batch_operation(self._operation_id, timeout=120)
        operator.resume_batch_operation(self._retry_id)
        retry = operator.wait_batch_operation(self._retry_id, timeout=120)
        assert retry["total_matched"] >= operation["processed"], "the retry has missed the jobs"
        operator.resume_batch_operation(self._hold_id)
        self._resume_busy_queue()
        operator.pause_cron_job("each second")
        try:
            until(lambda: not query(self.cluster.primary, UNFINISHED), invariant=True)
        except InvariantBroken as problem:
            problem.add_note(f"Unfinished jobs: {query(self.cluster.primary, UNFINISHED)}")
            raise
        return operation

    def close(self):
        for worker in self.workers:
            worker.kill()
        self.cluster.resume()
        self._stop_threads()

    def _stop_operation(self):
        """Stop the cancellation before it can repeat the chunks that the database has lost.

        This takes a new client, because the operator's may wait for seconds until it reconnects.
        """
        with awa.Client(self.cluster.url()) as client, suppress(awa.Conflict):  # it has ended
            client.cancel_batch_operation(self._operation_id)

    def _hold_flood(self):
        """Hold a flood with a cancellation that waits until the fault is over."""
        query(self.cluster.primary, ALWAYS_AT_FULL_SPEED)
        jobs = self._operator.insert_many([app.flood.draft(n) for n in range(FLOOD_JOBS)])
        self._hold_id = self._operator.submit_batch_operation(
            "cancel", {}, filter={"kind": "flood"}, hold_jobs=True
        )["id"]
        self._operator.pause_batch_operation(self._hold_id)
        log.record("held", jobs[0], 0)

    def _pause_busy_queue(self):
        """Pause a queue when slow jobs, which follow quick ones, have filled all its slots."""
        quick = app.quick.options(queue="paused")
        drafts = [quick.draft(n) for n in range(BACKLOG_JOBS * QUICK_PER_SLOW)]
        drafts += [app.blocking.draft(n) for n in range(BACKLOG_JOBS)]
        self._paused_job = self._operator.insert_many(drafts)[-1]
        slots = PAUSED_SLOTS * len(self.workers)
        until(lambda: sum(entry.kind == "blocking" for entry in log.read()) == slots)
        self._operator.pause_queue("paused")
        log.record("paused", self._paused_job, 0)

    def _resume_busy_queue(self):
        """Resume the queue after its slots have become free, so that kept jobs have started."""
        running = "SELECT FROM awa.jobs WHERE queue = 'paused' AND state = 'running'"
        until(lambda: not query(self.cluster.primary, running), invariant=True)
        log.record("resumed", self._paused_job, 0)
        self._operator.resume_queue("paused")

    def _stop_threads(self):
        self._stopping.set()
        for thread in self._threads:
            thread.join()

    def _in_background(self, action):
        def repeat():
            while not self._stopping.wait(PAUSE_S):
                succeeds(action)

        self._threads.append(threading.Thread(target=repeat))
        self._threads[-1].start()

    def _enqueue(self, jobs=1):
        """Enqueue jobs of each kind, together and singly, and record the confirmations."""
        numbers = [next(self._numbers) for _ in range(jobs)]
        drafts = [(n, task.draft(n)) for n in numbers for task in NUMBERED]
        drafts += [(n, app.ordered.draft(n, n % app.ACCOUNTS)) for n in numbers]
        drafts += [(n, app.weighed.draft(n, app.cost_of(n))) for n in numbers]
        drafts += [(n, app.quick.draft(n)) for n in numbers * QUICK_PER_SLOW]
        drafts += [(n, app.behind.draft(n)) for n in numbers]
        slow_tasks = app.slow, app.slow_once.options(max_attempts=1)
        drafts += [(n, slow_tasks[n % 2].draft(n)) for n in numbers]
        last_number, last = drafts.pop(0)
        inserted = self._producer.insert_many([draft for _, draft in drafts])
        for (number, _), job in zip(drafts, inserted, strict=True):
            log.record("enqueued", job, number)
        log.record("enqueued", self._producer.insert(last), last_number)
        shared_number = last_number // 10
        log.record(
            "enqueued", self._producer.insert(app.unique.draft(shared_number)), shared_number
        )
        for number in numbers[::3]:
            (app.first.s(number) | app.second.s()).delay()

    def _watch_operation(self):
        items = self._operator.list_batch_operation_items(
            self._operation_id, outcome="processed", limit=UNWANTED_JOBS
        )
        for item in items:
            if job := self._unreported.pop(item["job_id"], None):
                log.record("cancelled", job, 0)


def succeeds(call, *args):
    """Return False if a call fails because of the fault. It has then confirmed nothing."""
    try:
        call(*args)
    except awa.DatabaseError, OperationalError:
        return False
    return True
