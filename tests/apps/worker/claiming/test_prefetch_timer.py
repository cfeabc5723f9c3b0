"""Prefetched jobs return to their queue if no slot becomes free for them."""

import asyncio

import pytest

import awa
from awa.apps.worker.claiming import prefetch_timer, queue_loop
from awa.apps.worker.claiming.slots import Slots
from tests.apps.worker.claiming.prefetching import (
    SlowJobs,
    delay_claims,
    keep_prefetching,
    prefetch_at_first,
)
from tests.fixtures.waiting import eventually


@pytest.fixture(autouse=True)
def _only_the_timer_hands_back(monkeypatch):
    monkeypatch.setattr(queue_loop, "CLAIMED_AHEAD_MAX_S", 3600.0)
    monkeypatch.setattr(queue_loop, "BUFFERED_MAX_S", 3600.0)


@pytest.mark.parametrize(
    "wait",
    [
        "claiming.round_robin.RoundRobinSleeper.sleep",
        "claiming.round_robin.RoundRobinSleeper.claimed",
        "claiming.slots.Slots.wait_for_room",
        "reporting.finisher.Finisher.wait_for_capacity",
        "claiming.queue_loop.claim",
    ],
)
async def test_limit_applies_wherever_the_loop_waits(client, monkeypatch, wait):
    monkeypatch.setattr(queue_loop, "CLAIMED_AHEAD_MAX_S", 0.2)
    keep_prefetching(monkeypatch, 100)
    committed, may_arrive = delay_claims(monkeypatch)
    is_waiting, is_over = asyncio.Event(), asyncio.Event()

    async def hang(*args, **options):
        is_waiting.set()
        await is_over.wait()
        raise asyncio.CancelledError

    slow = SlowJobs(client)
    await slow.enqueue(6)
    await client.start([("default", 2)], roles=["worker"])
    await committed.wait()
    monkeypatch.setattr(f"awa.apps.worker.{wait}", hang)
    may_arrive.set()
    try:
        await eventually(is_waiting.is_set)
        await slow.until_available(4)
        assert slow.started == [0, 1]
    finally:
        is_over.set()


async def test_limit_applies_after_the_worker_has_stopped_claiming(client, monkeypatch, worker_of):
    monkeypatch.setattr(queue_loop, "CLAIMED_AHEAD_MAX_S", 0.2)
    prefetch_at_first(monkeypatch, 100)
    slow = SlowJobs(client)
    await slow.enqueue(6)
    await slow.fill_slots()
    worker_of(client).stop_claiming()
    await slow.until_available(4)
    assert slow.started == [0, 1]


@pytest.mark.parametrize("style", ["async", "sync", "batched"])
async def test_only_last_attempts_are_handed_back_early(client, monkeypatch, worker_of, style):
    prefetch_at_first(monkeypatch, 100)
    slow = SlowJobs(client, style)
    await slow.enqueue(5)
    await slow.enqueue(4, max_attempts=1)
    await slow.fill_slots()
    await slow.until_available(4)
    assert {job.max_attempts for job in await client.list_jobs(state="available")} == {1}
    assert worker_of(client).finisher.returned == 4
    await slow.finish()


async def test_last_attempt_of_a_retried_job_is_handed_back_early(client, monkeypatch):
    @client.task(max_attempts=2, priority=4)
    async def retried(job: awa.Job) -> awa.RetryAfter | None:
        return awa.RetryAfter(3600) if job.attempt == 1 else None

    slow = SlowJobs(client)
    job = await retried.enqueue()
    await client.start(["default"], roles=["worker"])
    await eventually(lambda: client.list_jobs(state="retryable"))
    await client.shutdown()
    await slow.enqueue(2)
    assert (await client.retry(job.id)).attempt == 1

    prefetch_at_first(monkeypatch, 100)
    await slow.fill_slots()
    await slow.until_available(1)
    await slow.finish()
    ended = await client.wait_job(job, timeout=60)
    assert (ended.state, ended.attempt) == ("completed", 2)


async def test_wait_uses_at_most_half_of_the_deadline(client, monkeypatch):
    prefetch_at_first(monkeypatch, 100)
    slow = SlowJobs(client)
    await slow.enqueue(6)
    await slow.fill_slots(deadline_seconds=1000)
    now = prefetch_timer.monotonic
    monkeypatch.setattr(prefetch_timer, "monotonic", lambda: now() + 500)
    await slow.until_available(4)
    await slow.finish()


async def test_jobs_with_a_free_slot_stay_if_their_runners_are_late(client, monkeypatch, worker_of):
    prefetch_at_first(monkeypatch, 100)
    _, may_arrive = delay_claims(monkeypatch)
    slow = SlowJobs(client)
    await slow.enqueue(6, max_attempts=1)
    await client.start([("default", 2)], roles=["worker"])
    worker = worker_of(client)
    monkeypatch.setattr(worker.queues["default"].runners, "_wake_one", lambda: None)
    may_arrive.set()
    await eventually(lambda: worker.finisher.returned)
    assert worker.finisher.returned == 4


async def test_returned_jobs_dont_count_as_quick_jobs(client, monkeypatch, worker_of):
    """Otherwise the worker would claim them and hand them back again and again."""
    monkeypatch.setattr(queue_loop, "CLAIMED_AHEAD_MAX_S", 0.0)
    monkeypatch.setattr(Slots, "claim_took", lambda slots, _: setattr(slots, "round_trip_s", 1.0))
    prefetch_at_first(monkeypatch, 100)
    slow = SlowJobs(client)
    await slow.enqueue(102)
    await slow.fill_slots()
    await slow.until_available(100)
    loop = worker_of(client).queues["default"]
    loop.slots._look_ahead()
    assert (loop.slots.room, loop.claimed_jobs) == (0, 102)
