"""Workers hand back unstarted jobs at a pause, and don't prefetch under a rate limit."""

import asyncio
import json
from dataclasses import replace

import pytest

import awa
from awa.apps.worker.claiming import controls, queue_loop
from tests.apps.worker.claiming.prefetching import (
    SlowJobs,
    delay_claims,
    keep_prefetching,
    prefetch_at_first,
)
from tests.fixtures.process_tasks import mark_and_wait
from tests.fixtures.waiting import eventually

PAUSE_IN_SQL = "INSERT INTO awa.queue_meta (queue, paused) VALUES ('default', true)"


@pytest.fixture
def settings(settings):
    return replace(settings, release="1.5", process_pool_size=1)


@pytest.fixture(autouse=True)
def _no_time_limits(monkeypatch):
    monkeypatch.setattr(queue_loop, "CLAIMED_AHEAD_MAX_S", 3600.0)
    monkeypatch.setattr(queue_loop, "BUFFERED_MAX_S", 3600.0)
    monkeypatch.setattr(controls, "SUSPEND_MAX_S", 3600.0)


@pytest.fixture
def checks(monkeypatch):
    """A lock that delays the worker's checks for pauses."""
    lock = asyncio.Lock()
    check = controls.Controls._check

    async def locked_check(self):
        async with lock:
            await check(self)

    monkeypatch.setattr(controls.Controls, "_check", locked_check)
    return lock


@pytest.fixture
def listening(client, worker_of, checks):
    """Wait until only a notification can tell the worker about a pause."""

    def is_settled():
        watch = worker_of(client)._controls
        return watch._is_listening and not watch._check_wanted.is_set() and not checks.locked()

    return lambda: eventually(is_settled)


@pytest.fixture
async def slow(client, monkeypatch, listening):
    """Two running jobs, and four prefetched jobs."""
    prefetch_at_first(monkeypatch, 100)
    slow = SlowJobs(client)
    await slow.enqueue(6)
    await slow.fill_slots()
    await listening()
    return slow


@pytest.mark.parametrize("style", ["async", "sync", "batched"])
async def test_paused_queue_gets_its_prefetched_jobs_back(client, monkeypatch, listening, style):
    prefetch_at_first(monkeypatch, 100)
    slow = SlowJobs(client, style)
    await slow.enqueue(6)
    await slow.fill_slots()
    await listening()
    await client.pause_queue("default")
    await slow.until_available(4)
    await client.resume_queue("default")
    await slow.finish()


async def test_paused_release_hands_back_its_prefetched_jobs(client, slow):
    await client.pause_release("1.5")
    await slow.until_available(4)
    await client.resume_release("1.5")
    await slow.finish()


@pytest.mark.parametrize(
    "statement",
    [
        PAUSE_IN_SQL,
        "INSERT INTO awa.queue_meta VALUES ('default'); UPDATE awa.queue_meta SET paused = true",
        "UPDATE awa.releases SET paused_at = now()",
    ],
)
async def test_pause_in_sql_reaches_the_worker(conn, slow, statement):
    await conn.execute(statement)
    await slow.until_available(4)
    assert slow.started == [0, 1]


async def test_transaction_can_pause_without_a_notification(conn):
    messages = []
    conn.add_notify_handler(lambda message: messages.append(json.loads(message.payload)))
    await conn.execute("LISTEN awa_control")
    await conn.execute(f"BEGIN; SET LOCAL awa.wake = 'never'; {PAUSE_IN_SQL}; COMMIT")
    await conn.execute(PAUSE_IN_SQL.replace("default", "other"))
    assert messages == [{"paused_queue": "other"}]


async def test_pause_leaves_other_queues_and_releases_alone(client, monkeypatch, worker_of):
    keep_prefetching(monkeypatch, 100)
    slow = SlowJobs(client)
    await slow.enqueue(6)
    await slow.enqueue(5, queue="other")
    await client.start([("default", 2), ("other", 2)], roles=["worker"])
    await eventually(lambda: len(slow.started) == 4)
    await client.pause_release("1.4", allow_unknown=True)
    await client.pause_queue("other")
    await slow.until_available(3)
    assert worker_of(client).finisher.returned == 3


async def test_worker_without_notifications_finds_the_pause(database_url, monkeypatch):
    prefetch_at_first(monkeypatch, 100)
    async with awa.AsyncClient(database_url, listen=False) as client:
        slow = SlowJobs(client)
        await slow.enqueue(6)
        await slow.fill_slots()
        await client.pause_queue("default")
        await slow.until_available(4)
        await client.resume_queue("default")
        await slow.finish()


async def test_no_job_starts_while_the_worker_verifies_a_pause(client, slow, checks, worker_of):
    async with checks:
        await client.pause_queue("default")
        await eventually(lambda: worker_of(client).queues["default"].runners._suspension)
        slow.may_end.set()
        await client.wait_job(slow.jobs[1], timeout=60)
        assert slow.started == [0, 1]
    await slow.until_available(4)


async def test_notification_without_a_pause_hands_nothing_back(client, conn, slow, worker_of):
    await conn.execute("""NOTIFY awa_control, '{"paused_queue": "default"}'""")
    await slow.finish()
    assert worker_of(client).finisher.returned == 0


async def test_jobs_start_if_a_notification_cant_be_verified(
    client, slow, checks, worker_of, monkeypatch
):
    monkeypatch.setattr(controls, "SUSPEND_MAX_S", 0.2)
    async with checks:
        worker_of(client)._controls.receive({"paused_queue": "default"})
        await slow.finish()


@pytest.mark.parametrize("listen", [True, False])
async def test_claim_in_flight_starts_no_job(database_url, monkeypatch, worker_of, listen):
    committed, may_arrive = delay_claims(monkeypatch)
    async with awa.AsyncClient(database_url, listen=listen) as client:
        slow = SlowJobs(client)
        await slow.enqueue(2)
        await client.start([("default", 2)], roles=["worker"])
        await committed.wait()
        await client.pause_queue("default")
        await eventually(lambda: worker_of(client)._controls._paused_queues)
        may_arrive.set()
        await slow.until_available(2)
        assert slow.started == []
        await client.resume_queue("default")
        await slow.finish()


async def test_pause_keeps_the_order_of_a_queue_with_one_slot(client, monkeypatch, worker_of):
    committed, may_arrive = delay_claims(monkeypatch)
    slow = SlowJobs(client)
    await slow.enqueue(3)
    await client.start([("default", 1)], roles=["worker"])
    await committed.wait()
    await client.pause_queue("default")
    await eventually(lambda: worker_of(client)._controls._paused_queues)
    may_arrive.set()
    await client.resume_queue("default")
    await slow.finish()
    assert slow.started == [0, 1, 2]


@pytest.mark.parametrize("is_in_middleware", [False, True])
async def test_job_that_waits_for_a_process_is_handed_back(
    client, tmp_path, worker_of, listening, is_in_middleware
):
    work = client.task(executor="process")(mark_and_wait)
    await work.enqueue(str(tmp_path), "first")
    second = await work.enqueue(str(tmp_path), "second")

    @client.middleware
    async def outlast_the_pause(job, call_next):
        if is_in_middleware and job.id == second.id and not (tmp_path / "go").exists():
            await eventually(lambda: worker_of(client)._controls._paused_queues)
        return await call_next(job)

    await client.start([("default", 2)], roles=["worker"])
    await eventually((tmp_path / "first").exists)
    await listening()
    await client.pause_queue("default")
    await eventually(lambda: client.list_jobs(state="available"), invariant=True)
    assert not (tmp_path / "second").exists()
    (tmp_path / "go").touch()
    await client.resume_queue("default")
    ended = await client.wait_job(second, timeout=60)
    assert (ended.state, ended.attempt) == ("completed", 1)


@pytest.mark.parametrize("is_set_first", [True, False])
async def test_queue_doesnt_prefetch_while_it_has_a_rate_limit(
    client, worker_of, listening, is_set_first
):
    client.task(dict, kind="quick")(lambda job: None)

    async def prefetches_after_a_job():
        await client.wait_job(await client.insert({}, kind="quick"), timeout=60)
        return slots.goes_ahead

    if is_set_first:
        await client.set_queue_limits("default", rate_limit=1000, rate_period_seconds=1)
    await client.start(["default"], roles=["worker"])
    slots = worker_of(client).queues["default"].slots
    await listening()
    await client.set_queue_limits("default", rate_limit=1000, rate_period_seconds=1)
    await eventually(lambda: not slots.goes_ahead)
    assert not await prefetches_after_a_job()
    await client.set_queue_limits("default", rate_limit=None)
    await eventually(prefetches_after_a_job)
