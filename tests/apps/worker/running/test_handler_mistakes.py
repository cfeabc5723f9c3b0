"""Handlers that cancel themselves, hang or stop early harm no other job and leave a trace."""

import asyncio
import threading
from typing import Any

import pytest

import awa
from awa.apps.worker.running.event_loop import HandlerExecutor
from tests.fixtures.waiting import eventually


async def test_handler_that_cancels_its_own_task_fails_its_attempt(client: awa.AsyncClient) -> None:
    @client.task(max_attempts=1)
    async def cancel_itself() -> None:
        task = asyncio.current_task()
        assert task is not None
        task.cancel()
        await asyncio.Event().wait()

    await cancel_itself.enqueue()
    await client.start(["default"], roles=["worker"])
    (job,) = await eventually(lambda: client.list_jobs(state="failed"))
    assert job.errors[0]["kind"] == "CancelledError"


async def test_thread_that_stops_early_at_the_shutdown_timeout_is_requeued(
    client: awa.AsyncClient,
) -> None:
    started = threading.Event()

    @client.task
    def export() -> None:
        started.set()
        while not awa.current_job().is_cancelled():
            threading.Event().wait(0.001)

    job = await export.enqueue()
    await client.start(["default"], roles=["worker"])
    await asyncio.to_thread(started.wait, 60)
    assert await client.shutdown(timeout=0) == 1
    seen = await client.get_job(job.id)
    assert (seen.state, seen.attempt) == ("available", 0)


async def test_hung_call_of_to_thread_is_logged_and_becomes_a_lost_slot(
    client: awa.AsyncClient,
    worker_of: Any,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr("awa.apps.worker.attempts.attempt.UNWIND_S", 0.0)
    monkeypatch.setattr("awa.apps.worker.health.stuck_handlers.SLOW_AFTER_S", 0.0)
    monkeypatch.setattr("awa.apps.worker.running.event_loop.AWAITED_CALLS_MAX", 1)
    asyncio.get_running_loop().set_default_executor(HandlerExecutor())
    release = threading.Event()

    @client.task
    async def hang() -> None:
        await asyncio.to_thread(release.wait, 600)

    async def is_logged() -> bool:
        return f"awa job cancel {job.id}" in caplog.text

    async def has_lost(slots: int) -> bool:
        return bool(worker_of(client).status().lost == slots)

    job = await hang.enqueue()
    await client.start(["default"], roles=["worker"])
    await eventually(is_logged)
    await client.cancel(job.id)
    await eventually(lambda: has_lost(1))
    assert await asyncio.to_thread(abs, -1) == 1
    release.set()
    await eventually(lambda: has_lost(0))


class ApiError(Exception):
    """An exception that looks its attributes up in a response."""

    def __getattr__(self, name: str) -> Any:
        raise KeyError(name)


@pytest.mark.parametrize("error", [ValueError, ApiError])
async def test_error_is_logged_if_the_worker_stops_during_an_outage(
    client: awa.AsyncClient,
    error: type[Exception],
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    tried = asyncio.Event()

    async def unreachable(*_: object) -> None:
        tried.set()
        raise awa.DatabaseError("the server is down")

    monkeypatch.setattr("awa.apps.worker.reporting.finisher._send_endings", unreachable)
    monkeypatch.setattr("awa.apps.worker.runtime.UNWIND_S", 0.1)
    monkeypatch.setattr("awa.apps.worker.runtime.FINAL_REPORT_S", 0.1)

    @client.task
    async def charge() -> None:
        raise error("card declined")

    await charge.enqueue()
    await client.start(["default"], roles=["worker"])
    await tried.wait()
    await client.shutdown(timeout=0)
    assert "card declined" in caplog.text


@pytest.mark.parametrize(("max_attempts", "in_advance"), [(1, False), (2, True)])
async def test_last_attempts_are_not_claimed_in_advance(
    client: awa.AsyncClient, worker_of: Any, max_attempts: int, in_advance: bool
) -> None:
    started = asyncio.Event()

    @client.task
    async def wait() -> None:
        started.set()
        await asyncio.Event().wait()

    for _ in range(5):
        await wait.options(max_attempts=max_attempts).enqueue()
    await client.start([("default", 2)], roles=["worker"])
    await started.wait()
    assert worker_of(client).queues["default"].slots.goes_ahead is in_advance


async def test_queue_of_a_task_with_one_attempt_never_claims_in_advance(
    client: awa.AsyncClient, worker_of: Any
) -> None:
    client.task(dict, kind="once", max_attempts=1)(lambda job: None)
    client.task(dict, kind="quick")(lambda job: None)
    await client.start(["default", "other"], roles=["worker"])
    await client.wait_job(await client.insert({}, kind="quick"))
    assert [loop.slots.goes_ahead for loop in worker_of(client).queues.values()] == [False, True]
