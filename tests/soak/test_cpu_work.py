"""Pure-Python jobs keep both processes of a pool busy and delay no heartbeat."""

import asyncio
import os

import pytest

import awa
from awa.core.db.run import Connection
from awa.core.engine.working import runtimes
from tests.fixtures.process_tasks import compute

JOBS = 200
CPU_S = 2.0


@pytest.mark.soak
async def test_200_jobs_of_2_seconds_keep_two_processes_busy_and_miss_no_heartbeat(
    database_url: str, conn: Connection
) -> None:
    settings = awa.Settings(process_pool_size=2)
    async with awa.AsyncClient(database_url, settings=settings) as client:
        jobs = await client.task(executor="process")(compute).enqueue_many([(CPU_S,)] * JOBS)
        oldest_s = 0.0
        await client.start([("default", 2)])
        ended = asyncio.gather(*map(client.wait_job, jobs))
        while not ended.done():
            (runtime,), _ = await runtimes.page(conn, include_ended=True)
            oldest_s = max(oldest_s, runtime["heartbeat_age_s"])
            await asyncio.wait([ended], timeout=0.5)
        runs = [await client.result(job) for job in jobs]
    assert {(job.state.value, job.attempt) for job in await ended} == {("completed", 1)}
    assert oldest_s < 1.5 * settings.heartbeat_interval_s
    pids = {run["pid"] for run in runs}
    assert len(pids) == 2
    assert os.getpid() not in pids
    # Other tests share the cores, so this counts the jobs that ran at once, not their CPU time.
    computing_s = sum(run["ended_s"] - run["began_s"] for run in runs)
    elapsed_s = max(run["ended_s"] for run in runs) - min(run["began_s"] for run in runs)
    assert computing_s / elapsed_s > 1.6
