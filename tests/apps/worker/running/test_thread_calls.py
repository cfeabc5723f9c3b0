"""A worker in the application's event loop tracks the threads of its jobs, and no others."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from awa.apps.worker.running.thread_calls import attempts_with_calls, watch_threads
from tests.fixtures.waiting import eventually


@pytest.mark.parametrize("way", ["to_thread", "default executor", "own executor"])
async def test_key_waits_for_the_thread_of_an_attempt_that_has_timed_out(client, worker_of, way):
    events, may_end = [], threading.Event()

    def load(attempt: int) -> None:
        events.append(f"start {attempt}")
        may_end.wait(60)
        events.append(f"end {attempt}")

    @client.task(backoff=0, concurrency_key="account")
    async def run_import() -> None:
        attempt = len(events) // 2 + 1
        if way == "to_thread":
            call = asyncio.ensure_future(asyncio.to_thread(load, attempt))
        else:
            executor = pool if way == "own executor" else None
            call = asyncio.get_running_loop().run_in_executor(executor, load, attempt)
        await eventually(lambda: events)
        await asyncio.wait_for(call, None if may_end.is_set() else 0)

    with ThreadPoolExecutor(2) as pool:
        job = await run_import.enqueue()
        await client.start(["default"])
        await eventually(lambda: worker_of(client).status().key_kept_s > 0)
        may_end.set()
        await client.result(job, 60)
    assert events == ["start 1", "end 1", "start 2", "end 2"]


async def test_application_keeps_its_executor_and_its_calls_are_not_tracked(client):
    executor = ThreadPoolExecutor(1, thread_name_prefix="shop")
    asyncio.get_running_loop().set_default_executor(executor)

    def where() -> list[object]:
        return [threading.current_thread().name, bool(attempts_with_calls())]

    @client.task
    async def ask() -> list[object]:
        return await asyncio.to_thread(where)

    await client.start(["default"], roles=["worker"])
    assert await client.result(await ask.enqueue(), 60) == ["shop_0", True]
    assert await asyncio.to_thread(where) == ["shop_0", False]
    await client.shutdown()
    assert await asyncio.to_thread(where) == ["shop_0", False]


def test_event_loop_that_cannot_be_watched_is_logged(caplog):
    class Loop:
        __slots__ = ("__weakref__",)

        def run_in_executor(self) -> None: ...

    watch_threads(Loop())
    assert "can't be tracked" in caplog.text
