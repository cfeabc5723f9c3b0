"""When the last attempt of a job is lost with its worker, another worker inserts its follow-ups."""

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

import psycopg
import pytest

import awa
from awa.apps.worker import pending_follow_ups
from awa.core.engine.maintaining import maintenance_tasks
from awa.core.errors import DatabaseError
from awa.core.support.waiting import end_tasks
from awa.monitoring.diagnosing.diagnosis import examine
from tests.apps.worker.stopping import Endless, WorkerOf, rescue_as_if_silent
from tests.fixtures.waiting import eventually

Conn = psycopg.AsyncConnection[Any]


@dataclass
class Charge:
    n: int = 1


@dataclass
class Refund:
    n: int
    why: str = ""


def refund(job: awa.Job[Charge]) -> object:
    """The follow-up of a failure."""
    return awa.FollowUp(Refund(job.args.n, job.errors[-1]["kind"]), queue="refunds", priority=1)


@pytest.fixture(autouse=True)
def often(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pending_follow_ups, "POLL_INTERVAL_S", 0.02)


@asynccontextmanager
async def other_worker(url: str, on_failed: Any) -> AsyncIterator[awa.AsyncClient]:
    """Another program that has a task for the kind and serves another queue."""
    async with awa.AsyncClient(url) as client:
        idle: Any = Endless()
        client.task(Charge, on_failed=on_failed)(idle)
        await client.start([("elsewhere", 1)], roles={"worker"})
        yield client


@pytest.fixture
async def lost(client: awa.AsyncClient, conn: Conn, worker_of: WorkerOf) -> Any:
    """Run jobs in their last attempt, and declare their worker dead."""

    async def lose(*jobs: Charge, known: bool = True) -> list[int]:
        started = asyncio.Semaphore(0)

        @client.task(Charge, on_failed=refund if known else None)
        async def handle(job: awa.Job[Charge]) -> None:
            job.update_metadata({"seen": True})
            await job.flush_progress()
            started.release()
            await asyncio.Event().wait()

        inserted = await client.insert_many(list(jobs), max_attempts=1)
        await client.start([("default", len(jobs))], roles={"worker"})
        async with asyncio.timeout(60):
            for _ in inserted:
                await started.acquire()
        # A dead worker does not insert the follow-ups itself.
        worker = worker_of(client)
        await end_tasks([one for one in worker._services if "follow-ups" in one.get_name()], 0)
        await rescue_as_if_silent(conn, worker.runtime_id)
        assert [(await client.get_job(job.id)).state for job in inserted] == ["failed"] * len(jobs)
        return [job.id for job in inserted]

    return lose


async def refunds(client: awa.AsyncClient) -> list[tuple[str, int, Any]]:
    found = await client.list_jobs(kind="refund")
    return sorted((job.queue, job.priority, job.args) for job in found)


async def test_another_worker_calls_on_failed_and_inserts_the_follow_up_once(
    client: awa.AsyncClient, lost: Any, conn: Conn, database_url: str
) -> None:
    seen: list[awa.Job[Charge]] = []

    def ask(job: awa.Job[Charge]) -> object:
        seen.append(job)
        return refund(job)

    (job_id,) = await lost(Charge(7))
    assert await maintenance_tasks.count_pending_hooks(conn) == 1
    async with other_worker(database_url, ask), other_worker(database_url, ask):
        await eventually(lambda: refunds(client), invariant=True)

        async def none_is_pending() -> bool:
            return await maintenance_tasks.count_pending_hooks(conn) == 0

        await eventually(none_is_pending, invariant=True)
    assert await refunds(client) == [("refunds", 1, {"n": 7, "why": "RuntimeLost"})]
    (job,) = seen
    assert (job.id, job.state, job.args) == (job_id, awa.JobState.FAILED, Charge(7))
    assert (job.attempt, job.max_attempts, job.metadata) == (1, 1, {"seen": True})


async def test_same_worker_inserts_the_follow_up_under_its_new_runtime_id(
    client: awa.AsyncClient, conn: Conn, worker_of: WorkerOf
) -> None:
    handler: Any = Endless()
    client.task(Charge, on_failed=refund)(handler)
    await client.insert(Charge(1), max_attempts=1)
    await client.start([("default", 1)], roles={"worker"})
    async with asyncio.timeout(60):
        await handler.started.wait()
    await rescue_as_if_silent(conn, worker_of(client).runtime_id)
    await eventually(lambda: refunds(client))
    assert await refunds(client) == [("refunds", 1, {"n": 1, "why": "RuntimeLost"})]


async def test_on_failed_of_a_task_registered_after_the_start_is_called(
    client: awa.AsyncClient, conn: Conn, worker_of: WorkerOf
) -> None:
    await client.start([("default", 1)], roles={"worker"})
    handler: Any = Endless()
    client.task(Charge, on_failed=refund)(handler)

    async def registered() -> bool:
        found = await conn.execute("SELECT on_failed FROM awa.runtimes WHERE state = 'alive'")
        return await found.fetchone() == (["charge"],)

    await eventually(registered)
    await client.insert(Charge(1), max_attempts=1)
    async with asyncio.timeout(60):
        await handler.started.wait()
    await rescue_as_if_silent(conn, worker_of(client).runtime_id)
    await eventually(lambda: refunds(client))


async def test_worker_without_on_failed_leaves_the_follow_up_to_others(
    client: awa.AsyncClient, lost: Any, conn: Conn, database_url: str
) -> None:
    await lost(Charge())
    async with other_worker(database_url, None) as other:

        @other.task(Refund)
        async def handle(job: awa.Job[Refund]) -> None: ...

        async def worked() -> bool:
            found = await other.list_jobs(kind="refund", state="completed")
            return bool(found)

        await other.insert(Refund(0), queue="elsewhere")  # a sign that the worker is active
        await eventually(worked)
        assert await maintenance_tasks.count_pending_hooks(conn) == 1


async def test_lost_job_without_on_failed_has_no_pending_follow_up(lost: Any, conn: Conn) -> None:
    await lost(Charge(), known=False)
    assert await maintenance_tasks.count_pending_hooks(conn) == 0


async def test_broken_follow_ups_do_not_prevent_those_of_other_jobs(
    client: awa.AsyncClient,
    lost: Any,
    database_url: str,
    caplog: pytest.LogCaptureFixture,
) -> None:
    def ask(job: awa.Job[Charge]) -> object:
        if job.args.n == 1:
            raise RuntimeError("no idea")
        follow = refund(job)
        if job.args.n == 2:
            # Valid for Awa, but rejected by a constraint of the database.
            return awa.FollowUp(Refund(2, "refused"), queue="refused")
        return follow

    await lost(Charge(1), Charge(2), Charge(3))
    async with client.connection() as conn:
        await conn.execute(
            "ALTER TABLE awa.lanes ADD CONSTRAINT refuses CHECK (queue <> 'refused')"
        )
        with caplog.at_level(logging.ERROR, "awa.worker"):
            async with other_worker(database_url, ask):
                await eventually(lambda: refunds(client))
    assert await refunds(client) == [("refunds", 1, {"n": 3, "why": "RuntimeLost"})]
    assert "on_failed of charge" in caplog.text
    assert "stored" in caplog.text


async def test_pending_follow_up_survives_the_death_of_the_worker_that_inserts_it(
    client: awa.AsyncClient, lost: Any, conn: Conn, worker_of: WorkerOf, monkeypatch: Any
) -> None:
    """The follow-up and the note that it is pending change in one transaction."""
    await lost(Charge(5))
    settling = pending_follow_ups.PendingFollowUps(worker_of(client))

    async def dies(*_: object) -> None:
        raise ConnectionError("the process is killed here")

    with monkeypatch.context() as patch:
        patch.setattr(pending_follow_ups, "insert_follow_ups", dies)
        with pytest.raises(ConnectionError):
            await settling.settle(["charge"])
    assert (await refunds(client), await maintenance_tasks.count_pending_hooks(conn)) == ([], 1)
    assert await settling.settle(["charge"]) == 1
    assert await settling.settle(["charge"]) == 0
    assert len(await refunds(client)) == 1


@pytest.mark.parametrize("step", ["follow_ups_from", "insert_follow_ups"])
async def test_job_and_doctor_report_a_pending_follow_up_that_is_lost(
    client: awa.AsyncClient,
    lost: Any,
    conn: Conn,
    worker_of: WorkerOf,
    *,
    monkeypatch: Any,
    step: str,
) -> None:
    def fails(*_: object) -> None:
        raise DatabaseError("no such encoding") from psycopg.errors.UntranslatableCharacter()

    (job_id,) = await lost(Charge(5))
    monkeypatch.setattr(pending_follow_ups, step, fails)
    assert await pending_follow_ups.PendingFollowUps(worker_of(client)).settle(["charge"]) == 1
    (error,) = (await client.get_job(job_id)).errors
    assert error["kind"] == "RuntimeLost"
    assert "on_failed" in error["traceback"]
    assert "no such encoding" in error["traceback"]
    assert [one.job_id for one in await examine(conn) if one.code == "lost_follow_ups"] == [job_id]
