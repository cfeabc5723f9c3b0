"""If the jobs of `on_failed` can't be enqueued, the failed job and the doctor say so."""

import asyncio
from datetime import UTC, datetime, timedelta

import psycopg
import pytest

import awa
from awa.apps.worker.reporting import finisher
from awa.core.errors import DatabaseError
from awa.monitoring.diagnosing.diagnosis import examine
from awa.testing import drain


@pytest.fixture
def tell(client):
    @client.task(queue="later")
    async def tell(status: str) -> None: ...

    return tell


async def reported(conn):
    return [finding.job_id for finding in await examine(conn) if finding.code == "lost_follow_ups"]


@pytest.mark.parametrize("cause", ["refused", "unstorable", "timeout"])
async def test_error_keeps_its_cause_and_names_the_loss(client, conn, tell, monkeypatch, cause):
    async def unstorable(*_):
        raise DatabaseError("no such encoding") from psycopg.errors.UntranslatableCharacter()

    if cause == "unstorable":
        monkeypatch.setattr(finisher, "insert_follow_ups", unstorable)
    status = "failed" if cause == "unstorable" else 7

    @client.task(max_attempts=1, on_failed=lambda job: tell.draft(status))
    async def charge() -> None:
        if cause == "timeout":
            await asyncio.Event().wait()
        raise ConnectionError("the bank is down")

    job = await charge.options(timeout=0.01 if cause == "timeout" else 60).enqueue()
    await client.start(["default"], roles=["worker"])
    (error,) = (await client.wait_job(job, 60)).errors
    assert error["kind"] == ("TimeoutError" if cause == "timeout" else "ConnectionError")
    assert "on_failed" in error["traceback"].splitlines()[-1]
    assert "on_failed" not in error["error"]
    assert await reported(conn) == [job.id]


async def test_nothing_is_reported_once_the_follow_up_is_enqueued(client, conn, tell):
    statuses = ["failed", 7]

    @client.task(max_attempts=1, on_failed=lambda job: tell.draft(statuses.pop()))
    async def charge() -> None:
        raise ConnectionError("the bank is down")

    job = await charge.enqueue()
    await drain(client, "default")
    assert await reported(conn) == [job.id]
    await client.retry(job.id)
    await drain(client, "default")
    assert (await client.get_job(job.id)).errors[-1].get("lost_follow_ups") is None
    assert len(await client.list_jobs(kind="tell")) == 1
    assert await reported(conn) == []


async def test_note_has_no_hidden_values(client):
    def refund(job):
        raise ValueError(job.args["password"])

    @client.task(max_attempts=1, on_failed=refund)
    async def charge(password: str) -> None:
        raise ConnectionError

    job = await charge.enqueue("correct horse")
    await client.start(["default"], roles=["worker"])
    (error,) = (await client.wait_job(job, 60)).errors
    assert "ValueError" in error["traceback"]
    assert "correct horse" not in str(error)


async def test_job_with_unreadable_arguments_reports_the_loss(client, conn, tell):
    @client.task(on_failed=lambda job: tell.draft("failed"))
    async def charge(order: int) -> None: ...

    await conn.execute("SELECT awa.enqueue('charge', '{}', max_attempts => 1)")
    (ran,) = await drain(client, now=datetime.now(UTC) + timedelta(seconds=1))
    assert await reported(conn) == [ran.job.id]


@pytest.mark.parametrize("response", ["fail", "complete"])
async def test_loss_is_reported_only_if_the_callback_fails(client, conn, tell, response):
    tokens = []

    @client.task(on_failed=lambda job: tell.draft(7))
    async def charge(job: awa.Job) -> awa.WaitForCallback:
        tokens.append(await job.register_callback(timeout_seconds=600))
        return awa.WaitForCallback(tokens[0])

    job = await charge.enqueue()
    await drain(client, now=datetime.now(UTC))
    assert await reported(conn) == []
    if response == "fail":
        await client.fail_external(tokens[0].id, "declined")
    else:
        await client.complete_external(tokens[0].id)
    assert "on_failed" in (await client.get_job(job.id)).errors[0]["error"]
    assert await reported(conn) == ([job.id] if response == "fail" else [])
