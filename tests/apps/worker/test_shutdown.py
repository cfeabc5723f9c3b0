"""Shutdown waits for running jobs and returns the others to their queue."""

import asyncio
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import psycopg
import pytest

import awa
from awa.apps.worker.runtime import Worker
from awa.core.engine.working import runtimes
from tests.fixtures.waiting import eventually


@dataclass
class Work:
    n: int = 0


async def test_shutdown_waits_for_running_handlers_and_stores_their_results(
    client: awa.AsyncClient,
) -> None:
    started, go_on = asyncio.Event(), asyncio.Event()

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        started.set()
        await go_on.wait()

    job = await client.insert(Work())
    await client.start([("default", 2)], roles=["worker"])
    await started.wait()
    stopping = asyncio.create_task(client.shutdown(timeout=60))
    await asyncio.sleep(0)
    go_on.set()
    assert await stopping == 0
    assert (await client.get_job(job.id)).state is awa.JobState.COMPLETED


async def test_shutdown_returns_jobs_that_do_not_end_in_time(client: awa.AsyncClient) -> None:
    started, cancelled = asyncio.Event(), asyncio.Event()

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        started.set()
        try:
            await asyncio.Event().wait()
        finally:
            assert job.is_cancelled()
            cancelled.set()

    jobs = await client.insert_many([Work(n) for n in range(10)])
    await client.start([("default", 1)], roles=["worker"])
    await started.wait()
    returned = await client.shutdown(timeout=0)
    assert cancelled.is_set()
    assert returned >= 1
    for job in jobs:
        seen = await client.get_job(job.id)
        assert (seen.state, seen.attempt) == (awa.JobState.AVAILABLE, 0)


async def test_job_completes_if_its_handler_returns_when_it_is_cancelled(
    client: awa.AsyncClient,
) -> None:
    started = asyncio.Event()

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        started.set()
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            return  # finished its last step

    job = await client.insert(Work())
    await client.start([("default", 1)], roles=["worker"])
    await started.wait()
    await client.shutdown(timeout=0)
    assert (await client.get_job(job.id)).state is awa.JobState.COMPLETED


async def test_shutdown_returns_the_job_of_a_thread_that_does_not_end(
    client: awa.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("awa.apps.worker.runtime.UNWIND_S", 0.05)
    started, go_on, loop = asyncio.Event(), threading.Event(), asyncio.get_running_loop()

    @client.task(Work)
    def handle(job: awa.Job[Work]) -> None:
        loop.call_soon_threadsafe(started.set)
        go_on.wait(60)

    job = await client.insert(Work())
    await client.start([("default", 1)], roles=["worker"])
    await started.wait()
    assert await client.shutdown(timeout=0) == 1
    seen = await client.get_job(job.id)
    assert (seen.state, seen.attempt) == (awa.JobState.AVAILABLE, 0)
    go_on.set()


@pytest.mark.parametrize(("asks", "state"), [(False, "completed"), (True, "available")])
async def test_thread_that_ends_just_after_the_timeout_completes_unless_it_was_told_to_stop(
    client: awa.AsyncClient, worker_of: Callable[[awa.AsyncClient], Worker], asks: bool, state: str
) -> None:
    started, loop = asyncio.Event(), asyncio.get_running_loop()

    @client.task(Work)
    def handle(job: awa.Job[Work]) -> None:
        (attempt,) = worker_of(client).running()
        loop.call_soon_threadsafe(started.set)
        while not (job.is_cancelled() if asks else attempt.why):
            time.sleep(0.001)

    await client.start([("default", 1)], roles=["worker"])
    job = await client.insert(Work())
    await started.wait()
    await client.shutdown(timeout=0)
    assert (await client.get_job(job.id)).state == state


async def test_shutdown_does_not_wait_for_handlers_whose_attempt_has_ended(
    client: awa.AsyncClient,
    worker_of: Callable[[awa.AsyncClient], Worker],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("awa.apps.worker.attempts.attempt.UNWIND_S", 0.0)
    go_on = threading.Event()

    @client.task(Work)
    def handle(job: awa.Job[Work]) -> None:
        go_on.wait(600)

    await client.insert(Work(), max_attempts=1)
    queue = {"queue": "default", "max_workers": 1, "deadline_seconds": 0.2}
    await client.start([queue], roles=["worker"])
    worker = worker_of(client)

    async def is_lost() -> bool:
        return worker.status().lost == 1

    await eventually(is_lost)
    try:
        async with asyncio.timeout(60):
            assert await client.shutdown(timeout=600) == 0
    finally:
        go_on.set()


async def test_runtime_is_marked_as_stopped_after_shutdown(
    client: awa.AsyncClient,
    conn: psycopg.AsyncConnection[tuple[str]],
    worker_of: Callable[[awa.AsyncClient], Worker],
) -> None:
    await client.start([("default", 1)], roles=["worker"])
    runtime_id = worker_of(client).runtime_id
    query = "SELECT state FROM awa.runtimes WHERE id = %s"
    assert await (await conn.execute(query, [runtime_id])).fetchone() == ("alive",)
    await client.shutdown()
    assert await (await conn.execute(query, [runtime_id])).fetchone() == ("stopped",)


async def test_client_can_be_started_again_after_shutdown(client: awa.AsyncClient) -> None:
    ran = asyncio.Event()

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        ran.set()

    for _ in range(2):
        ran.clear()
        await client.start([("default", 1)], roles=["worker"])
        with pytest.raises(awa.Conflict, match="started"):
            await client.start([("default", 1)])
        await client.insert(Work())
        async with asyncio.timeout(60):
            await ran.wait()
        await client.shutdown()
    assert await client.shutdown() == 0


@pytest.mark.parametrize("is_async", [True, False])
async def test_handlers_learn_of_a_shutdown_at_once(
    client: awa.AsyncClient, is_async: bool
) -> None:
    started, seen, loop = asyncio.Event(), [], asyncio.get_running_loop()

    if is_async:

        @client.task(Work)
        async def stop_early(job: awa.Job[Work]) -> awa.Snooze:
            seen.append((job.should_stop(), job.is_cancelled()))
            started.set()
            while not job.should_stop():  # noqa: ASYNC110 - what a handler does
                await asyncio.sleep(0.001)
            seen.append((job.should_stop(), job.is_cancelled()))
            return awa.Snooze(0)
    else:

        @client.task(Work)
        def stop_early_in_a_thread(job: awa.Job[Work]) -> awa.Snooze:
            seen.append((job.should_stop(), job.is_cancelled()))
            loop.call_soon_threadsafe(started.set)
            while not job.should_stop():
                time.sleep(0.001)
            seen.append((job.should_stop(), job.is_cancelled()))
            return awa.Snooze(0)

    job = await client.insert(Work())
    await client.start([("default", 1)], roles=["worker"])
    await started.wait()
    assert await client.shutdown(timeout=60) == 0
    assert seen == [(False, False), (True, False)]
    assert (await client.get_job(job.id)).attempt == 0


async def test_interrupted_handler_that_raises_another_error_loses_no_attempt(
    client: awa.AsyncClient,
) -> None:
    started = asyncio.Event()

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        started.set()
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            raise RuntimeError("the upload is incomplete") from None

    job = await client.insert(Work())
    await client.start([("default", 1)], roles=["worker"])
    await started.wait()
    await client.shutdown(timeout=0)
    seen = await client.get_job(job.id)
    assert (seen.state, seen.attempt, seen.errors) == (awa.JobState.AVAILABLE, 0, ())


async def test_second_call_ends_the_wait_for_handlers(client: awa.AsyncClient) -> None:
    started = asyncio.Event()

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        started.set()
        await asyncio.Event().wait()

    job = await client.insert(Work())
    await client.start([("default", 1)], roles=["worker"])
    await started.wait()
    stopping = asyncio.create_task(client.shutdown(timeout=3600))
    await asyncio.sleep(0)
    assert await client.shutdown(timeout=0) == 0
    assert await stopping == 1
    seen = await client.get_job(job.id)
    assert (seen.state, seen.attempt) == (awa.JobState.AVAILABLE, 0)


async def test_worker_that_is_stopped_while_it_registers_is_not_listed_as_alive(
    client: awa.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    register = runtimes.register

    async def interrupted(*args: Any, **named: Any) -> None:
        await register(*args, **named)
        raise asyncio.CancelledError

    monkeypatch.setattr(runtimes, "register", interrupted)
    with pytest.raises(asyncio.CancelledError):
        await client.start()
    async with client.transaction() as tx:
        assert await tx.fetch_one("SELECT state FROM awa.runtimes") == {"state": "stopped"}


async def test_heartbeat_after_unregistering_does_not_register_the_worker_again(
    client: awa.AsyncClient, conn, monkeypatch: pytest.MonkeyPatch
) -> None:
    unregister = Worker._unregister

    async def unregister_and_beat(worker: Worker, *args: Any) -> None:
        await unregister(worker, *args)
        await worker.heartbeat.beat()

    monkeypatch.setattr(Worker, "_unregister", unregister_and_beat)

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None: ...

    await client.start([("default", 1)], roles=["worker"])
    await client.shutdown()
    states = await conn.execute("SELECT state FROM awa.runtimes")
    assert await states.fetchall() == [("stopped",)]
