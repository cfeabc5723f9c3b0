"""Concurrent requests for the same data share one result."""

import asyncio

import pytest

from awa.toolkit.http.throttle import KEYS_MAX, ResultCache


class Clock:
    now = 0.0

    def __call__(self) -> float:
        return self.now


class Counted:
    """Counts its calls, and returns when the test allows it."""

    def __init__(self) -> None:
        self.calls = 0
        self.go = asyncio.Event()

    async def __call__(self) -> int:
        self.calls += 1
        await self.go.wait()
        return self.calls


async def test_concurrent_requests_share_one_result() -> None:
    recent, produce = ResultCache(), Counted()
    asking = [asyncio.create_task(recent.get("key", 1, produce)) for _ in range(30)]
    await asyncio.sleep(0)
    produce.go.set()
    assert await asyncio.gather(*asking) == [1] * 30


async def test_age_of_a_result_counts_from_its_start() -> None:
    clock = Clock()
    recent, produce = ResultCache(clock=clock), Counted()
    produce.go.set()
    assert await recent.get("key", 2, produce) == 1
    clock.now = 1.9
    assert await recent.get("key", 2, produce) == 1
    clock.now = 2.0
    assert await recent.get("key", 2, produce) == 2
    assert await recent.get("other", 2, produce) == 3


async def test_failure_reaches_all_waiting_requests_and_is_not_cached() -> None:
    recent = ResultCache()

    async def fails() -> int:
        await asyncio.sleep(0)
        raise ValueError("no")

    asking = [asyncio.create_task(recent.get("key", 60, fails)) for _ in range(3)]
    results = await asyncio.gather(*asking, return_exceptions=True)
    assert [type(one) for one in results] == [ValueError] * 3

    async def works() -> int:
        return 5

    assert await recent.get("key", 60, works) == 5


async def test_result_survives_the_cancellation_of_the_first_request() -> None:
    recent, produce = ResultCache(), Counted()
    first = asyncio.create_task(recent.get("key", 1, produce))
    await asyncio.sleep(0)
    second = asyncio.create_task(recent.get("key", 1, produce))
    await asyncio.sleep(0)
    first.cancel()
    with pytest.raises(asyncio.CancelledError):
        await first
    produce.go.set()
    assert await second == 1


async def test_cache_size_is_limited() -> None:
    recent = ResultCache(clock=Clock())

    async def works() -> int:
        return 1

    for number in range(KEYS_MAX + 50):
        await recent.get(number, 60, works)
    assert len(recent) <= KEYS_MAX
