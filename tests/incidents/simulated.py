"""Play a night on a simulated clock, so that it is quick and has the same result on any machine.

The database is real, and so are the claims, the leader's maintenance tasks, the diagnosis and the notices.
Only the two workers are simulated. They share one session, whose setting `night.now` is the time.
"""

from datetime import UTC, datetime, timedelta
from itertools import groupby
from uuid import uuid4

import orjson
import psycopg

from awa.apps.maintenance.maintenance import maintenance_tasks
from awa.apps.worker.attempts.expiry import Expired
from awa.apps.worker.attempts.results import AttemptResult
from awa.apps.worker.running.execution import decide
from awa.core.db.migrate import migrate
from awa.core.engine.maintaining import leases
from awa.core.engine.working import runtimes
from awa.core.engine.working.finish import Ending, finish
from awa.core.outcome import RetryAfter
from awa.core.settings import Settings
from awa.rules.defining import declarations
from tests.fixtures.engine import World
from tests.incidents.night import Call
from tests.incidents.stage import Stage
from tests.rules import kit

EVENING = datetime(2026, 1, 15, 1, tzinfo=UTC)
CLAIMS_PER_TICK = 3
MAINTENANCE_TASKS = {
    "promotion",
    "rules",
    "rule-retention",
    "rule-records",
    "declared-rules",
    "activity",
}

# Functions belong to one database, so this changes no other.
REPLACE_CLOCK = """
    ALTER FUNCTION pg_catalog.{name}() RENAME TO real_{name};
    CREATE FUNCTION pg_catalog.{name}() RETURNS timestamptz LANGUAGE sql {volatility}
        RETURN coalesce(current_setting('night.now', true)::timestamptz, real_{name}());
"""
CLOCKS = {
    "clock_timestamp": "VOLATILE",
    "now": "STABLE",
    "statement_timestamp": "STABLE",
    "transaction_timestamp": "STABLE",
}


async def prepare(url, storage):
    """Give an empty database the simulated clock, and then the schema."""
    async with await psycopg.AsyncConnection.connect(url, autocommit=True) as conn:
        for name, volatility in CLOCKS.items():
            await conn.execute(REPLACE_CLOCK.format(name=name, volatility=volatility))
        await migrate(conn, storage)


class SimulatedStage(Stage):
    """Two simulated workers, one of which leads."""

    def __init__(self, night, conn):
        super().__init__(night, conn)
        self.evening = EVENING
        self.workers = []
        self.running = []  # the worker, the claimed job and the call of each attempt
        self.maintenance_tasks = [
            maintenance_task
            for maintenance_task in maintenance_tasks(Settings())
            if maintenance_task.name in MAINTENANCE_TASKS
        ]

    async def begin(self):
        await self.conn.execute("SELECT setseed(0)")
        await self.wait_until(0)
        await self.deploy(self.night.rules)

    async def work(self):
        await self.lead()
        await self.wait_until(self.now_s + 0.01)
        await self.end_calls()
        for _ in range(CLAIMS_PER_TICK):
            if not await self.begin_calls() or not await self.end_calls():
                break

    async def wait_until(self, at_s):
        self.now_s = at_s
        now = EVENING + timedelta(seconds=at_s)
        await self.conn.execute("SELECT set_config('night.now', %s, false)", [now.isoformat()])

    async def deploy(self, rules):
        """Start two workers. The old ones only finish their calls."""
        options = {"allow_all": False, "settings": Settings()}
        declared = [declarations.Declaration.parse(*rule, **options) for rule in rules]
        entries = await declarations.declare(self.conn, "shop", declared)
        await self.conn.execute("UPDATE awa.runtimes SET schedules = NULL")
        self.workers = [World(self.conn, uuid4()) for _ in range(2)]
        for worker in self.workers:
            await runtimes.register(
                self.conn,
                worker.runtime_id,
                ["worker", "maintenance"],
                self.night.queues,
                app="shop",
                schedules=entries,
                kinds=sorted({traffic.kind for traffic in self.night.traffic}),
            )
        await declarations.follow_workers(self.conn)

    async def lead(self):
        if self.is_due("heartbeat", 5):
            await self.conn.execute("UPDATE awa.runtimes SET heartbeat_at = now()")
            await leases.take(self.conn, "maintenance", self.workers[0].runtime_id, ttl_s=15)
        for maintenance_task in self.maintenance_tasks:
            is_needed = self.night.rules or maintenance_task.name == "promotion"
            if is_needed and self.is_due(maintenance_task.name, maintenance_task.interval_s):
                while await maintenance_task.run_once(self.conn) >= maintenance_task.bound:
                    pass

    async def begin_calls(self):
        """Fill the free slots, and return whether a call has begun."""
        before = len(self.running)
        for queue, slots in self.night.queues.items():
            for worker in self.workers:
                free = slots - sum(w is worker and job.queue == queue for w, job, _ in self.running)
                jobs = await kit.take(worker, free, queue) if free else []
                self.running += [(worker, job, self.call(job)) for job in jobs]
                if len(jobs) < free:  # the other worker would find nothing either
                    break
        self.workers.reverse()
        return len(self.running) > before

    def call(self, job):
        number = orjson.loads(job.args)["job"]
        enqueued_s, traffic = self.jobs[number]
        call = Call(number, traffic.kind, self.now_s, self.now_s + traffic.takes_s)
        if traffic.expires_s is not None and self.now_s > enqueued_s + traffic.expires_s:
            call.result, call.ended_s = "expired", self.now_s
        self.night.answer(call, self.played.calls)
        self.played.calls.append(call)
        return call

    async def end_calls(self):
        """Report the calls that have ended, and return whether there were any."""
        ended = [attempt for attempt in self.running if attempt[2].ended_s <= self.now_s + 0.001]
        self.running = [attempt for attempt in self.running if attempt not in ended]
        for worker, attempts in groupby(ended, key=lambda attempt: attempt[0]):
            calls = {job.lane_seq: (job, call) for _, job, call in attempts}
            endings = [ending_of(job, call) for job, call in calls.values()]
            for seq, state in (await finish(self.conn, worker.runtime_id, endings)).items():
                call = calls[seq][1]
                call.ended_s = self.now_s
                if state in ("completed", "failed", "cancelled"):
                    end = "expired" if call.result == "expired" else state
                    self.played.ends[call.job] = end, self.now_s
        return bool(ended)


def ending_of(job, call):
    """Return what a worker reports for a call."""
    if call.result == "error" and call.asked_s is not None:  # as contrib/celery reports it
        error = {"kind": "ConnectionError", "error": "refused", "wait": "requested"}
        result = AttemptResult("retried", float(call.asked_s), error)
    else:
        returned = {
            "ok": None,
            "error": ConnectionError("refused"),
            "timeout": TimeoutError("no answer"),
            "later": RetryAfter(call.asked_s or 0),
            "expired": Expired("it is too late"),
        }
        result = decide(returned[call.result])
    return Ending(
        job.lane_id, job.claim_no, job.lane_seq, result.outcome, result.delay_s, result.error
    )
