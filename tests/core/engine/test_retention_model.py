"""Three weeks of random traffic on a simulated clock.

No job expires early. A job expires late only after a disturbance, and only while the doctor names
a cause. The model is at scale: one step carries 10 jobs, and every slot counts as large.
"""

import random
from collections import Counter
from datetime import UTC, datetime, timedelta
from functools import partial

import pytest

import awa
from awa.core.engine.maintaining import leases, overdue
from awa.core.engine.maintaining import maintenance_tasks as leader
from awa.monitoring.diagnosing import diagnosis
from tests.fixtures.engine import World

pytestmark = [pytest.mark.lanes, pytest.mark.slow, pytest.mark.long]

HOUR, DAY = timedelta(hours=1), timedelta(days=1)
STEP = 2 * HOUR
GRACE = timedelta(minutes=15)
DAILY_LIMIT = 5
# An automatic ANALYZE would lock a slot for a moment, which is a whole step of this clock.
SIMULATED_CLOCK = """
    DO $$ BEGIN
        EXECUTE (SELECT string_agg(format('ALTER TABLE %s SET (autovacuum_enabled = off)',
                                          oid::regclass), ';')
                   FROM pg_class WHERE relispartition AND relkind = 'r');
    END $$;
    CREATE FUNCTION public.at_simulated_time() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        new.closed_at := current_setting('test.now');
        RETURN new;
    END $$;
    CREATE TRIGGER simulate BEFORE INSERT ON awa.attempt_closures
        FOR EACH ROW EXECUTE FUNCTION public.at_simulated_time();
    UPDATE awa.ring SET opened_at = '2020-01-01Z';
"""
# Rate limits read the real clock, so their claims move into the past instead.
AGE_CLAIMS = """
    UPDATE awa.{table} SET claimed_at = claimed_at - %s
     WHERE lane_id IN (SELECT lane_id FROM awa.lanes WHERE queue = 'sms')
"""


class Installation:
    """A database with its traffic, and what has to be in it."""

    def __init__(self, world: World, client: awa.AsyncClient, request: World, seed: int) -> None:
        self.world, self.client, self.request = world, client, request
        self.random = random.Random(seed)
        self.now = datetime(2020, 1, 1, tzinfo=UTC)
        self.keep = DAY
        self.unfinished: set[int] = set()
        self.completed: dict[int, datetime] = {}
        self.long_attempts = []
        self.sms_starts: list[datetime] = []

        @client.task(queue="requests", debounce=awa.Debounce(key="all", seconds=3600))
        async def reindex() -> None: ...

        self.reindex = reindex.options(connection=request.conn)

    async def live(self, days: float) -> set[str]:
        """Let time pass, and return the causes that the doctor has named."""
        causes = set()
        for _ in range(int(days * DAY / STEP)):
            await self.advance_clock()
            await self.work()
            for _ in ("retire", "truncate"):  # a request's snapshot can last until its commit
                async with self.request.conn.transaction():
                    await self.use_request()
                    await self.maintain()
            causes |= await self.check()
        return causes

    async def advance_clock(self) -> None:
        self.now += STEP
        await self.world.fetch("SELECT set_config('test.now', %s, false)", self.now.isoformat())
        for table in ("lane_claims", "pruned_claims"):
            await self.world.conn.execute(AGE_CLAIMS.format(table=table), [STEP])

    async def enqueue(self, jobs: int, queue: str) -> None:
        self.unfinished.update(await self.world.enqueue(jobs, queue))

    async def complete(self, attempts) -> None:
        for job in await self.world.finish(attempts):
            self.unfinished.remove(job)
            self.completed[job] = self.now

    async def work(self) -> None:
        await self.enqueue(self.random.randint(80, 100), "default")
        await self.complete(await self.world.claim(100))
        await self.complete(await self.world.claim(1, "slow"))
        await self.enqueue(1, "nightly")
        if self.now.hour == 2:
            await self.complete(await self.world.claim(100, "nightly"))
        if self.random.random() < 0.1:
            await self.complete(self.long_attempts)
            await self.enqueue(2, "long")
            self.long_attempts = await self.world.claim(2, "long")
        await self.send_sms()

    async def send_sms(self) -> None:
        """Check that the daily limit is exact, also if the retention is shorter."""
        room = DAILY_LIMIT - sum(at > self.now - DAY for at in self.sms_starts)
        wanted = self.random.randint(1, 2)
        attempts = await self.world.claim(wanted, "sms")
        assert len(attempts) == min(room, wanted)
        self.sms_starts += [self.now] * len(attempts)
        await self.complete(attempts)
        await self.enqueue(len(attempts), "sms")

    async def use_request(self) -> None:
        """Make the calls of an application whose transactions overlap all maintenance."""
        job = await self.reindex.enqueue()
        await self.client.signal(job, "go", connection=self.request.conn)
        self.unfinished.add(job.id)

    async def maintain(self) -> None:
        keep_s = self.keep.total_seconds()
        for task in (leader.rotate_due, leader.prune):
            while await task(keep_s, self.world.conn, self.now):
                pass

    async def check(self) -> set[str]:
        (ids,) = await self.world.fetch("SELECT array_agg(id) FROM awa.jobs")
        stored = Counter(ids)
        assert max(stored.values()) == 1
        assert self.unfinished <= stored.keys()
        for job in self.completed.keys() - stored.keys():
            assert self.now - self.completed.pop(job) >= self.keep, "a job has expired early"
        is_late = self.now - min(self.completed.values()) > self.keep * 7 / 6 + GRACE
        findings = await diagnosis.examine(self.world.conn, thorough=False)
        causes = {finding.subject for finding in findings if finding.code == "retention_overdue"}
        assert bool(causes) == is_late
        assert not causes & {"unknown", "no_leader"}
        return causes


@pytest.fixture(params=[1, 2])
async def model(request, world, client, connect, monkeypatch) -> Installation:
    await world.conn.execute(SIMULATED_CLOCK)
    await leases.take(world.conn, leases.LEASE_NAME, world.runtime_id, ttl_s=3600)
    model = Installation(world, client, await World.on(await connect()), seed=request.param)
    monkeypatch.setattr(leader, "SLOT_MAX_BYTES", 0)
    monkeypatch.setattr(leader, "prune_slot", partial(leader.prune_slot, carry_limit=10))
    query = overdue.query
    monkeypatch.setattr(overdue, "query", lambda *_: query(model.now))
    return model


async def test_jobs_expire_on_time_unless_the_doctor_names_the_cause(model, connect):
    analyst = await connect()
    await model.world.limit("sms", rate_limit=DAILY_LIMIT, rate_period_seconds=86_400)
    await model.enqueue(2, "sms")
    await model.enqueue(40, "slow")
    assert await model.live(days=4) == set()

    model.keep = 12 * HOUR
    await model.live(days=1)
    assert await model.live(days=2) == set()

    async with analyst.transaction():
        await analyst.execute("SELECT count(*) FROM awa.jobs")
        assert "lock" in await model.live(days=0.5)
    await model.live(days=1.5)
    async with analyst.transaction():
        await analyst.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        assert "snapshot" in await model.live(days=0.5)
    await model.live(days=1.5)
    assert await model.live(days=1) == set()

    await model.enqueue(900, "import")
    assert "backlog import" in await model.live(days=1.5)
    await model.complete(await model.world.claim(900, "import"))
    assert "newer_jobs import" in await model.live(days=1.5)
    assert await model.live(days=1) == set()

    model.keep = DAY
    await model.live(days=3)
    assert await model.live(days=2) == set()
