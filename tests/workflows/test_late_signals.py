"""A signal that was accepted is seen, or the log says that the workflow has ended without it."""

import pytest

import awa
from awa.testing import drain
from tests.workflows.programs import next_message
from tests.workflows.shop import later


@pytest.mark.parametrize("way", range(3))
async def test_timeout_waits_for_the_transaction_of_a_sender(client, conn, way):
    @client.workflow
    async def inbox():
        return await next_message(way, 0.05)  # less than the time that it waits for the sender

    job = await inbox.enqueue()
    async with conn.transaction():
        await client.signal(job, "message", 7, connection=conn)
        assert [ran.outcome for ran in await drain(client, now=later(hours=1))] == ["snoozed"]
    await drain(client)
    assert await client.result(job, timeout=0) == 7


@pytest.mark.parametrize("way", range(3))
async def test_signal_after_the_timeout_counts_until_the_workflow_wakes(client, conn, way):
    @client.workflow
    async def inbox():
        return await next_message(way, 3600)

    job = await inbox.enqueue()
    await drain(client)
    await conn.execute("UPDATE awa.workflow_steps SET wake_at = wake_at - interval '2 h'")
    await client.signal(job, "message", 7)
    await drain(client, reraise=True)
    assert await client.result(job, timeout=0) == 7


async def test_signal_that_comes_during_a_step_is_seen_by_a_poll(client):
    async def work(job_id: int) -> None:
        await client.signal(job_id, "stop", "now")

    @client.workflow
    async def flow(job: awa.Job):
        await awa.step(work, job.id)
        return await awa.receive("stop", timeout=0)

    await client.start(["default"])
    assert await client.result(await flow.enqueue(), timeout=60) == "now"


async def test_signal_between_the_timeout_and_the_end_is_seen(client, conn):
    sent = []

    @client.workflow
    async def flow(job: awa.Job):
        try:
            return await awa.receive("go", timeout=0)
        except awa.SignalTimedOut:
            sent.append(await conn.execute("SELECT awa.signal(%s, 'go', '7')", [job.id]))

    job = await flow.enqueue()
    await drain(client, reraise=True)
    assert (await client.result(job, timeout=0), len(sent)) == (7, 1)


@pytest.mark.parametrize("when", ["before", "step", "transaction"])
async def test_signal_that_is_never_asked_for_is_logged(client, caplog, when):
    async def work(job_id: int) -> None:
        if when != "before":
            await client.signal(job_id, "extra")

    async def book(tx: awa.Transaction, job_id: int) -> None:
        await work(job_id)

    @client.workflow
    async def flow(job: awa.Job):
        await awa.step(book if when == "transaction" else work, job.id)

    job = await flow.enqueue()
    if when == "before":
        await client.signal(job, "extra")
    await client.start(["default"])
    await client.result(job, timeout=60)
    assert "ends with 1 signal that it hasn't received: extra" in caplog.text
    assert len((await client.get_workflow(job.id))["unreceived_signals"]) == 1
