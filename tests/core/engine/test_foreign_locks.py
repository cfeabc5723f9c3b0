"""Advisory locks of other programs are reported, and don't stop claims."""

import asyncio
from typing import Any
from uuid import uuid4

import pytest

import awa
from awa.apps.maintenance.leader import Leader, Timing
from awa.core.db import run
from awa.core.db.pool import Pool
from awa.core.engine.maintaining.leases import LeaseGuard
from awa.monitoring.diagnosing.diagnosis import examine
from tests.conftest import Connect
from tests.fixtures.engine import World

LOCK_ALL = """SELECT pg_advisory_lock(4712, lane_id), pg_advisory_lock(4717, hashtext(queue))
                FROM awa.lanes"""
TAKE = "SELECT awa.take_lock(4712, 1)"
BYPASS = "awa.bypass_foreign_locks"


@pytest.mark.parametrize("limit", [pytest.param(None, marks=pytest.mark.lanes), 5])
async def test_jobs_run_after_the_leader_has_named_the_holder(
    client: awa.AsyncClient,
    connect: Connect,
    pool: Pool,
    caplog: pytest.LogCaptureFixture,
    limit: int | None,
) -> None:
    ran = asyncio.Event()

    @client.task(dict, kind="a")
    async def handle(job: awa.Job[Any]) -> None:
        ran.set()

    await client.insert({}, kind="a")
    await client.set_queue_limits("default", max_running=limit)
    stranger = await connect(application_name="intruder", autocommit=False)
    await stranger.execute(LOCK_ALL)
    await client.start(["default"], roles={"worker"})
    holder = uuid4()
    leader = Leader(pool, lambda: holder, Timing(600, 1, 1, 1))
    await leader.renew(await leader.try_to_lead())
    await asyncio.wait_for(ran.wait(), 60)
    (finding,) = [one for one in await examine(await connect()) if one.code == "foreign_lock"]
    for text in (caplog.text, finding.detail):
        assert f"process {stranger.info.backend_pid} " in text
        assert "intruder" in text


async def test_advisory_locks_do_not_close_the_barriers(world: World, pool: Pool) -> None:
    await world.conn.execute("SELECT pg_advisory_lock(4715, hashtext('maintenance'))")
    await world.conn.execute("SELECT pg_advisory_lock(4719, 0)")
    term = await Leader(pool, lambda: world.runtime_id, Timing(600, 1, 1, 1)).try_to_lead()
    assert term is not None
    async with pool.connection() as step, step.transaction(), pool.connection() as other:
        await LeaseGuard(term.holder, term.fence).enter(step)
        await run.row(step, "run/switch_shared")
        # The barriers still exclude a new leader and a hold.
        candidate = {"name": "maintenance", "holder": term.holder, "idle_ms": 60_000}
        assert not await run.value(other, "maintenance/close_barrier", candidate)
        await other.execute("SET lock_timeout = 10")
        with pytest.raises(awa.DatabaseError, match="lock timeout"):
            await run.row(other, "submit/switch_alone")


async def test_holder_of_the_migration_lock_is_reported(connect: Connect) -> None:
    await (await connect()).execute("SELECT pg_advisory_lock(4711, 0)")
    assert any("blocks migrations" in one.detail for one in await examine(await connect()))


async def test_own_locks_are_not_foreign(world: World, connect: Connect, pool: Pool) -> None:
    term = await Leader(pool, lambda: world.runtime_id, Timing(600, 1, 1, 1)).try_to_lead()
    assert term is not None
    await world.enqueue()
    await world.limit(max_running=5)
    await run.row(await connect(autocommit=False), "submit/switch_alone")
    async with world.rolled_back():
        await LeaseGuard(term.holder, term.fence).enter(world.conn)
        await world.enqueue_keyed()
        assert await world.claim()
        assert await run.rows(await connect(), "engine/lock_holders") == []


async def test_lane_has_one_holder_across_the_switches(world: World, connect: Connect) -> None:
    await world.enqueue()
    stranger, other = await connect(), await World.on(await connect())
    await stranger.execute(LOCK_ALL)
    await run.value(other.conn, BYPASS)
    await other.conn.execute("UPDATE awa.bypassed_locks SET since = '2000-01-01'")
    async with world.rolled_back():
        assert await world.fetch(TAKE) == (True,)
        await stranger.execute("SELECT pg_advisory_unlock_all()")
        assert await other.fetch(TAKE) == (False,)
    await run.value(other.conn, BYPASS)
    assert await other.fetch("SELECT count(*) FROM awa.bypassed_locks") == (0,)
    await stranger.execute(LOCK_ALL)
    async with world.rolled_back():
        assert await world.fetch(TAKE) == (False,)
        with pytest.raises(awa.DatabaseError, match="lock timeout"):
            await run.value(other.conn, BYPASS)
