"""Nothing repeats the work of an async Django task whose ORM call has outlived its timeout."""

import asyncio
import threading
from contextlib import suppress

import pytest
from asgiref.sync import sync_to_async

from awa.apps.worker.attempts.attempt import Attempt
from awa.contrib.django.handlers import DjangoTasks
from awa.core.engine.maintaining.maintenance_tasks import take_pending_hooks
from tests.fixtures.waiting import eventually


class Provider:
    """A payment provider whose first call is slow."""

    def __init__(self):
        self.may_answer = threading.Event()
        self.calls = 0
        self.payments = 0

    def charge_once(self):
        if not self.payments:
            self.calls += 1
            if self.calls == 1:
                self.may_answer.wait(120)
            self.payments += 1


@pytest.fixture
def provider(django_db, client, monkeypatch):
    monkeypatch.setattr("awa.apps.worker.running.timeouts.OWN_THREAD_MAX_S", 0.01)
    client.tasks = DjangoTasks()
    provider = Provider()
    yield provider
    provider.may_answer.set()


async def first_error(client, job):
    async def has_failed():
        return bool((await client.get_job(job.id)).errors)

    await eventually(has_failed)
    return (await client.get_job(job.id)).errors[0]


async def until_postponed(client, job):
    """Wait until the leader has seen that the retry is due."""
    due = (await client.get_job(job.id)).run_at

    async def is_decided():
        now = await client.get_job(job.id)
        return now.run_at > due or now.state != "retryable"

    await eventually(is_decided)


@pytest.mark.parametrize("key", [{}, {"concurrency_key": "order"}], ids=["plain", "key"])
@pytest.mark.parametrize("is_cleaning_up", [False, True])
async def test_retry_waits_for_the_thread(client, provider, key, is_cleaning_up):
    @client.task(timeout=0.5, backoff=0, **key)
    async def charge() -> None:
        with suppress(TimeoutError):  # then the timeout cancels Awa's cleanup instead
            async with asyncio.timeout(0.1 if is_cleaning_up else None):
                await sync_to_async(provider.charge_once)()

    job = await charge.enqueue()
    await client.start([("default", 2)])
    error = await first_error(client, job)
    assert (error["kind"], "its retry" in error["error"]) == ("TimeoutError", True)
    await until_postponed(client, job)
    assert (await client.get_job(job.id)).state == "retryable"
    provider.may_answer.set()
    assert (await client.wait_job(job, timeout=60)).state == "completed"
    assert (provider.calls, provider.payments) == (1, 1)


async def test_next_job_of_the_key_waits_after_the_last_attempt(client, provider, conn):
    @client.task(concurrency_key="order", max_attempts=1)
    async def charge() -> None:
        await sync_to_async(provider.charge_once)()

    first = await charge.options(timeout=0.5).enqueue()
    second = await charge.enqueue()
    await client.start([("default", 2)], roles=["worker"])
    assert (await client.wait_job(first, timeout=60)).state == "failed"
    assert await (await conn.execute("SELECT job_id FROM awa.parked_jobs")).fetchall() == [
        (second.id,)
    ]
    provider.may_answer.set()
    assert (await client.wait_job(second, timeout=60)).state == "completed"
    assert (provider.calls, provider.payments) == (1, 1)


async def test_on_failed_waits_for_the_thread(client, provider, conn, monkeypatch):
    monkeypatch.setattr("awa.apps.worker.pending_follow_ups.POLL_INTERVAL_S", 0.01)
    payments_to_refund = []

    def refund(job):
        payments_to_refund.append(provider.payments)

    @client.task(timeout=0.5, max_attempts=1, on_failed=refund)
    async def charge() -> None:
        await sync_to_async(provider.charge_once)()

    job = await charge.enqueue()
    await client.start([("default", 2)], roles=["worker"])
    assert (await client.wait_job(job, timeout=60)).state == "failed"
    assert await take_pending_hooks(conn, [job.kind], max_rows=1) == []
    provider.may_answer.set()
    assert await eventually(lambda: payments_to_refund) == [1]


async def test_last_attempt_of_a_unique_job_keeps_its_key_for_the_thread(client, provider, caplog):
    @client.task(timeout=0.5, max_attempts=1)
    async def charge() -> None:
        await sync_to_async(provider.charge_once)()

    once = charge.options(unique_opts={"by_args": True, "on_conflict": "ignore"})
    job = await once.enqueue()
    await client.start([("default", 2)], roles=["worker"])
    await eventually(lambda: f"job {job.id}" in caplog.text)
    assert (await once.enqueue()).insertion == "ignored"
    provider.may_answer.set()
    assert (await client.wait_job(job, timeout=60)).errors[0]["kind"] == "TimeoutError"
    assert (await once.enqueue()).insertion == "inserted"


async def test_shutdown_waits_for_the_thread_and_then_frees_the_retry(
    client, provider, conn, monkeypatch
):
    monkeypatch.setattr(Attempt, "is_lost", lambda attempt, _: attempt.ended)

    @client.task(timeout=0.5)
    async def charge() -> None:
        await sync_to_async(provider.charge_once)()

    async def delayed():
        return (await (await conn.execute("SELECT awa.delayed_jobs()")).fetchone())[0]

    job = await charge.enqueue()
    await client.start(["default"], roles=["worker"])
    await first_error(client, job)
    ledger = client._node.worker.ledger
    stopping = asyncio.create_task(client.shutdown(60))
    await eventually(lambda: ledger.threads_until_s < float("inf"))
    assert await delayed() == [job.id]
    provider.may_answer.set()
    await stopping
    assert (provider.payments, await delayed()) == (1, [])
