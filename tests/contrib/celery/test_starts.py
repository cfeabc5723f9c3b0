"""The record of started tasks, which decides what happens to the jobs of a dead worker."""

from contextlib import nullcontext
from types import SimpleNamespace
from uuid import uuid4

import pytest

from awa.apps.worker.attempt import Attempt, HeldAttempts
from awa.contrib.celery.gates import START_AHEAD_MAX_TASKS, Starts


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


@pytest.mark.parametrize(
    ("kinds", "recorded"),
    [
        (["long", "short"], 1),
        (["short", "short", "long", "short"], 2),
        (["short", "unknown"], 1),
        (["short", "repeated"], 1),
        (["short"] * 100, 1 + START_AHEAD_MAX_TASKS),
    ],
)
async def test_only_some_short_tasks_are_recorded_in_advance(conn, ledger, starts, kinds, recorded):
    for kind, seconds in {"short": 0.001, "repeated": 0.001, "long": 0.02}.items():
        starts.note_duration(kind, seconds)
    first, *_ = [claim(ledger, kind, [{}] if kind == "repeated" else None) for kind in kinds]
    assert await starts.record(first)
    rows = await (await conn.execute("SELECT job_id FROM awa.celery_jobs ORDER BY 1")).fetchall()
    assert rows == [(job_id,) for job_id in range(recorded)]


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
