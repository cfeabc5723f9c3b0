"""A worker with two slots that has prefetched slow jobs."""

import asyncio
import threading

import awa
from awa.apps.worker.claiming import queue_loop
from awa.apps.worker.claiming.slots import Slots
from tests.fixtures.waiting import eventually

SLOTS = 2


def prefetch_at_first(monkeypatch, jobs):
    """Make the first claim take this many jobs in advance, as it would after quick jobs."""
    look_ahead = Slots._look_ahead
    first = iter([jobs])

    def after_quick_jobs(slots):
        look_ahead(slots)
        slots.ahead = next(first, slots.ahead)

    monkeypatch.setattr(Slots, "_look_ahead", after_quick_jobs)


def keep_prefetching(monkeypatch, jobs):
    """Make every claim take up to this many jobs in advance."""
    monkeypatch.setattr(Slots, "_look_ahead", lambda slots: setattr(slots, "ahead", jobs))


def delay_claims(monkeypatch):
    """Return two events: a claim has committed its jobs, and its reply may arrive."""
    committed, may_arrive = asyncio.Event(), asyncio.Event()
    claim = queue_loop.claim

    async def delayed(*args, **options):
        claimed = await claim(*args, **options)
        if claimed.jobs:
            committed.set()
            await may_arrive.wait()
        return claimed

    monkeypatch.setattr(queue_loop, "claim", delayed)
    return committed, may_arrive


class SlowJobs:
    """Numbered jobs that run until `may_end` is set."""

    def __init__(self, client, style="async"):
        self.client = client
        self.started = []
        self.may_end = threading.Event()
        self.jobs = []

        async def wait(number: int) -> None:
            self.started.append(number)
            await eventually(self.may_end.is_set)

        def block(number: int) -> None:
            self.started.append(number)
            self.may_end.wait(120)

        @awa.batched(size=SLOTS, seconds=0.05)
        async def wait_together(numbers: list[int]) -> list[None]:
            return await asyncio.gather(*map(wait, numbers))

        async def join_batch(number: int) -> None:
            await wait_together(number)

        handlers = {"async": wait, "sync": block, "batched": join_batch}
        self.task = client.task(kind="slow")(handlers[style])

    async def enqueue(self, jobs, **options):
        numbers = range(len(self.jobs), len(self.jobs) + jobs)
        drafts = [self.task.options(**options).draft(number) for number in numbers]
        self.jobs += await self.client.insert_many(drafts)

    async def fill_slots(self, **options):
        queue = {"queue": "default", "max_workers": SLOTS, **options}
        await self.client.start([queue], roles=["worker"])
        await eventually(lambda: len(self.started) == SLOTS)

    async def until_available(self, jobs):
        async def are_available():
            return len(await self.client.list_jobs(state="available", limit=1000)) == jobs

        await eventually(are_available, invariant=True)

    async def finish(self):
        """Run all jobs, and check that each has started once and used one attempt."""
        self.may_end.set()
        for job in self.jobs:
            ended = await self.client.wait_job(job, timeout=60)
            assert (ended.state, ended.attempt) == ("completed", 1)
        assert sorted(self.started) == list(range(len(self.jobs)))
