"""An installation on the simulated clock, whose workers come and go. It records who is paged.

A tick is as long as an interval of the statistics, so that many minutes take a second or two.
"""

from datetime import timedelta
from typing import NamedTuple
from uuid import uuid4

import orjson

from awa.apps.maintenance.maintenance import maintenance_tasks
from awa.contrib.celery.effects import store_results
from awa.core.engine.maintaining import leases
from awa.core.engine.working import runtimes
from awa.core.engine.working.claim import ClaimedJob
from awa.core.settings import Settings
from awa.monitoring.diagnosing import diagnosis
from awa.monitoring.findings import Severity
from tests.fixtures.engine import World
from tests.incidents.simulated import EVENING
from tests.rules import kit

TICK_S = 10
MAINTENANCE_TASKS = {
    "promotion",
    "workflows",
    "admission",
    "rules",
    "cron",
    "callback-time-outs",
    "activity",
}
STEP = "INSERT INTO awa.workflow_steps (workflow_id, type, key) VALUES (%s, 'step', %s)"


class Attempt(NamedTuple):
    worker: World
    job: ClaimedJob
    began_s: float


class Installation:
    """A maintenance process of its own, and the workers that a night starts."""

    def __init__(self, conn):
        self.conn, self.world = conn, World(conn, uuid4())
        self.now_s = 0
        self.workers = {}  # the slots of each, and the queues that share them
        self.running = []
        self.ended = 0
        self.problems = {}
        """By title, when the diagnosis first had each problem. Notices and alerts follow it."""
        self.maintenance_tasks = [
            maintenance_task
            for maintenance_task in maintenance_tasks(Settings())
            if maintenance_task.name in MAINTENANCE_TASKS
        ]

    async def begin(self):
        await self.skip(0)
        await runtimes.register(self.conn, self.world.runtime_id, ["maintenance"], {})
        await self.lead()

    async def skip(self, seconds):
        self.now_s += seconds
        now = EVENING + timedelta(seconds=self.now_s)
        await self.conn.execute("SELECT set_config('night.now', %s, false)", [now.isoformat()])

    async def start(self, slots=2, queues=("default",)):
        worker = World(self.conn, uuid4())
        served = dict.fromkeys(queues, slots)
        await runtimes.register(self.conn, worker.runtime_id, ["worker"], served)
        self.workers[worker] = slots, queues
        return worker

    async def stop(self, worker):
        unfinished = [one.job for one in self.running if one.worker is worker]
        await worker.finish(unfinished, "returned")
        await runtimes.stop(self.conn, worker.runtime_id)
        self.lose(worker)

    def lose(self, worker):
        del self.workers[worker]
        self.running = [one for one in self.running if one.worker is not worker]

    async def enqueue(self, jobs, kind, takes_s=0, reports=None, ends="completed", **options):
        """Add jobs. `reports` is a key of `report`, and `ends` the outcome of each attempt."""
        args = orjson.dumps({"takes_s": takes_s, "reports": reports, "ends": ends})
        await self.world.enqueue(jobs, kind=kind, args_json=args, **options)

    async def run(self, seconds):
        for _ in range(seconds // TICK_S):
            await self.skip(TICK_S)
            await self.work()
            for worker in self.workers:
                await worker.heartbeat()
                await self.claim(worker)
            await self.lead()
            for finding in await diagnosis.examine(self.conn, thorough=False):
                if finding.severity is Severity.PROBLEM:
                    self.problems.setdefault(finding.title, self.now_s)

    async def lead(self):
        await self.world.heartbeat()
        await leases.take(self.conn, "maintenance", self.world.runtime_id, ttl_s=15)
        await self.world.rescue()
        for maintenance_task in self.maintenance_tasks:
            await maintenance_task.run_once(self.conn)

    async def claim(self, worker):
        slots, queues = self.workers[worker]
        for queue in queues:
            if free := slots - sum(one.worker is worker for one in self.running):
                jobs = await kit.take(worker, free, queue)
                self.running += [Attempt(worker, job, self.now_s) for job in jobs]

    async def work(self):
        for attempt in self.running[:]:
            args, age_s = orjson.loads(attempt.job.args), self.now_s - attempt.began_s
            if age_s < args.get("takes_s", 0):
                await self.report(attempt.worker, attempt.job, args.get("reports"), age_s)
            else:
                await self.end(attempt.worker, attempt.job, args.get("ends", "completed"))
                self.running.remove(attempt)

    async def report(self, worker, job, how, age_s):
        if how == "steps":
            await self.conn.execute(STEP, [job.job_id, str(self.now_s)])
        elif how == "update_state":
            state = str(job.job_id), job.job_id, "PROGRESS", str(age_s).encode(), None
            await store_results(self.conn, [state], is_final=False)
        reports = {
            "progress": {"progress": [{"percent": age_s // 30}]},
            "progress at first": {"progress": [{"percent": min(age_s, 30)}]},
            "the start": {"progress": [{"percent": 0}]},
            "checkpoints": {"metadata": [{"row": age_s}]},
        }
        await worker.heartbeat([job], **reports.get(how, {}))

    async def end(self, worker, job, outcome):
        self.ended += 1
        if outcome == "waiting":
            await worker.wait(job, await worker.register(job, timeout_s=86_400))
        else:
            details = {"retried": {"error": kit.DOWN}, "snoozed": {"delay_s": 86_400.0}}
            await worker.finish([job], outcome, **details.get(outcome, {}))
