"""Results of synchronous functions reach the event loop, whatever the other threads do."""

import asyncio
import random
import threading

import pytest

from awa.apps.worker.support.threads import Threads


@pytest.fixture
async def threads():
    threads = Threads()
    yield threads
    threads.stop()


@pytest.mark.parametrize("seed", range(3))
async def test_blocked_calls_do_not_delay_the_results_of_others(threads, seed):
    chance = random.Random(seed)
    for _ in range(50):
        release = threading.Event()
        functions = chance.choices([abs, release.wait], [3, 1], k=chance.randint(1, 10))
        calls = [asyncio.create_task(threads.run(function, 60)) for function in functions]
        quick = [call for call, function in zip(calls, functions, strict=True) if function is abs]
        try:
            async with asyncio.timeout(20):
                assert await asyncio.gather(*quick) == [60] * len(quick)
        finally:
            release.set()
        await asyncio.gather(*calls)


async def test_call_that_ends_after_stop_returns_while_another_is_blocked(threads):
    started = threading.Barrier(3, timeout=60)

    def block(release):
        started.wait()
        return release.wait(60)

    first, second = threading.Event(), threading.Event()
    calls = [asyncio.create_task(threads.run(block, one)) for one in (first, second)]
    await asyncio.to_thread(started.wait)
    threads.stop()
    first.set()
    async with asyncio.timeout(20):
        assert await calls[0]
    second.set()
    assert await calls[1]
