"""Calls in threads that outlive their attempts are counted and logged, and free their slots."""

import asyncio
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import pytest
from asgiref.sync import sync_to_async

import awa
from awa.apps.worker.running.event_loop import HandlerExecutor
from awa.apps.worker.running.thread_calls import abandoned_calls
from awa.core.telemetry.metrics import read_metrics
from awa.monitoring.diagnosing.diagnosis import examine
from tests.fixtures.waiting import eventually

WAYS: dict[str, Callable[[Callable[[], None]], Awaitable[object]]] = {
    "to_thread": asyncio.to_thread,
    "default executor": lambda call: asyncio.get_running_loop().run_in_executor(None, call),
    "own executor": lambda call: asyncio.get_running_loop().run_in_executor(
        ThreadPoolExecutor(1), call
    ),
    "sync_to_async": lambda call: sync_to_async(call, thread_sensitive=False)(),
}


@pytest.fixture
async def release(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[threading.Event]:
    """The event for which the threads wait, on a loop like that of `awa worker run`."""
    monkeypatch.setattr("awa.apps.worker.health.abandoned_threads.REPORT_AFTER_S", 0.0)
    monkeypatch.setattr("awa.apps.worker.health.watchdog.PAUSE_S", 0.01)
    asyncio.get_running_loop().set_default_executor(HandlerExecutor())
    event = threading.Event()
    yield event
    event.set()


async def until_abandoned(worker: Any, threads: int) -> None:
    async def is_reached() -> bool:
        worker.watchdog.wake()
        return bool(worker.status().abandoned == threads)

    await eventually(is_reached)


def gauge() -> float:
    (family,) = [one for one in read_metrics() if one.name == "awa_threads_abandoned"]
    return family.samples[0][2]


@pytest.mark.parametrize("way", WAYS)
async def test_calls_that_outlive_their_timeout_are_named_once_and_keep_no_slot(
    client: awa.AsyncClient,
    worker_of: Any,
    release: threading.Event,
    caplog: pytest.LogCaptureFixture,
    way: str,
) -> None:
    def silent_service() -> None:
        release.wait(600)

    @client.task(timeout=0.1, max_attempts=1)
    async def fetch() -> None:
        await WAYS[way](silent_service)

    async def is_diagnosed() -> bool:
        async with client.connection() as conn:
            details = [one.detail for one in await examine(conn) if one.code == "abandoned_threads"]
        return any(f"job {first.id} of the kind fetch at " in detail for detail in details)

    first, *_ = [await fetch.enqueue() for _ in range(3)]
    await client.start([("default", 1)], roles=["worker"])
    worker = worker_of(client)
    await until_abandoned(worker, 3)
    assert (worker.status().lost, worker.status().abandoned_block_a_pool, gauge()) == (0, False, 3)
    await eventually(is_diagnosed)
    (logged,) = [text for text in caplog.messages if "still running" in text]
    assert " of kind fetch " in logged
    line = f"test_abandoned_threads.py:{silent_service.__code__.co_firstlineno + 1}"
    assert f"{line} in silent_service" in logged
    release.set()
    await until_abandoned(worker, 0)
    assert gauge() == 0


async def test_call_that_fills_a_shared_pool_is_noticed_when_another_job_waits_in_vain(
    client: awa.AsyncClient, worker_of: Any, release: threading.Event
) -> None:
    pool = ThreadPoolExecutor(1)

    @client.task(timeout=0.1, max_attempts=1)
    async def fetch() -> None:
        await asyncio.get_running_loop().run_in_executor(pool, release.wait, 600)

    async def blocks_the_pool() -> bool:
        worker.watchdog.wake()
        return bool(worker.status().abandoned_block_a_pool)

    await fetch.enqueue()
    await client.start(["default"], roles=["worker"])
    worker = worker_of(client)
    await until_abandoned(worker, 1)
    assert not await blocks_the_pool()
    await fetch.enqueue()
    await eventually(blocks_the_pool)
    assert worker.status().abandoned == len(worker.status().abandoned_ages_s) == 1
    assert worker.status().pool_blocked_s > 0


async def test_call_that_a_handler_starts_in_the_background_is_not_abandoned(
    client: awa.AsyncClient, release: threading.Event
) -> None:
    started = threading.Event()
    futures = []

    def in_background() -> None:
        started.set()
        release.wait(600)

    @client.task
    async def begin() -> None:
        futures.append(asyncio.get_running_loop().run_in_executor(None, in_background))

    await client.start(["default"], roles=["worker"])
    await client.wait_job(await begin.enqueue())
    assert await asyncio.to_thread(started.wait, 60)
    assert not [call for call in abandoned_calls(0.0) if call.attempt.row.kind == "begin"]


async def test_call_that_keeps_its_slot_after_a_deadline_is_not_counted_twice(
    client: awa.AsyncClient,
    worker_of: Any,
    release: threading.Event,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("awa.apps.worker.attempts.attempt.UNWIND_S", 0.0)

    @client.task(max_attempts=1)
    async def fetch() -> None:
        await asyncio.to_thread(release.wait, 600)

    async def is_lost() -> bool:
        return bool(worker.trouble().lost_slots)

    await client.start([{"queue": "default", "deadline_seconds": 0.2}], roles=["worker"])
    worker = worker_of(client)
    await fetch.enqueue()
    await eventually(is_lost)
    assert worker.trouble().abandoned_threads == 0


async def test_lost_slot_is_logged_with_the_line_of_the_thread_that_its_cleanup_waits_for(
    client: awa.AsyncClient,
    release: threading.Event,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr("awa.apps.worker.attempts.attempt.UNWIND_S", 0.0)
    pool = ThreadPoolExecutor(1)

    def silent_service() -> None:
        release.wait(600)

    @client.task(max_attempts=1)
    async def fetch() -> None:
        run_in_pool = partial(asyncio.get_running_loop().run_in_executor, pool)
        try:
            await run_in_pool(silent_service)
        finally:
            await run_in_pool(list)

    async def is_logged() -> bool:
        return "takes up a slot" in caplog.text

    await client.start([{"queue": "default", "deadline_seconds": 0.2}], roles=["worker"])
    await fetch.enqueue()
    await eventually(is_logged)
    assert "in silent_service although" in caplog.text
