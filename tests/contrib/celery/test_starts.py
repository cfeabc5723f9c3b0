"""The record of started tasks, which decides what happens to the jobs of a dead worker."""

import asyncio
from contextlib import nullcontext

import pytest

from awa.apps.worker.attempts.attempt import Attempt, WorkerLedger
from awa.contrib.celery.start_checks import StartRecorder


@pytest.fixture
def ledger(world):
    return WorkerLedger(world.runtime_id, None, None, None)


@pytest.fixture
def starts(conn):
    return StartRecorder(lambda: nullcontext(conn))


@pytest.fixture
async def claimed(world, ledger):
    await world.enqueue(5)
    return [Attempt(row, ledger, 0.0) for row in await world.claim()]


async def recorded_ids(conn):
    cursor = await conn.execute("SELECT job_id FROM awa.celery_jobs ORDER BY 1")
    return [job_id for (job_id,) in await cursor.fetchall()]


async def test_only_the_tasks_that_start_are_recorded(conn, claimed, starts):
    assert all(await asyncio.gather(*map(starts.record, claimed[:3])))
    assert await recorded_ids(conn) == [attempt.row.job_id for attempt in claimed[:3]]


async def test_commit_of_a_start_waits_for_the_disk(conn, world, claimed, starts):
    async with conn.transaction():
        assert await starts.record(claimed[0])
        assert await world.fetch("SHOW synchronous_commit") == ("on",)


async def test_forgotten_attempt_leaves_no_row_for_the_next_job_with_its_id(
    conn, world, ledger, starts
):
    await world.enqueue()
    async with world.rolled_back():
        (forgotten,) = await world.claim()
    assert not await starts.record(Attempt(forgotten, ledger, 0.0))
    assert await recorded_ids(conn) == []


async def test_a_worker_that_was_declared_dead_starts_nothing(conn, claimed, starts):
    await conn.execute("UPDATE awa.runtimes SET state = 'dead'")
    assert not await starts.record(claimed[0])


async def test_a_worker_is_not_declared_dead_while_it_records_a_start(connect, claimed):
    worker, leader = await connect(), await connect()
    rescue = "SELECT runtimes_declared_dead FROM awa.rescue(-1, 10)"
    async with worker.transaction():
        assert await StartRecorder(lambda: nullcontext(worker)).record(claimed[0])
        assert await (await leader.execute(rescue)).fetchone() == (0,)
    assert await (await leader.execute(rescue)).fetchone() == (1,)


@pytest.mark.parametrize(
    ("kinds", "started", "is_interrupted"),
    [
        (["RuntimeLost"], 1, True),
        (["Stranded", "UnknownJobKind", "RuntimeLost"], 1, True),
        (["Retry", "RuntimeLost"], 1, False),
        (["RuntimeLost", "WorkerLostError"], 1, False),
        (["RuntimeLost", "RuntimeLost"], 2, True),
    ],
)
async def test_a_start_counts_until_its_end_is_reported(
    claimed, starts, kinds, started, is_interrupted
):
    attempt = claimed[0]
    attempt.row.attempt = started
    await starts.record(attempt)
    attempt.row.errors = [
        {"kind": kind, "attempt": number, "runtime_id": str(attempt.ledger.runtime_id)}
        for number, kind in enumerate(kinds, 1)
    ]
    assert await starts.is_interrupted(attempt.row) is is_interrupted
