"""The record of started tasks, which decides what happens to the jobs of a dead worker."""

import asyncio
from contextlib import nullcontext
from types import SimpleNamespace
from uuid import uuid4

import pytest

from awa.apps.worker.attempts.attempt import Attempt, HeldAttempts
from awa.contrib.celery.start_checks import Starts


@pytest.fixture
async def ledger(conn):
    made = HeldAttempts(uuid4(), None, None, None)
    await conn.execute(
        "INSERT INTO awa.runtimes (id, host, pid, version, roles) VALUES (%s, 'a', 1, '', '{}')",
        [made.runtime_id],
    )
    return made


@pytest.fixture
def starts(conn):
    return Starts(lambda: nullcontext(conn))


def claim(ledger, kind, errors=None):
    job_id = len(ledger.open)
    fields = {"queue": "celery", "attempt": 1, "metadata": None, "created_at_s": 0.0}
    row = SimpleNamespace(job_id=job_id, kind=kind, errors=errors, **fields)
    return ledger.open.setdefault(job_id, Attempt(row, ledger, 0.0))


async def test_only_the_tasks_that_start_are_recorded(conn, ledger, starts):
    claimed = [claim(ledger, "add") for _ in range(5)]
    assert all(await asyncio.gather(*map(starts.record, claimed[:3])))
    rows = await (await conn.execute("SELECT job_id FROM awa.celery_jobs ORDER BY 1")).fetchall()
    assert rows == [(0,), (1,), (2,)]


async def test_a_worker_that_was_declared_dead_starts_nothing(conn, ledger, starts):
    await conn.execute("UPDATE awa.runtimes SET state = 'dead'")
    assert not await starts.record(claim(ledger, "add"))


async def test_a_worker_is_not_declared_dead_while_it_records_a_start(connect, ledger):
    worker, leader = await connect(), await connect()
    rescue = "SELECT runtimes_declared_dead FROM awa.rescue(-1, 10)"
    async with worker.transaction():
        assert await Starts(lambda: nullcontext(worker)).record(claim(ledger, "add"))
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
    ledger, starts, kinds, started, is_interrupted
):
    attempt = claim(ledger, "add")
    attempt.row.attempt = started
    await starts.record(attempt)
    attempt.row.errors = [
        {"kind": kind, "attempt": number, "runtime_id": str(ledger.runtime_id)}
        for number, kind in enumerate(kinds, 1)
    ]
    assert await starts.is_interrupted(attempt.row) is is_interrupted
