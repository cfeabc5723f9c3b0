"""A worker claims short jobs ahead of time, and returns those that it cannot start soon."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

import pytest

import awa
from awa.apps.worker.claiming import slots as worker
from awa.apps.worker.claiming.slots import CLAIM_MAX_JOBS, Slots
from awa.apps.worker.runtime import Worker
from tests.fixtures.waiting import eventually


@dataclass
class Work:
    how: str = "quick"


class Clock:
    """A clock that the test sets."""

    def __init__(self) -> None:
        self.now_s = 0.0

    def __call__(self) -> float:
        return self.now_s


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr(worker, "monotonic", clock)
    return clock


async def run_at(slots: Slots, clock: Clock, jobs_per_s: int, seconds: float, backlog=False):
    for _ in range(int(seconds * 100)):
        jobs = jobs_per_s // 100
        slots.take(jobs)
        slots.free(jobs)
        clock.now_s += 0.01
        await slots.wait_for_room(backlog=backlog)


async def test_short_jobs_are_claimed_ahead(clock: Clock) -> None:
    slots = Slots(20)
    slots.claim_took(0.01)
    await run_at(slots, clock, 10_000, 1.0)
    expected = 10_000 * slots.round_trip_s * 1.5
    assert expected * 0.9 < slots.ahead <= expected
    assert slots.room == 20 + slots.ahead


async def test_long_jobs_are_not_claimed_ahead(clock: Clock) -> None:
    slots = Slots(20)
    await run_at(slots, clock, 10_000, 1.0)
    await run_at(slots, clock, 0, 1.0)
    assert slots.ahead == 0


@pytest.mark.parametrize(("jobs_per_s", "ahead"), [(5_200, 100), (400, 1), (300, 0)])
async def test_backlog_is_claimed_further_ahead_only_if_jobs_are_very_short(
    clock, jobs_per_s, ahead
):
    slots = Slots(10)
    slots.round_trip_s = 0.001
    await run_at(slots, clock, jobs_per_s, 1.0, backlog=True)
    assert slots.ahead == ahead


async def test_short_jobs_are_forgotten_soon_when_jobs_become_long(clock):
    slots = Slots(10)
    await run_at(slots, clock, 30_000, 1.0, backlog=True)
    for _ in range(3):
        clock.now_s += worker.FULL_CHECK_INTERVAL_S
        await slots.wait_for_room(backlog=True)
    assert slots.ahead == 0


async def test_next_claim_waits_until_half_of_the_jobs_claimed_ahead_have_started(monkeypatch):
    monkeypatch.setattr(worker, "FULL_CHECK_INTERVAL_S", 60.0)
    monkeypatch.setattr(Slots, "_look_ahead", lambda self: setattr(self, "ahead", 100))
    slots = Slots(10)
    slots.take(110)
    waiting = asyncio.create_task(slots.wait_for_room(backlog=True))
    await asyncio.sleep(0)
    slots.free(49)
    assert not (await asyncio.wait([waiting], timeout=0.01))[0]
    slots.free()
    async with asyncio.timeout(30):
        await waiting


async def test_nothing_is_claimed_ahead_with_a_single_slot(clock: Clock) -> None:
    slots = Slots(1)
    await run_at(slots, clock, 10_000, 1.0)
    assert (slots.ahead, slots.room) == (0, 1)


async def test_size_of_a_claim_is_limited(clock: Clock) -> None:
    slots = Slots(10_000)
    assert slots.room == worker.FIRST_CLAIM_MAX_JOBS
    slots.claim_had(jobs=10, args_bytes=20)
    assert slots.room == CLAIM_MAX_JOBS


async def test_large_arguments_limit_claims_and_the_jobs_claimed_ahead(clock: Clock) -> None:
    slots = Slots(10)
    slots.claim_had(jobs=10, args_bytes=10 * worker.CLAIM_MAX_BYTES // 4)
    await run_at(slots, clock, 10_000, 1.0)
    assert (slots.ahead, slots.room) == (4, 4)
    slots.claim_had(jobs=1, args_bytes=2 * worker.CLAIM_MAX_BYTES)
    assert (slots.room, slots.has_large_jobs) == (1, True)
    slots.claim_had(jobs=1, args_bytes=2)
    assert not slots.has_large_jobs


async def test_wait_for_room_ends_when_a_slot_becomes_free() -> None:
    slots = Slots(2)
    slots.take(2)
    waiting = asyncio.create_task(slots.wait_for_room(backlog=True))
    await asyncio.sleep(0)
    assert not waiting.done()
    slots.free()
    async with asyncio.timeout(60):
        await waiting
    assert slots.room == 1


async def test_only_a_saturated_worker_collects_outcomes_between_calls(
    client, monkeypatch, worker_of
):
    monkeypatch.setattr("awa.apps.worker.reporting.finisher.SATURATED_INTERVAL_S", 3600.0)
    monkeypatch.setattr(Slots, "_look_ahead", lambda self: setattr(self, "ahead", 6))
    turns = asyncio.Semaphore(0)

    @client.task
    async def work() -> None:
        await turns.acquire()

    await client.start([("default", 2)], roles=["worker"])
    for _ in range(2):
        turns.release()
        await client.wait_job((await work.enqueue()).id, timeout=30)
    running = worker_of(client)

    async def holds(claimed, unrecorded):
        return (running.queues["default"].slots.taken, len(running.ledger)) == (claimed, unrecorded)

    await eventually(lambda: holds(0, 0))
    await work.enqueue_many([()] * 6)
    await eventually(lambda: holds(6, 6))
    turns.release()
    await eventually(lambda: holds(5, 5))
    turns.release()
    await eventually(lambda: holds(4, 5))
    assert len(await client.list_jobs(state="completed")) == 3
    assert len(running.finisher._waiting) == 1


async def test_jobs_claimed_ahead_are_returned_if_the_running_jobs_take_long(
    client: awa.AsyncClient,
    database_url: str,
    settings: awa.Settings,
    monkeypatch: pytest.MonkeyPatch,
    worker_of: Callable[[awa.AsyncClient], Worker],
) -> None:
    monkeypatch.setattr("awa.apps.worker.claiming.queue_loop.CLAIMED_AHEAD_MAX_S", 0.0)
    monkeypatch.setattr("awa.apps.worker.claiming.slots.FULL_CHECK_INTERVAL_S", 0.01)

    def as_after_quick_jobs(slots: Slots) -> None:
        slots.ahead = slots.ahead if slots.taken else 20

    monkeypatch.setattr(Slots, "_look_ahead", as_after_quick_jobs)
    hold, blocked, others = asyncio.Event(), asyncio.Semaphore(0), asyncio.Event()
    left = 20

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        blocked.release()
        await hold.wait()

    await client.insert_many([Work() for _ in range(22)])
    await client.start([("default", 2)], roles=["worker"])
    for _ in range(2):
        await blocked.acquire()

    async with awa.AsyncClient(database_url, settings=settings) as second:

        @second.task(Work)
        async def run(job: awa.Job[Work]) -> None:
            nonlocal left
            left -= 1
            if not left:
                others.set()

        await second.start([("default", 2)], roles=["worker"])
        async with asyncio.timeout(60):
            await others.wait()
    assert worker_of(client).finisher.returned == 20
    hold.set()
