"""A cancelled task ends, whatever the pool is doing, and an urgent one passes the others."""

import asyncio

import pytest
from psycopg_pool import AsyncConnectionPool

from awa.core.db.own_pool import OwnPool
from awa.core.db.pool import Pool, connection, first_in_line, make_pool
from tests.fixtures.waiting import eventually


async def hold(pool: Pool) -> None:
    """Keep a connection until cancelled."""
    async with connection(pool):
        await asyncio.Event().wait()


@pytest.mark.parametrize("steps", range(12))
async def test_cancellation_works_while_a_connection_is_assigned(
    database_url: str, steps: int
) -> None:
    pool = make_pool(database_url, max_size=1)
    await pool.open()
    try:
        async with connection(pool):
            waiting = asyncio.create_task(hold(pool))
            for _ in range(100):
                await asyncio.sleep(0)
            assert pool.get_stats()["requests_waiting"] == 1
        for _ in range(steps):
            await asyncio.sleep(0)
        waiting.cancel()
        done, _ = await asyncio.wait([waiting], timeout=60)
        was_cancelled = bool(done) and waiting.cancelled()
        waiting.cancel()
        await asyncio.wait([waiting])
        assert was_cancelled
        async with connection(pool):
            pass  # the connection was returned
    finally:
        await pool.close()


async def test_urgent_caller_passes_the_others_and_they_keep_their_order(database_url: str) -> None:
    served: list[str] = []

    async def call(name: str, borrow: connection) -> None:
        async with borrow:
            served.append(name)

    pool = make_pool(database_url, max_size=1)
    async with pool, asyncio.TaskGroup() as calls, connection(pool):
        for name in "abc":
            calls.create_task(call(name, connection(pool)))
        await eventually(lambda: pool.get_stats()["requests_waiting"] == 3)
        calls.create_task(call("urgent", first_in_line(pool)))
        for _ in range(100):
            await asyncio.sleep(0)
    assert served == ["urgent", "a", "b", "c"]


async def test_task_can_use_the_pool_while_it_is_being_cancelled(database_url: str) -> None:
    pool = make_pool(database_url, max_size=1)
    await pool.open()
    results: list[int] = []

    async def tidy_up_at_the_end() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            async with connection(pool) as conn:
                cursor = await conn.execute("SELECT 1")
                results.extend(await cursor.fetchone() or ())

    task = asyncio.create_task(tidy_up_at_the_end())
    await asyncio.sleep(0)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    await pool.close()
    assert results == [1]


async def test_pool_connects_after_all_other_tasks_were_cancelled(database_url: str) -> None:
    before = asyncio.all_tasks()
    async with make_pool(database_url, max_size=2, timeout_s=10) as pool:
        await pool.wait()
        for task in asyncio.all_tasks() - before:
            task.cancel()
        await eventually(lambda: asyncio.all_tasks() <= before)
        async with connection(pool) as first, connection(pool) as second:
            assert first is not second


async def test_program_can_wait_for_all_other_tasks(database_url: str) -> None:
    before = asyncio.all_tasks()
    async with make_pool(database_url) as pool:
        async with connection(pool):
            pass
        async with asyncio.timeout(10):
            await asyncio.gather(*asyncio.all_tasks() - before)


async def test_pool_connects_if_psycopg_bypasses_run_task(database_url: str, monkeypatch) -> None:
    monkeypatch.setattr(OwnPool, "run_task", AsyncConnectionPool.run_task)
    pool = make_pool(database_url, max_size=2, timeout_s=10)
    async with pool, connection(pool) as first, connection(pool) as second:
        assert first is not second
