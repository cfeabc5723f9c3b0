"""Handlers run concurrently up to the limit, and are isolated from each other."""

import asyncio
import contextvars
import gc
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import awa
from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.running import runners
from awa.apps.worker.runtime import Worker
from tests.fixtures.waiting import eventually

WorkerOf = Callable[[awa.AsyncClient], Worker]


@dataclass
class Work:
    n: int = 0


async def test_handlers_run_concurrently_up_to_max_workers(
    client: awa.AsyncClient,
) -> None:
    running, most, done = 0, 0, asyncio.Event()
    full = asyncio.Event()
    left = 40

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        nonlocal running, most, left
        running += 1
        most = max(most, running)
        if running == 8:
            full.set()
        await full.wait()
        await asyncio.sleep(0)
        running -= 1
        left -= 1
        if not left:
            done.set()

    await client.insert_many([Work(n) for n in range(40)])
    await client.start([("default", 8)], roles=["worker"])
    async with asyncio.timeout(60):
        await done.wait()
    assert most == 8


async def test_sync_handlers_run_concurrently(client: awa.AsyncClient) -> None:
    import threading

    barrier, done = threading.Barrier(4, timeout=60), asyncio.Event()
    loop, left = asyncio.get_running_loop(), [4]

    def one_less() -> None:
        left[0] -= 1
        if not left[0]:
            done.set()

    @client.task(Work)
    def handle(job: awa.Job[Work]) -> None:
        barrier.wait()  # passes only when four handlers have reached it
        loop.call_soon_threadsafe(one_less)

    await client.insert_many([Work(n) for n in range(4)])
    await client.start([("default", 4)], roles=["worker"])
    async with asyncio.timeout(60):
        await done.wait()


async def test_context_variables_of_one_job_are_not_visible_to_another(
    client: awa.AsyncClient,
) -> None:
    trace: contextvars.ContextVar[int] = contextvars.ContextVar("trace", default=-1)
    seen: list[int] = []
    done = asyncio.Event()

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        seen.append(trace.get())
        trace.set(job.args.n)
        if len(seen) == 30:
            done.set()

    await client.insert_many([Work(n) for n in range(30)])
    await client.start([("default", 3)], roles=["worker"])
    async with asyncio.timeout(60):
        await done.wait()
    assert seen == [-1] * 30


async def test_jobs_of_one_queue_start_in_order(client: awa.AsyncClient) -> None:
    seen: list[int] = []
    done = asyncio.Event()

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        seen.append(job.args.n)
        if len(seen) == 500:
            done.set()

    await client.insert_many([Work(n) for n in range(500)])
    await client.start([("default", 1)], roles=["worker"])
    async with asyncio.timeout(60):
        await done.wait()
    assert seen == list(range(500))


async def test_busy_queue_does_not_delay_another_queue(client: awa.AsyncClient) -> None:
    blocked, ran = asyncio.Event(), asyncio.Event()

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        if job.queue == "slow":
            blocked.set()
            await asyncio.Event().wait()
        ran.set()

    await client.insert_many([Work(n) for n in range(5)], queue="slow")
    await client.start([("slow", 1), ("fast", 1)], roles=["worker"])
    await blocked.wait()
    await client.insert(Work(), queue="fast")
    async with asyncio.timeout(60):
        await ran.wait()


async def test_ended_attempts_are_not_kept_in_memory(
    client: awa.AsyncClient, worker_of: WorkerOf
) -> None:
    """Only the deadlines of a queue may keep some of them."""
    left, done, hold = 6_000, asyncio.Event(), asyncio.Event()

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        nonlocal left
        left -= 1
        if not left:
            done.set()

    @client.task(dict, kind="long")
    async def long(job: awa.Job[dict[str, Any]]) -> None:
        await hold.wait()

    await client.insert({}, kind="long", queue="timed", priority=1)
    for queue in ("default", "timed"):
        await client.insert_many([Work(n) for n in range(3_000)], queue=queue)
    timed = {"queue": "timed", "max_workers": 100, "deadline_seconds": 3600}
    await client.start([("default", 100), timed], roles=["worker"])
    worker = worker_of(client)
    async with asyncio.timeout(60):
        await done.wait()

    async def all_sent() -> bool:
        return not worker.finisher._waiting and len(worker.ledger) <= 1

    await eventually(all_sent)
    # tests/apps/worker/attempts/test_deadlines.py checks how many attempts the deadlines keep.
    deadlines = worker.queues["timed"]._deadlines
    assert deadlines is not None

    async def no_other_is_held() -> bool:
        """A heartbeat in progress keeps its attempts until it has ended."""
        gc.collect()
        # Compares types, because `isinstance` would load lazy objects of other libraries.
        held = (thing for thing in gc.get_objects() if type(thing) is Attempt)
        return sum(attempt.ledger is worker.ledger for attempt in held) == len(deadlines)

    await eventually(no_other_is_held)
    assert len(worker.ledger) == 1
    hold.set()


async def test_event_loop_gets_a_turn_after_each_runner(client, monkeypatch):
    """Otherwise no claim would be received while handlers that never wait work on a backlog."""
    monkeypatch.setattr(runners, "YIELD_AFTER_S", 0.001)
    loop, turn, started_in = asyncio.get_running_loop(), 0, []

    def count_turn():
        nonlocal turn
        turn += 1
        if len(started_in) < 30:
            loop.call_soon(count_turn)

    @client.task(Work)
    async def handle(job):
        if not started_in:
            loop.call_soon(count_turn)
        started_in.append(turn)
        time.sleep(0.002)  # noqa: ASYNC251

    await client.insert_many([Work(n) for n in range(30)])
    await client.start([("default", 30)], roles=["worker"])
    await eventually(lambda: len(started_in) == 30)
    assert max(map(started_in.count, started_in)) <= 2
