"""Episodes in which dynamic schedules enqueue the jobs that the other features act on."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from awa.cron import service as cron
from tests.batch.kit import rows
from tests.concurrency.features import promises
from tests.concurrency.features.actions import Episode
from tests.concurrency.features.scene import QUEUES, RENAMED, TENANTS

DAY = timedelta(days=1)
NAMES = ("a-1", "a-2", "b-1")
TASKS = ("plain", "expiring", "once", "replaced", "ordered", "keyed")
PASS_A_DAY = """
    DELETE FROM awa.cron_ticks;
    UPDATE awa.cron_jobs SET next_fire_at = next_fire_at - interval '24 h',
           start_at = start_at - interval '24 h', end_at = end_at - interval '24 h'
"""


@dataclass
class Expected:
    """A daily schedule. Its `first` and `last` ticks count in days from the next one."""

    kind: str
    queue: str
    args: dict
    first: int
    last: int
    is_paused: bool


class ScheduledEpisode(Episode):
    """Also sets schedules, changes many at once, and lets days pass."""

    def __init__(self, stage, random, tasks=None):
        super().__init__(stage, random, tasks or random.sample(TASKS, 2))
        self.schedules: dict[str, Expected] = {}
        self.next_tick = datetime.now(UTC) + DAY / 2
        self.weights |= {
            self.enqueue: 1,
            self.set_schedule: 4,
            self.change_many: 6,
            self.pass_day: 9,
        }

    async def play(self, steps):
        for _ in NAMES:
            await self.set_schedule()
        await super().play(steps)

    async def _lead(self):
        await self._release_and_admit()
        await super()._lead()

    async def set_schedule(self):
        """Create or replace a schedule, which keeps its pause."""
        pick = self.random.choice
        name, kind, first = pick(NAMES), pick(self.tasks), pick((-2, 0, 0, 1))
        args, last = {"n": pick((0, 1)), "tenant": pick(TENANTS)}, first + pick((0, 2, 99, 99))
        is_paused = name in self.schedules and self.schedules[name].is_paused
        self.schedules[name] = Expected(kind, QUEUES[0], args, first, last, is_paused)
        self.story.append(f"set {name}: {self.schedules[name]}")
        start, end = (self.next_tick + days * DAY for days in (first, last))
        draft = self.stage.app.tasks[kind].draft(**args)
        await self.client.set_cron_job(name, DAY, draft, start=start, end=end)

    async def change_many(self):
        """Pause, resume, remove or change the schedules of a kind, or of a part of the name."""
        pick = self.random.choice
        action = pick(("pause", "resume", "resume", "change", "change", "remove"))
        kind, search = pick(((pick(self.tasks), None), (None, "a-"), (pick(self.tasks), "1")))
        new = {"is_paused": action == "pause"}
        if action == "change":
            new = {"queue": pick(QUEUES)} | ({"kind": kind + RENAMED} if kind else {})
        self.story.append(f"{action} schedules {kind=} {search=}: {new}")
        affected = [
            name
            for name, one in self.schedules.items()
            if kind in (None, one.kind) and (search or "") in name
            if action == "remove" or not new.items() <= vars(one).items()
        ]
        targets = {f"to_{name}": value for name, value in new.items() if action == "change"}
        done = await getattr(self.client, f"{action}_cron_jobs")(
            kind=kind, search=search, **targets
        )
        assert done["count"] == len(affected), f"expected {affected}: {done}"
        for name in affected:
            vars(self.schedules[name]).update(new)
            if action == "remove":
                del self.schedules[name]

    async def pass_day(self):
        """Check that exactly the active schedules tick, once, and with their present job."""
        memory = self.memory
        due = {
            n
            for n, one in self.schedules.items()
            if one.first <= 0 <= one.last and not one.is_paused
        }
        self.story.append(f"a day passes: {sorted(due)} are due")
        await self.conn.execute(PASS_A_DAY)
        for one in self.schedules.values():
            one.first, one.last = one.first - 1, one.last - 1
        await cron.fire_due(self.conn)
        assert await cron.fire_due(self.conn) == 0, "a schedule is still due"
        ticks = await rows(self.conn, "SELECT name, tick, state, job_id FROM awa.cron_ticks")
        assert sorted((t["name"], t["tick"]) for t in ticks) == [
            (n, self.next_tick - DAY) for n in sorted(due)
        ]
        before = await memory.look(self.conn)
        written = {tick["job_id"] for tick in ticks if tick["state"] == "enqueued"}
        assert memory.jobs.keys() - before.keys() <= written, "a job has no tick"
        promises.check_untouched(before, memory, written)
        for id_ in written & before.keys():
            memory.replacements[id_] += 1
            memory.touch(id_)
        for tick in ticks:
            one, job = self.schedules[tick["name"]], memory.jobs[tick["job_id"]]
            assert (job.name, job.args["n"]) == (one.kind, one.args["n"]), f"wrong job: {job}"
            if promises.unique_key(one.kind, one.args, None) is None:
                assert (job.queue, job.id in before) == (one.queue, False), f"wrong job: {job}"
