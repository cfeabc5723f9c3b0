"""Deadlines: attempts that have ended are forgotten, late ones are reported once."""

import asyncio
import gc
from datetime import UTC, datetime
from time import monotonic
from typing import cast
from uuid import uuid4

import pytest

from awa.apps.worker.attempts.attempt import Attempt, AttemptCallbacks, WorkerLedger
from awa.apps.worker.attempts.cancellation import Deadlines
from awa.apps.worker.attempts.results import COMPLETED
from awa.core.engine.working.claim import ClaimedJob
from tests.fixtures.waiting import eventually


async def never(attempt: Attempt) -> None: ...


def attempts(count: int, *, ended: bool = False) -> list[Attempt]:
    """Return attempts that were claimed just now."""
    start = datetime(2026, 1, 1, tzinfo=UTC)
    ledger = WorkerLedger(uuid4(), start, never, cast("AttemptCallbacks", None))  # not used here
    times = (0.0, 0.0, 0.0, start.timestamp(), None)
    row = ClaimedJob(1, 1, 1, 1, "q", 2, "k", "{}", 1, 25, None, None, None, *times)
    made = [Attempt(row, ledger, monotonic()) for _ in range(count)]
    for attempt in made if ended else ():
        attempt.end(COMPLETED, 0.0)
    return made


@pytest.mark.parametrize(
    ("of_task", "of_queue"), [({"timeout": 3600}, {}), ({}, {"deadline_seconds": 3600})]
)
async def test_time_limit_does_not_keep_ended_jobs_in_memory(
    client, monkeypatch, of_task, of_queue
):
    # asyncio removes cancelled timers only if there are more than this.
    monkeypatch.setattr("asyncio.base_events._MIN_SCHEDULED_TIMER_HANDLES", 10**9)
    kind = f"large_{uuid4().hex}"

    def in_memory():
        gc.collect()
        return [one for one in gc.get_objects() if type(one) is ClaimedJob and one.kind == kind]

    @client.task(kind=kind, **of_task)
    async def large(text: str) -> None:
        await asyncio.sleep(0)

    jobs = [await large.enqueue("text") for _ in range(3)]
    await client.start([{"queue": "default", "max_workers": 2, **of_queue}])
    for job in jobs:
        await client.result(job)
    await eventually(lambda: not in_memory())


async def test_late_attempt_is_reported_once_and_an_ended_one_never() -> None:
    late: list[Attempt] = []
    rang = asyncio.Event()

    def on_deadline(attempt: Attempt) -> None:
        late.append(attempt)
        attempt.end(COMPLETED, 0.0)
        rang.set()

    deadlines = Deadlines(on_deadline)
    over, slow = attempts(1, ended=True), attempts(1)
    deadlines.add(slow + over, 0.0)
    async with asyncio.timeout(60):
        await rang.wait()
    assert late == slow
    assert len(deadlines) == 0
