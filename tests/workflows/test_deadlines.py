"""A deadline passes over no accepted signal, and one that ends an attempt restarts."""

import asyncio
from contextlib import suppress

import pytest

import awa
from awa.testing import drain
from tests.workflows.shop import later

PASS_TIME = "UPDATE awa.workflow_steps SET wake_at = wake_at - interval '2 h'"
WINDOWS = ["block", "gather", "sleep", "branch", "receive"]


async def for_an_hour(way, listen):
    async def pause():
        await awa.sleep(3600)

    with suppress(TimeoutError, awa.SignalTimedOut):
        if way in ("block", "gather"):
            async with asyncio.timeout(3600):
                await (listen() if way == "block" else awa.gather(listen(), awa.receive("stop")))
        elif way == "receive":
            await awa.first(listen(), awa.receive("stop", timeout=3600))
        else:
            await awa.first(listen(), pause() if way == "branch" else awa.sleep(3600))


@pytest.mark.parametrize("way", WINDOWS)
async def test_loop_gets_the_signals_that_come_until_it_gives_up(client, conn, way):
    sent = []

    @client.workflow
    async def flow(job: awa.Job):
        numbers = []

        async def listen():
            while True:
                numbers.append(await awa.receive("number", int))

        await for_an_hour(way, listen)
        if not sent:
            sent.append(await conn.execute("SELECT awa.signal(%s, 'number', '4')", [job.id]))
        return numbers

    job = await flow.enqueue()
    await drain(client)
    await conn.execute(PASS_TIME)
    for number in (1, 2, 3):
        await client.signal(job, "number", number)
    await drain(client, reraise=True)
    assert await client.result(job, timeout=0) == [1, 2, 3, 4]


@pytest.mark.parametrize("way", WINDOWS)
async def test_deadline_that_cancels_the_step_of_a_signal_is_logged_once(client, conn, caplog, way):
    async def listen():
        while True:
            await awa.step(abs, await awa.receive("number", int))

    @client.workflow
    async def flow():
        await for_an_hour(way, listen)
        return await awa.receive("end") or await awa.receive("number", int)

    job = await flow.enqueue()
    await drain(client)
    await conn.execute(PASS_TIME)
    for name, number in [("number", 1), ("number", 2), ("end", 0)]:
        await client.signal(job, name, number)
        await drain(client, reraise=True)
    assert await client.result(job, timeout=0) == 2
    assert caplog.text.count("abs#1, so its signal 'number' may not be handled") == 1


@pytest.mark.parametrize("error", [TimeoutError, awa.TerminalError])
async def test_retry_waits_again_after_a_timeout(client, error):
    @client.workflow(max_attempts=2)
    async def flow():
        with suppress(TimeoutError):
            async with asyncio.timeout(3600):
                return await awa.receive("go")
        raise error("too late")

    job = await flow.enqueue()
    for _ in range(2):
        await drain(client, now=later(days=1))
        assert (await client.get_job(job.id)).state == "failed"
        await client.retry(job.id)
        assert [ran.outcome for ran in await drain(client)] == ["snoozed"]
    await client.signal(job, "go", 7)
    await drain(client)
    assert await client.result(job, timeout=0) == 7


async def test_next_attempt_waits_again_for_a_slow_child(client, conn):
    @client.task(queue="slow")
    async def child() -> int:
        return 7

    @client.workflow
    async def flow():
        async with asyncio.timeout(3600):
            await awa.receive("go")
            return await child.run()

    job = await flow.enqueue()
    await drain(client, "default")
    await conn.execute(PASS_TIME)
    await client.signal(job, "go")
    await drain(client, "default")
    assert len((await client.get_job(job.id)).errors) == 1
    await drain(client, "default", now=later(minutes=10))
    await drain(client, now=later(minutes=10))
    assert await client.result(job, timeout=0) == 7


async def test_polling_does_not_renew_its_timeout_for_ever(client):
    polls = []

    async def is_ready() -> bool:
        polls.append(1)
        return len(polls) > 20

    @client.workflow(max_attempts=2)
    async def flow():
        async with asyncio.timeout(250):
            while not await awa.step(is_ready):
                await awa.sleep(100)

    job = await flow.enqueue()
    await drain(client, now=later(days=1))
    assert (await client.get_job(job.id)).state == "failed"


@pytest.mark.parametrize("way", ["gather", "first"])
async def test_timeout_is_final_once_a_branch_has_cleaned_up(client, way):
    async def book():
        try:
            await awa.receive("go")
        except asyncio.CancelledError:
            await awa.step(abs, -1)
            raise

    async def limited(call):
        async with asyncio.timeout(3600):
            await call

    @client.workflow(max_attempts=1)
    async def flow():
        if way == "gather":
            await limited(awa.gather(book(), awa.receive("other")))
        else:
            await awa.first(book(), limited(awa.receive("other")))

    job = await flow.enqueue()
    await drain(client, now=later(days=1))
    await client.retry(job.id)
    await drain(client)
    failed = await client.get_job(job.id)
    assert (failed.state, failed.errors[-1]["kind"]) == ("failed", "TimeoutError")


async def test_timeout_is_final_once_its_child_is_cancelled(client):
    timeouts = []

    @client.task(queue="slow")
    async def child() -> None:
        pass

    @client.workflow
    async def flow(job: awa.Job):
        try:
            async with asyncio.timeout(3600):
                await child.run()
        except TimeoutError:
            timeouts.append(job.attempt)
            return awa.RetryAfter(86_400 * 2) if job.attempt == 1 else "late"

    job = await flow.enqueue()
    await drain(client, "default")
    await drain(client, "default", now=later(days=1))
    assert set(timeouts) == {1}
    await drain(client, now=later(days=9))
    assert await client.result(job, timeout=0) == "late"
