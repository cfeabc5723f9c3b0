"""The maintenance role: start without a database or workers, failover and shutdown."""

import asyncio
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any
from uuid import UUID, uuid4

import psycopg
import pytest
from psycopg import AsyncConnection
from psycopg.conninfo import conninfo_to_dict
from psycopg_pool import AsyncConnectionPool

import awa
from awa.apps.maintenance.leader import Timing
from awa.apps.maintenance.maintenance import Maintenance
from awa.batch.submit.submit import submit
from awa.core.db import run
from awa.core.db.migrate import migrate
from awa.core.db.pool import Pool, connect, make_pool
from awa.core.engine.maintaining.leases import LEASE_NAME, MaintenanceTask
from awa.core.engine.observing import metrics
from awa.core.engine.working.runtimes import register
from awa.core.settings import Settings
from awa.embedded.postgres import Server

LEADER = """
import asyncio, sys
from uuid import UUID
from awa.core.settings import Settings
from awa.core.db.pool import make_pool
from awa.apps.maintenance.maintenance import Maintenance

async def main(url, runtime_id, ttl_s):
    async with make_pool(url) as pool:
        await Maintenance(pool, lambda: UUID(runtime_id), Settings(lease_ttl_s=float(ttl_s))).run(asyncio.Event())

asyncio.run(main(*sys.argv[1:]))
"""


@asynccontextmanager
async def running(
    pool: Pool,
    settings: Settings,
    runtime_id: UUID,
    *,
    table: Sequence[MaintenanceTask] | None = None,
) -> AsyncIterator[asyncio.Task[None]]:
    stop = asyncio.Event()
    maintenance = Maintenance(pool, lambda: runtime_id, settings, table=table)
    task = asyncio.create_task(maintenance.run(stop))
    try:
        yield task
    finally:
        stop.set()
        async with asyncio.timeout(60):
            await asyncio.gather(task, return_exceptions=True)


async def until_led_by(conn: AsyncConnection[Any], holder: UUID) -> int:
    async with asyncio.timeout(60):
        while True:
            seen = await run.row(conn, "maintenance/lease_left", {"name": LEASE_NAME})
            if seen and seen["holder"] == holder and seen["left_s"] > 0:
                return int(seen["fence"])
            await asyncio.sleep(0.02)


async def until_value(conn: AsyncConnection[Any], query: str, wanted: object) -> None:
    async with asyncio.timeout(60):
        while True:
            found = await (await conn.execute(query)).fetchone()
            if found is not None and found[0] == wanted:
                return
            await asyncio.sleep(0.02)


async def test_maintenance_works_without_workers(
    pool: Pool, settings: Settings, conn: AsyncConnection[Any]
) -> None:
    await conn.execute(
        "SELECT awa.enqueue('a', run_at => now() + interval '0.2 seconds'), awa.enqueue('b', "
        "queue => 'old')"
    )
    await submit(conn, "move_queue", {"queue": "old"}, {"queue": "new"}, actor="tester")
    async with running(pool, settings, uuid4()):
        await until_value(conn, "SELECT state FROM awa.batch_operations", "completed")
        await until_value(conn, "SELECT count(*) FROM awa.jobs WHERE state = 'available'", 2)
    await until_value(conn, "SELECT queue FROM awa.jobs WHERE kind = 'b'", "new")


async def test_next_leader_takes_over_when_the_lease_of_a_killed_one_expires(
    pool: Pool, database_url: str, conn: AsyncConnection[Any]
) -> None:
    settings = Settings(lease_ttl_s=1.5)
    first, second = uuid4(), uuid4()
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", LEADER, database_url, str(first), str(settings.lease_ttl_s)
    )
    try:
        fence = await until_led_by(conn, first)
        async with running(pool, settings, second):
            process.kill()
            # The lease is not returned, so the second leader gets it when it expires.
            assert await until_led_by(conn, second) > fence
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()


async def test_stopped_leader_returns_its_lease_at_once(
    pool: Pool, conn: AsyncConnection[Any]
) -> None:
    settings = Settings(lease_ttl_s=300)
    first, second = uuid4(), uuid4()
    async with running(pool, settings, first):
        await until_led_by(conn, first)
    async with running(pool, settings, second):
        await until_led_by(conn, second)


async def test_leader_declared_dead_is_replaced_and_runs_no_more_maintenance_tasks(
    pool: Pool, settings: Settings, conn: AsyncConnection[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Timing, "of", lambda _: Timing(300, 0.02, 0.02, 0.02))
    ids = [uuid4(), uuid4()]
    acts: dict[UUID, int] = dict.fromkeys(ids, 0)

    def act_of(runtime_id: UUID) -> MaintenanceTask:
        async def act(inside: AsyncConnection[Any], now: object) -> int:
            acts[runtime_id] += 1
            return 1

        return MaintenanceTask("acting", 0.01, sys.maxsize, act)

    async def until_acts(runtime_id: UUID, more: int) -> None:
        wanted = acts[runtime_id] + more
        async with asyncio.timeout(60):
            while acts[runtime_id] < wanted:  # noqa: ASYNC110 -- nobody announces it
                await asyncio.sleep(0.01)

    first, second = ids
    for runtime_id in ids:
        await register(conn, runtime_id, ["maintenance"], {})
    async with running(pool, settings, first, table=[act_of(first)]):
        fence = await until_led_by(conn, first)
        await until_acts(first, 2)
        async with running(pool, settings, second, table=[act_of(second)]):
            async with conn.transaction():
                # This lock ensures that no maintenance task is running.
                await conn.execute("LOCK TABLE awa.maintenance_gate IN EXCLUSIVE MODE")
                await conn.execute(
                    "UPDATE awa.runtimes SET state = 'dead', ended_at = now() WHERE id = %s",
                    [first],
                )
                acted = acts[first]
            assert await until_led_by(conn, second) > fence
            await until_acts(second, 3)
            assert acts[first] == acted


async def test_leader_works_while_the_pool_of_the_program_is_exhausted(
    database_url: str, settings: Settings, conn: AsyncConnection[Any]
) -> None:
    """The pool has its address and password in its arguments, not in the connection string."""
    kwargs = {**conninfo_to_dict(database_url), "autocommit": True}
    async with (
        AsyncConnectionPool("", kwargs=kwargs, min_size=1, open=False) as pool,
        awa.AsyncClient(pool, settings=settings) as client,
    ):
        await client.start([], roles={"maintenance"})
        async with pool.connection():
            await conn.execute("SELECT awa.enqueue('a', run_at => now() + interval '0.1 seconds')")
            await until_value(conn, "SELECT state FROM awa.jobs", "available")
        await client.shutdown(timeout=0)


async def test_maintenance_waits_for_the_database_and_survives_its_restart(
    own_server: Server, settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    missed = asyncio.Event()
    tell = metrics.trouble

    def trouble(what: str, problem: Exception, wait_s: float) -> None:
        missed.set()
        tell(what, problem, wait_s)

    monkeypatch.setattr(metrics, "trouble", trouble)
    url = own_server.url()
    async with await connect(url) as admin:
        await migrate(admin)
    pool = make_pool(url, min_size=0, max_size=2, timeout_s=2)
    await pool.open()
    own_server.halt()
    leader = uuid4()
    async with running(pool, settings, leader) as task:
        await asyncio.wait_for(missed.wait(), 60)
        assert not task.done()
        own_server.restart()
        async with await psycopg.AsyncConnection.connect(url, autocommit=True) as conn:
            await until_led_by(conn, leader)
        own_server.restart()
        async with await psycopg.AsyncConnection.connect(url, autocommit=True) as conn:
            await conn.execute("SELECT awa.enqueue('a', run_at => now() + interval '0.1 seconds')")
            await until_value(conn, "SELECT state FROM awa.jobs", "available")
    await pool.close()
