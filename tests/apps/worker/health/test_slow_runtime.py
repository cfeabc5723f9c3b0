"""A process that was suspended for too long is declared dead, and recovers.

The test blocks the event loop without a watchdog, while a real leader runs in another thread.
"""

import asyncio
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import pytest

import awa
from awa.apps.worker.runtime import Worker
from tests.fixtures.maintenance_tasks import maintenance_task
from tests.fixtures.waiting import eventually


@dataclass
class Work:
    n: int = 0


def lead_until_rescued(database_url: str, job: awa.Job[Work]) -> None:
    """Run an impatient leader. At any other time, it could take a slow worker for a dead one."""
    settings = awa.Settings(heartbeat_interval_s=0.1, runtime_stale_s=0.5)
    query = "SELECT state FROM awa.runtimes WHERE id = %s"
    until_s = time.monotonic() + 60
    with awa.Client(database_url, settings=settings) as leader:
        leader.pause_queue("default")  # the job is due again a second after its rescue
        leader.start(roles=["maintenance"])
        while not leader.get_job(job.id).errors:
            assert time.monotonic() < until_s
            time.sleep(0.01)
        with leader.transaction() as tx:
            assert tx.fetch_one(query, job.runtime_id) == {"state": "dead"}


async def test_suspended_worker_drops_its_attempts_and_continues_under_a_new_id(
    database_url: str,
    settings: awa.Settings,
    worker_of: Callable[[awa.AsyncClient], Worker],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("awa.apps.worker.health.watchdog.Watchdog.start", lambda watchdog: None)
    ids: list[object] = []
    again = asyncio.Event()

    async with awa.AsyncClient(database_url, settings=settings) as client:

        @client.task(Work)
        async def handle(job: awa.Job[Work]) -> None:
            if job.args.n == 0 and job.attempt == 1:
                with ThreadPoolExecutor(1) as thread:
                    thread.submit(lead_until_rescued, database_url, job).result()
                ids.append(job.runtime_id)
                return  # too late: the attempt was rescued
            ids.append(job.runtime_id)
            again.set()

        job = await client.insert(Work())
        await client.start([("default", 1)], roles=["worker"])

        async def rescued() -> bool:
            return worker_of(client).runtime_id not in (ids[:1] or [worker_of(client).runtime_id])

        await eventually(rescued)
        seen = await client.get_job(job.id)
        assert seen.state is not awa.JobState.COMPLETED
        assert (seen.attempt, seen.errors[0]["kind"]) == (1, "RuntimeLost")
        async with client.connection() as conn:
            await maintenance_task("promotion")(conn, now=datetime.now(UTC) + timedelta(hours=1))
        await client.resume_queue("default")
        async with asyncio.timeout(60):
            await again.wait()
        await client.shutdown()
        seen = await client.get_job(job.id)
        assert (seen.state, seen.attempt) == (awa.JobState.COMPLETED, 2)
        assert len(set(ids)) == 2
