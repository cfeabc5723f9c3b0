"""Operations over the same jobs while workers claim them: every job runs once."""

import asyncio
from collections import Counter
from typing import Any

import pytest

from awa.batch.request.records import read as batch
from awa.batch.run.runner import Runner
from awa.batch.submit.submit import submit
from awa.core.db.pool import Pool
from awa.core.engine import change as engine
from awa.core.engine.working.claim import claim
from awa.core.engine.working.finish import Ending, finish
from awa.core.settings import Settings
from tests.batch.kit import (
    Conn,
    a_runtime,
    add_jobs,
    add_scheduled,
    check_sums,
    jobs_by,
    lead,
    run_to_end,
    value,
)
from tests.conftest import Connect


async def work(conn: Conn, queues: list[str], stop: asyncio.Event, ran: list[int]) -> None:
    """Claim jobs from queues and complete them, until the test stops them and no job is left."""
    runtime = await a_runtime(conn)
    empty = 0
    while empty < 2:
        is_stopped = stop.is_set()  # until then, a claim may miss jobs that are being moved
        jobs = [job for queue in queues for job in (await claim(conn, queue, 7, runtime)).jobs]
        empty = empty + 1 if is_stopped and not jobs else 0
        ran += [job.job_id for job in jobs]
        if jobs:
            endings = [Ending(job.lane_id, job.claim_no, job.lane_seq, "completed") for job in jobs]
            assert len(await finish(conn, runtime, endings)) == len(jobs)
        await asyncio.sleep(0)


async def done(conn: Conn, ids: list[Any]) -> bool:
    """Return whether all these operations have ended."""
    operations = [await batch.get(conn, operation_id) for operation_id in ids]
    return all(operation["finalized_at"] is not None for operation in operations)


@pytest.mark.parametrize("workers", [0, 4])
async def test_opposite_moves_of_the_same_jobs_change_and_run_each_job_once(
    conn: Conn, connect: Connect, pool: Pool, workers: int
) -> None:
    ids = await add_jobs(conn, 800, queue="a") + await add_jobs(conn, 800, queue="b", priority=3)
    later = await add_scheduled(conn, 100, queue="a")
    settings = Settings(batch_concurrency=4)
    submitted = [
        (await submit(conn, kind, where, spec, hold_jobs=False))["id"]
        for kind, where, spec in [
            ("move_queue", {"queue": "a"}, {"queue": "b"}),
            ("move_queue", {"queue": "b"}, {"queue": "a"}),
            ("set_priority", {"kind": "work"}, {"priority": 1}),
            ("move_queue", {"kind": "work"}, {"queue": "b", "priority": 4}),
        ]
    ]
    stop, ran = asyncio.Event(), list[int]()
    busy = [
        asyncio.create_task(work(await connect(), ["a", "b"], stop, ran)) for _ in range(workers)
    ]
    runner = Runner(pool, await lead(conn), settings)
    running = asyncio.create_task(runner.run(stop))
    async with asyncio.timeout(60):
        while not await done(conn, submitted):  # noqa: ASYNC110 -- the database sets no event
            await asyncio.sleep(0.05)
    stop.set()
    await asyncio.gather(running, *busy)
    for operation_id in submitted:
        operation = await check_sums(conn, operation_id)
        assert (operation["state"], operation["errored"]) == ("completed", 0)
        assert operation["pending"] == 0
    if workers:
        assert Counter(ran) == Counter(ids), "each job ran once"
        assert await jobs_by(conn, "state") == {"completed": 1600, "scheduled": 100}
    else:
        assert await jobs_by(conn, "state") == {"available": 1600, "scheduled": 100}
    assert await value(conn, "SELECT count(DISTINCT id) FROM awa.jobs") == len(ids) + len(later)


async def test_two_runners_that_both_act_as_leader_repeat_no_change(conn: Conn, pool: Pool) -> None:
    """The locks on the operation and its items suffice, even without the lease."""
    await add_jobs(conn, 400)
    submitted = await submit(conn, "move_queue", {"kind": "work"}, {"queue": "b"})
    guard = await lead(conn)
    twins = [Runner(pool, guard, Settings()) for _ in range(2)]
    await asyncio.gather(*(run_to_end(twin) for twin in twins))
    operation = await check_sums(conn, submitted["id"])
    assert operation["totals"] == {"processed": {"changed": 400}}
    assert await jobs_by(conn, "queue") == {"b": 400}


async def test_runner_continues_after_lost_connections(
    conn: Conn, pool: Pool, runner: Runner
) -> None:
    await add_jobs(conn, 600)
    submitted = await submit(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    stop = asyncio.Event()
    running = asyncio.create_task(runner.run(stop))
    kill = (
        "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity"
        " WHERE datname = current_database() AND pid <> pg_backend_pid()"
    )
    rounds = 0
    async with asyncio.timeout(60):
        while rounds < 5:  # a round counts if a session had reconnected and could be terminated
            rounds += await value(conn, kill) > 0
            await asyncio.sleep(0.01)
    async with asyncio.timeout(60):
        while not await done(conn, [submitted["id"]]):  # noqa: ASYNC110 -- as above
            await asyncio.sleep(0.05)
    stop.set()
    await running
    operation = await check_sums(conn, submitted["id"])
    assert (operation["processed"], operation["errored"]) == (600, 0)


async def test_runner_stops_on_request(conn: Conn, runner: Runner) -> None:
    stop = asyncio.Event()
    running = asyncio.create_task(runner.run(stop))
    await asyncio.sleep(0)
    stop.set()
    async with asyncio.timeout(60):
        await running


async def test_single_jobs_are_changed_by_the_functions_of_operations(conn: Conn) -> None:
    """The client's set_job_priority and move_job call these functions with one job."""
    (job_id,) = await add_jobs(conn, 1, queue="a")
    async with conn.transaction():
        (moved,) = await engine.relocate(
            conn, await engine.lock_waiting(conn, [job_id]), queue="b", priority=1
        )
    assert (moved.outcome, moved.before) == ("moved", {"queue": "a", "priority": 2})
