"""The shares of AWA_MAX_CONNECTIONS, and pools that shrink."""

import asyncio
from contextlib import AsyncExitStack
from itertools import product

import pytest

import awa
from awa.core.db.budget import Layout
from awa.core.db.own_pool import OwnPool
from awa.core.db.pool import connection, make_pool, pool_like
from awa.core.db.worker_pool import EXPECTS_WORK_S, NEEDED_FOR_S, WorkerPool
from tests.fixtures.limits import limited_role
from tests.fixtures.pools import open_pool
from tests.fixtures.waiting import eventually


def test_shares_of_all_processes_and_a_replacement_fit_the_budget():
    for workers, apart in product(range(1, 9), (True, False)):
        for budget in range(max(4, 2 * (workers + apart)), 60):
            layout = Layout(workers, apart, supervisor_pid=1)
            share = layout.share(budget)
            of_maintenance = layout._replace(is_maintenance=True).share(budget) if apart else 0
            assert share >= 2
            assert share * (workers + layout.overlaps(budget)) + of_maintenance <= budget


def test_process_without_a_supervisor_gets_the_whole_budget():
    assert Layout().share(5) == 5


def test_budget_that_is_too_low_for_the_processes_is_refused():
    with pytest.raises(awa.ValidationError, match="need 8") as raised:
        Layout(3, maintenance_apart=True, supervisor_pid=1).share(7)
    assert "--processes" in raised.value.hint


@pytest.mark.parametrize("budget", ["1", "3"])
def test_budget_below_four_is_refused(budget):
    with pytest.raises(awa.ValidationError, match=r"AWA_MAX_CONNECTIONS .* at least 4"):
        awa.Settings.from_env({"AWA_MAX_CONNECTIONS": budget})


async def test_pool_keeps_only_one_connection_after_a_peak(database_url, monkeypatch):
    monkeypatch.setattr("awa.core.db.own_pool.UNUSED_MAX_S", 0.02)
    async with open_pool(database_url, private=True) as pool:
        async with AsyncExitStack() as peak:
            used = [await peak.enter_async_context(connection(pool)) for _ in range(4)]
        await eventually(lambda: sum(conn.closed for conn in used) == 3)
        async with connection(pool) as conn:
            assert conn in used


async def test_client_in_a_worker_process_keeps_no_unused_connection(database_url, monkeypatch):
    monkeypatch.setattr("awa.core.db.own_pool.UNUSED_MAX_S", 0.02)
    monkeypatch.setattr(OwnPool, "is_in_worker_process", True)
    async with awa.AsyncClient(database_url) as client:
        for _ in range(2):
            async with client.connection() as conn:
                await conn.execute("SELECT")
            await eventually(lambda conn=conn: conn.closed)


def worker_pool(url):
    pool = pool_like(make_pool(url), 10, pool_class=WorkerPool)
    pool.reconnect_timeout = 0.05
    pool.expect_work()
    return pool


async def test_worker_pool_lends_the_connection_that_was_returned_last(database_url):
    async with worker_pool(database_url) as pool:
        returned = [await pool.getconn() for _ in range(3)]
        for conn in returned:
            await pool.putconn(conn)
        for _ in range(2):
            async with connection(pool) as last, connection(pool) as previous:
                assert [previous, last] == returned[1:]


async def test_worker_pool_passes_over_spare_connections_that_have_closed(database_url):
    async with worker_pool(database_url) as pool:
        *spares, last = returned = [await pool.getconn() for _ in range(3)]
        for conn in returned:
            await pool.putconn(conn)
        for conn in spares:
            conn.pgconn.finish()
        async with connection(pool) as first, connection(pool) as second:
            assert first is last
            assert not second.closed


async def test_refused_pool_leaves_a_connection_to_other_processes(database_url, caplog):
    with limited_role(database_url, 3) as url:
        async with worker_pool(url) as pool:
            async with AsyncExitStack() as peak:
                borrowed = [await peak.enter_async_context(connection(pool)) for _ in range(3)]
                with pytest.raises(awa.DatabaseError):
                    await connection(pool, timeout_s=0.01).__aenter__()
                await eventually(lambda: "AWA_MAX_CONNECTIONS" in caplog.text)
            assert sum(not conn.closed for conn in borrowed) == 2
            async with connection(pool) as conn:
                assert conn in borrowed


@pytest.mark.parametrize("attempts", [1, 3])
async def test_refused_pool_keeps_its_only_connection(database_url, caplog, attempts):
    with limited_role(database_url, 1) as url:
        async with worker_pool(url) as pool:
            await pool.wait()
            async with connection(pool) as only:
                await pool.resize(attempts, 10)
                waiting = asyncio.create_task(pool.getconn())
                await eventually(lambda: "AWA_MAX_CONNECTIONS" in caplog.text)
            received = await waiting
            await pool.putconn(received)
            assert received is only


class Clock:
    """The time of a worker's pool, which the test sets. Pools shrink quickly."""

    def __init__(self, monkeypatch):
        self.now_s = 0.0
        monkeypatch.setattr("awa.core.db.own_pool.UNUSED_MAX_S", 0.01)
        monkeypatch.setattr("awa.core.db.worker_pool.monotonic", lambda: self.now_s)

    async def borrow(self, pool, count):
        pool.expect_work()
        async with AsyncExitStack() as peak:
            return [await peak.enter_async_context(connection(pool)) for _ in range(count)]

    async def outlast(self, database_url):
        """Wait until a pool that keeps nothing has closed more connections than the worker has."""
        async with open_pool(database_url, private=True) as other:
            used = await self.borrow(other, 6)
            await eventually(lambda: sum(conn.closed for conn in used) == 5)


async def test_working_pool_keeps_the_connections_that_it_has_needed(database_url, monkeypatch):
    clock = Clock(monkeypatch)
    async with worker_pool(database_url) as pool:
        used = await clock.borrow(pool, 3)
        await clock.outlast(database_url)
        assert not any(conn.closed for conn in used)

        clock.now_s += NEEDED_FOR_S + 1
        await clock.borrow(pool, 2)
        await eventually(lambda: any(conn.closed for conn in used))
        await clock.outlast(database_url)
        assert sum(conn.closed for conn in used) == 1


async def test_pool_of_an_idle_worker_keeps_one_connection(database_url, monkeypatch):
    clock = Clock(monkeypatch)
    async with worker_pool(database_url) as pool:
        used = await clock.borrow(pool, 3)
        await clock.outlast(database_url)
        clock.now_s += EXPECTS_WORK_S + 1
        await eventually(lambda: sum(conn.closed for conn in used) == 2)
