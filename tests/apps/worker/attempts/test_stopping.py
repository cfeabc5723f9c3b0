"""Running attempts are stopped by a cancellation, a deadline or the loss of their runtime."""

import asyncio
import threading
from time import monotonic
from typing import Any

import psycopg
import pytest

import awa
from awa.apps.worker.runtime import Worker
from tests.apps.worker.stopping import Endless, Work, WorkerOf, rescue_as_if_silent
from tests.fixtures.waiting import eventually


async def started(client: awa.AsyncClient, handler: Endless, **options: Any) -> awa.Job[Work]:
    client.task(Work)(handler)
    job = await client.insert(Work())
    await client.start([{"queue": "default", "max_workers": 2, **options}], roles=["worker"])
    async with asyncio.timeout(60):
        await handler.started.wait()
    return job


async def test_cancelling_a_running_job_stops_its_handler(client: awa.AsyncClient) -> None:
    handler = Endless()
    job = await started(client, handler)
    cancelled = await client.cancel(job.id, reason="wrong customer")
    assert cancelled.state is awa.JobState.CANCELLED
    async with asyncio.timeout(60):
        await handler.stopped.wait()
    assert handler.flag_was_set
    await client.shutdown()
    seen = await client.get_job(job.id)
    assert (seen.state, seen.errors[0]["error"]) == (awa.JobState.CANCELLED, "wrong customer")


@pytest.mark.parametrize(
    "settings", [awa.Settings(heartbeat_interval_s=300, runtime_stale_s=3e3, cancel_grace_s=0)]
)
async def test_forged_notification_stops_no_handler(
    client: awa.AsyncClient, worker_of: WorkerOf
) -> None:
    handler = Endless()
    job = await started(client, handler)
    (attempt,) = worker_of(client).ledger

    async def forgery_was_handled() -> bool:
        async with client.connection() as conn:
            message = f'{{"cancelled": [{attempt.row.lane_seq}]}}'
            await conn.execute("SELECT pg_notify('awa_control', %s)", [message])
        return attempt.recorded or attempt.ended

    for malformed in ('{"cancelled": [[]]}', '{"callbacks": [1]}', '{"callbacks": ["x"]}'):
        worker_of(client)._control(malformed)
    await eventually(forgery_was_handled)
    assert not attempt.ended
    await client.cancel(job.id)
    async with asyncio.timeout(60):
        await handler.stopped.wait()


async def test_heartbeat_reports_a_cancellation_if_there_is_no_listener(
    database_url: str, settings: awa.Settings
) -> None:
    handler = Endless()
    async with awa.AsyncClient(database_url, settings=settings, listen=False) as client:
        job = await started(client, handler)
        await client.cancel(job.id)
        async with asyncio.timeout(60):
            await handler.stopped.wait()
        assert handler.flag_was_set


async def test_cancelled_handler_can_end_by_itself_within_the_grace_period(
    database_url: str,
) -> None:
    settings = awa.Settings(cancel_grace_s=3600, heartbeat_interval_s=0.1)
    ready, ended = asyncio.Event(), asyncio.Event()
    async with awa.AsyncClient(database_url, settings=settings) as client:

        @client.task(Work)
        async def handle(job: awa.Job[Work]) -> None:
            ready.set()
            while not job.is_cancelled():  # noqa: ASYNC110 - what a handler does
                await asyncio.sleep(0.001)
            ended.set()

        job = await client.insert(Work())
        await client.start([("default", 1)], roles=["worker"])
        await ready.wait()
        await client.cancel(job.id)
        async with asyncio.timeout(60):
            await ended.wait()
        await client.shutdown()
        assert (await client.get_job(job.id)).state is awa.JobState.CANCELLED


async def test_slot_of_a_cancelled_job_becomes_free(client: awa.AsyncClient) -> None:
    handler, ran = Endless(), asyncio.Event()

    @client.task(dict, kind="next")
    async def following(job: awa.Job[dict[str, Any]]) -> None:
        ran.set()

    client.task(Work)(handler)
    job = await client.insert(Work())
    await client.start([("default", 1)], roles=["worker"])
    await handler.started.wait()
    await client.insert({}, kind="next")
    await client.cancel(job.id)
    async with asyncio.timeout(60):
        await ran.wait()


def an_hour_passes(worker: Worker, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the deadlines of the queue expire without waiting."""
    deadlines = worker.queues["default"]._deadlines
    assert deadlines is not None
    with monkeypatch.context() as later:
        later.setattr(
            "awa.apps.worker.attempts.cancellation.monotonic", lambda: monotonic() + 3_600
        )
        deadlines._ring()


async def test_attempt_fails_at_its_deadline(
    client: awa.AsyncClient, worker_of: WorkerOf, monkeypatch: pytest.MonkeyPatch
) -> None:
    handler = Endless()
    job = await started(client, handler, deadline_seconds=3_600)
    an_hour_passes(worker_of(client), monkeypatch)
    async with asyncio.timeout(60):
        await handler.stopped.wait()
    assert handler.flag_was_set
    await client.shutdown()
    seen = await client.get_job(job.id)
    assert (seen.state, seen.attempt) == (awa.JobState.RETRYABLE, 1)
    assert seen.errors[0]["kind"] == "DeadlineExceeded"
    line = Endless.__call__.__code__.co_firstlineno + 3
    assert seen.errors[0]["error"].endswith(f"worker/stopping.py:{line} in __call__")


async def test_attempt_of_a_thread_fails_at_its_deadline_while_the_thread_runs(
    client: awa.AsyncClient,
    worker_of: WorkerOf,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Its slot stays taken until the thread ends."""
    entered = threading.Event()

    @client.task(Work)
    def handle(job: awa.Job[Work]) -> None:
        entered.set()
        while not job.is_cancelled():
            threading_event.wait(0.001)

    threading_event = threading.Event()
    job = await client.insert(Work())
    await client.start(
        [{"queue": "default", "max_workers": 1, "deadline_seconds": 3_600}], roles=["worker"]
    )
    assert await asyncio.to_thread(entered.wait, 60)
    an_hour_passes(worker_of(client), monkeypatch)

    async def ended() -> bool:
        return (await client.get_job(job.id)).state is awa.JobState.RETRYABLE

    await eventually(ended)
    (error,) = (await client.get_job(job.id)).errors
    assert error["error"].endswith(" in handle")


async def test_worker_declared_dead_drops_its_attempts_and_continues_under_a_new_id(
    client: awa.AsyncClient,
    conn: psycopg.AsyncConnection[Any],
    worker_of: WorkerOf,
) -> None:
    handler = Endless()
    job = await started(client, handler)
    worker = worker_of(client)
    old = worker.runtime_id

    await rescue_as_if_silent(conn, old)
    async with asyncio.timeout(60):
        await handler.stopped.wait()
    assert handler.flag_was_set

    async def reborn() -> bool:
        return worker.runtime_id != old

    await eventually(reborn)
    seen = await client.get_job(job.id)
    assert (seen.state, seen.errors[0]["kind"]) == (awa.JobState.RETRYABLE, "RuntimeLost")

    # The worker runs new jobs, and the result of the old attempt is ignored.
    handler.started.clear()
    await client.insert(Work())
    async with asyncio.timeout(60):
        await handler.started.wait()
    seen = await client.get_job(job.id)
    assert (seen.state, seen.attempt) == (awa.JobState.RETRYABLE, 1)
    query = "SELECT state FROM awa.runtimes WHERE id = ANY (%s) ORDER BY started_at"
    states = await (await conn.execute(query, [[old, worker.runtime_id]])).fetchall()
    assert states == [("dead",), ("alive",)]


async def test_leader_declared_dead_leads_again_under_a_new_id(
    client: awa.AsyncClient,
    conn: psycopg.AsyncConnection[Any],
    worker_of: WorkerOf,
) -> None:
    await client.start(roles=["maintenance"])
    worker = worker_of(client)
    old = worker.runtime_id

    async def led_by() -> Any:
        lease = "SELECT holder FROM awa.leases WHERE expires_at > clock_timestamp()"
        return await (await conn.execute(lease)).fetchone()

    async def leads() -> bool:
        return bool(await led_by() == (worker.runtime_id,))

    await eventually(leads)
    await rescue_as_if_silent(conn, old)
    worker.heartbeat.soon()

    async def leads_anew() -> bool:
        return worker.runtime_id != old and await leads()

    await eventually(leads_anew)


async def test_result_of_a_rescued_attempt_is_ignored(
    client: awa.AsyncClient,
    conn: psycopg.AsyncConnection[Any],
    worker_of: WorkerOf,
) -> None:
    """The handler returns after the rescue, before the worker knows of it."""
    ready, go_on = asyncio.Event(), asyncio.Event()

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        ready.set()
        await go_on.wait()

    job = await client.insert(Work())
    await client.start([("default", 1)], roles=["worker"])
    await ready.wait()
    worker = worker_of(client)
    old = worker.runtime_id
    async with worker.barrier.emptied():
        await rescue_as_if_silent(conn, old)
        go_on.set()

    async def reborn() -> bool:
        return worker.runtime_id != old

    await eventually(reborn)
    seen = await client.get_job(job.id)
    assert (seen.state, seen.attempt) == (awa.JobState.RETRYABLE, 1)


@pytest.mark.parametrize("listen", [True, False])
async def test_sleeping_worker_runs_a_new_job(
    database_url: str,
    settings: awa.Settings,
    worker_of: WorkerOf,
    listen: bool,
) -> None:
    """A notification wakes it, or it polls if there is no listener."""
    ran = asyncio.Event()
    async with awa.AsyncClient(database_url, settings=settings, listen=listen) as client:

        @client.task(Work)
        async def handle(job: awa.Job[Work]) -> None:
            ran.set()

        await client.start([("default", 1)], roles=["worker"])
        wake = worker_of(client).queues["default"].wake

        async def asleep() -> bool:
            return wake.idle if listen else wake.poll.next_s > wake.poll.first_s

        await eventually(asleep)
        await client.insert(Work())
        async with asyncio.timeout(60):
            await ran.wait()
