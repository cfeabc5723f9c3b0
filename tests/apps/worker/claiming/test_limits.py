"""Limits: workers respect the limits of a queue, alone and together, and wait without polling."""

import asyncio
from dataclasses import dataclass
from time import monotonic

import pytest

import awa
from awa.apps.worker.support import pacing
from awa.apps.worker.support.pacing import MARGIN_S, LimitWait, Rate
from awa.core.engine.working.claim import ClaimThrottle
from tests.fixtures.waiting import eventually


@dataclass
class Work:
    n: int = 0


class Clock:
    """A clock that the test sets."""

    def __init__(self) -> None:
        self.now_s = 100.0

    def __call__(self) -> float:
        return self.now_s


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr(pacing, "monotonic", clock)
    return clock


def test_rate_limit_counts_the_starts_of_the_last_second(clock: Clock) -> None:
    rate = Rate(5)
    rate.took(3)
    clock.now_s += 0.5
    rate.took(2)
    assert rate.room() == 0
    assert rate.wait_s() == pytest.approx(0.5 + MARGIN_S)
    clock.now_s += 0.5 + MARGIN_S
    assert rate.room() == 3
    clock.now_s += 0.5
    assert rate.room() == 5


def test_rate_limit_below_one_allows_one_start_in_several_seconds(clock: Clock) -> None:
    rate = Rate(0.25)
    assert rate.room() == 1
    rate.took(1)
    assert rate.wait_s() == pytest.approx(4 + MARGIN_S)


async def test_wait_for_a_limit_ends_when_a_job_of_this_worker_ends() -> None:
    holding = LimitWait(60.0, 60.0, asyncio.Event())
    waiting = asyncio.create_task(holding.wait(ClaimThrottle("max_running", None), served=False))
    await asyncio.sleep(0)
    assert not waiting.done()
    holding.release()
    async with asyncio.timeout(60):
        await waiting


async def test_job_that_ends_during_a_claim_ends_the_next_wait() -> None:
    holding = LimitWait(60.0, 60.0, asyncio.Event())
    holding.begin_claim()
    holding.release()
    async with asyncio.timeout(60):
        await holding.wait(ClaimThrottle("max_running", None), served=False)


async def test_wait_for_a_rate_limit_ends_at_shutdown() -> None:
    stopping = asyncio.Event()
    waiting = asyncio.create_task(
        LimitWait(60.0, 60.0, stopping).wait(ClaimThrottle("rate", 60.0), served=True)
    )
    await asyncio.sleep(0)
    stopping.set()
    async with asyncio.timeout(60):
        await waiting


async def test_two_workers_together_respect_the_max_running_of_a_queue(
    client: awa.AsyncClient, database_url: str, settings: awa.Settings
) -> None:
    running, most, done = 0, 0, 0

    async def handle(job: awa.Job[Work]) -> None:
        nonlocal running, most, done
        running += 1
        most = max(most, running)
        await asyncio.sleep(0.001 * (job.args.n % 3))
        running -= 1
        done += 1

    client.task(Work)(handle)
    async with awa.AsyncClient(database_url, settings=settings) as other:
        other.task(Work)(handle)
        await client.set_queue_limits("default", max_running=3)
        await client.insert_many([Work(n) for n in range(60)])
        await client.start([("default", 20)])
        await other.start([("default", 20)], roles=["worker"])

        async def all_done() -> bool:
            return done == 60

        await eventually(all_done, invariant=True)
        await other.shutdown()
    assert 1 <= most <= 3


async def test_worker_respects_its_own_rate_limit(client: awa.AsyncClient) -> None:
    begun: list[float] = []

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        begun.append(monotonic())

    await client.insert_many([Work(n) for n in range(50)])
    before_s = monotonic()
    await client.start([{"queue": "default", "max_workers": 50, "rate_limit": 40}])

    async def all_done() -> bool:
        return len(begun) == 50

    await eventually(all_done, invariant=True)
    # Measured from before the first claim, because handlers may start late.
    assert all(at_s - before_s > 1.0 for at_s in begun[40:])


@pytest.mark.lanes
async def test_worker_respects_the_rate_limit_of_the_queue(client: awa.AsyncClient) -> None:
    await client.set_queue_limits("default", rate_limit=5, rate_period_seconds=0.5)
    done = 0

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        nonlocal done
        done += 1

    await client.insert_many([Work(n) for n in range(14)])
    await client.start([("default", 20)])

    async def all_done() -> bool:
        return done == 14

    await eventually(all_done, invariant=True)
    async with client.connection() as conn:
        cursor = await conn.execute(
            "SELECT c.claimed_at, sum(later.jobs) FROM awa.lane_claims c JOIN awa.lane_claims later"
            " ON later.claimed_at >= c.claimed_at AND later.claimed_at < c.claimed_at + interval "
            "'0.5 s'"
            " GROUP BY c.claimed_at, c.claim_no"
        )
        assert max(jobs for _, jobs in await cursor.fetchall()) <= 5


async def test_worker_rarely_claims_while_a_limit_is_reached(
    client: awa.AsyncClient,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """It claims every five seconds, so it continues long before a removed limit would lapse."""
    pauses_s = []
    done = []
    limit_removed = asyncio.Event()

    async def pause_until_removed(_event: asyncio.Event, seconds: float) -> None:
        pauses_s.append(seconds)
        await limit_removed.wait()

    monkeypatch.setattr(pacing, "wait", pause_until_removed)
    await client.set_queue_limits("default", rate_limit=1, rate_period_seconds=86_400)

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        done.append(job.args.n)

    await client.insert_many([Work(n) for n in range(3)])
    await client.start([("default", 20)])
    try:
        await eventually(lambda: done and pauses_s)
        assert done == [0]
        await client.set_queue_limits("default", rate_limit=None)
    finally:
        limit_removed.set()

    await eventually(lambda: len(done) == 3, invariant=True)
    assert pauses_s == [5.0]
