"""There is one leader at a time, and a former leader can no longer change anything."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from datetime import datetime
from typing import Any
from uuid import UUID, uuid4

import psycopg
import pytest
from psycopg import AsyncConnection

from awa.apps.maintenance.leader import Leader, Term, Timing
from awa.apps.maintenance.rounds import run_bounded
from awa.core.db import run
from awa.core.db.pool import Pool
from awa.core.engine.maintaining.leases import LEASE_NAME, LeaseLost, MaintenanceTask
from awa.core.engine.maintaining.maintenance_tasks import rescue
from awa.core.engine.working.runtimes import register
from awa.core.settings import Settings

Connect = Callable[..., Awaitable[AsyncConnection[Any]]]


@pytest.fixture
def other(pool: Pool, settings: Settings) -> Leader:
    runtime_id = uuid4()
    return Leader(pool, lambda: runtime_id, Timing.of(settings))


async def expiry(conn: AsyncConnection[Any]) -> datetime:
    """Return the time at which the lease expires."""
    (found,) = await (await conn.execute("SELECT expires_at FROM awa.leases")).fetchall()
    moment = found[0]
    assert isinstance(moment, datetime)
    return moment


def anybody() -> dict[str, Any]:
    """Parameters of close_barrier for an unknown candidate."""
    return {"name": LEASE_NAME, "holder": uuid4(), "idle_ms": 60_000}


async def declare_dead(conn: AsyncConnection[Any], runtime_id: UUID) -> None:
    """Declare a runtime dead as a rescue does."""
    await conn.execute(
        "UPDATE awa.runtimes SET heartbeat_at = now() - interval '1 hour' WHERE id = %s",
        [runtime_id],
    )
    assert (await rescue(conn, stale_after_s=60)).runtimes_declared_dead == 1


async def let_the_lease_run_out(conn: AsyncConnection[Any]) -> None:
    await conn.execute("UPDATE awa.leases SET expires_at = now() - interval '1 second'")


async def test_second_candidate_is_not_elected(term: Term, other: Leader) -> None:
    assert await other.try_to_lead() is None


async def test_only_one_of_two_concurrent_candidates_is_elected(
    candidate: Leader, other: Leader
) -> None:
    terms = await asyncio.gather(*(leader.try_to_lead() for leader in (candidate, other) * 5))
    assert len({term.holder for term in terms if term}) == 1


async def test_expired_lease_goes_to_another_candidate_with_a_higher_fence(
    term: Term, other: Leader, conn: AsyncConnection[Any]
) -> None:
    await let_the_lease_run_out(conn)
    successor = await other.try_to_lead()
    assert successor is not None
    assert successor.fence > term.fence


async def test_returned_lease_is_free_at_once(candidate: Leader, term: Term, other: Leader) -> None:
    await candidate.give_back(term)
    assert await other.try_to_lead() is not None


async def test_renewed_lease_does_not_expire(
    pool: Pool, other: Leader, conn: AsyncConnection[Any]
) -> None:
    runtime_id = uuid4()
    leader = Leader(
        pool,
        lambda: runtime_id,
        replace(Timing.of(Settings(lease_ttl_s=300)), renew_interval_s=0.01),
    )
    term = await leader.try_to_lead()
    assert term is not None
    first_valid_until_s = term.valid_until_s
    at_first = await expiry(conn)
    keeping = asyncio.create_task(leader.keep(term))
    async with asyncio.timeout(60):
        for _ in range(3):
            last = await expiry(conn)
            while await expiry(conn) == last:  # noqa: ASYNC110 -- nobody announces it
                await asyncio.sleep(0.01)
    assert await expiry(conn) > at_first
    assert term.valid_until_s > first_valid_until_s
    assert await other.try_to_lead() is None
    assert not term.is_over
    term.end()
    await keeping


async def test_lease_is_renewed_long_before_it_expires(settings: Settings) -> None:
    timing = Timing.of(settings)
    assert timing.renew_interval_s + timing.renew_again_s < timing.lease_ttl_s / 2
    assert timing.election_interval_s <= timing.lease_ttl_s / 4


async def test_term_ends_if_another_leader_holds_the_lease(
    candidate: Leader, term: Term, other: Leader, conn: AsyncConnection[Any]
) -> None:
    await let_the_lease_run_out(conn)
    successor = await other.try_to_lead()
    await candidate.renew(term)
    assert term.is_over
    assert successor is not None
    async with conn.transaction():
        await successor.enter(conn)


async def test_late_renewal_does_not_take_an_expired_lease_of_another_leader(
    candidate: Leader, term: Term, other: Leader, conn: AsyncConnection[Any]
) -> None:
    await let_the_lease_run_out(conn)
    assert await other.try_to_lead() is not None
    await let_the_lease_run_out(conn)
    await candidate.renew(term)
    assert term.is_over
    seen = await run.row(conn, "maintenance/lease_left", {"name": LEASE_NAME})
    assert seen is not None
    assert seen["holder"] != term.holder


async def test_former_leader_cannot_begin_a_maintenance_task(
    term: Term, other: Leader, conn: AsyncConnection[Any]
) -> None:
    await let_the_lease_run_out(conn)
    assert await other.try_to_lead() is not None
    with pytest.raises(LeaseLost):
        async with conn.transaction():
            await term.enter(conn)
    assert term.is_over


async def test_leader_begins_no_maintenance_task_after_its_lease_expired_by_its_own_clock(
    term: Term, conn: AsyncConnection[Any]
) -> None:
    term.valid_until_s = 0.0
    with pytest.raises(LeaseLost):
        await term.enter(conn)


async def test_no_new_leader_is_elected_during_a_maintenance_task_of_the_old_one(
    term: Term, other: Leader, conn: AsyncConnection[Any], connect: Connect
) -> None:
    slow = await connect()
    async with slow.transaction():
        await term.enter(slow)
        await let_the_lease_run_out(conn)
        assert await other.try_to_lead() is None
    assert await other.try_to_lead() is not None


async def test_maintenance_task_that_waits_during_an_election_is_rejected_afterwards(
    term: Term, conn: AsyncConnection[Any], connect: Connect
) -> None:
    barrier, maintenance_task = await connect(), await connect()
    async with barrier.transaction():
        assert await run.value(barrier, "maintenance/close_barrier", anybody())

        async def act() -> None:
            async with maintenance_task.transaction():
                await term.enter(maintenance_task)

        acting = asyncio.create_task(act())
        await until_it_waits_for_a_lock(conn, maintenance_task.info.backend_pid)
        await barrier.execute("UPDATE awa.leases SET holder = gen_random_uuid(), fence = fence + 1")
    with pytest.raises(LeaseLost):
        await acting


async def test_leader_declared_dead_begins_no_maintenance_task(
    term: Term, pool: Pool, conn: AsyncConnection[Any]
) -> None:
    async def careless(inside: AsyncConnection[Any], now: object) -> int:
        raise AssertionError("a maintenance task of a dead leader has begun")

    await register(conn, term.holder, ["maintenance"], {})
    async with conn.transaction():
        await term.enter(conn)
    await declare_dead(conn, term.holder)
    with pytest.raises(LeaseLost):
        await run_bounded(MaintenanceTask("careless", 1, 1, careless), term, pool)
    assert term.is_over


async def test_leader_declared_dead_can_neither_renew_nor_take_the_lease(
    candidate: Leader, term: Term, other: Leader, conn: AsyncConnection[Any]
) -> None:
    await register(conn, term.holder, ["maintenance"], {})
    await declare_dead(conn, term.holder)
    at_first = await expiry(conn)
    await candidate.renew(term)
    assert (term.is_over, await expiry(conn)) == (True, at_first)
    await candidate.give_back(term)
    assert await candidate.try_to_lead() is None
    successor = await other.try_to_lead()
    assert successor is not None
    assert successor.fence > term.fence


async def test_leader_with_a_new_runtime_id_ends_its_term_and_can_be_elected_again(
    pool: Pool, settings: Settings, conn: AsyncConnection[Any]
) -> None:
    """It must do so even if the row of the old id is deleted."""
    ids = [uuid4()]
    leader = Leader(pool, lambda: ids[-1], Timing.of(settings))
    term = await leader.try_to_lead()
    assert term is not None
    ids.append(uuid4())
    await leader.renew(term)
    assert term.is_over
    await leader.give_back(term)
    again = await leader.try_to_lead()
    assert again is not None
    assert (again.holder, again.fence) == (ids[-1], term.fence + 1)


async def test_server_ends_a_maintenance_task_that_idles_in_its_transaction(
    term: Term, connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("awa.core.engine.maintaining.leases.IDLE_IN_TRANSACTION_MAX_MS", 50)
    sleeper, watcher = await connect(), await connect()
    with pytest.raises(psycopg.OperationalError):
        await enter_and_hang(sleeper, term)
    async with watcher.transaction():
        assert await run.value(watcher, "maintenance/close_barrier", anybody())


async def test_maintenance_task_of_a_former_leader_is_not_called(
    term: Term, pool: Pool, conn: AsyncConnection[Any]
) -> None:
    async def careless(inside: AsyncConnection[Any], now: object) -> int:
        await inside.execute("INSERT INTO awa.queue_meta (queue) VALUES ('touched')")
        return 1

    await conn.execute("UPDATE awa.leases SET fence = fence + 1")
    with pytest.raises(LeaseLost):
        await run_bounded(MaintenanceTask("careless", 1, 1, careless), term, pool)
    found = await conn.execute("SELECT count(*) FROM awa.queue_meta")
    assert await found.fetchone() == (0,)


async def enter_and_hang(conn: AsyncConnection[Any], term: Term) -> None:
    async with asyncio.timeout(60), conn.transaction():
        await term.enter(conn)
        async for _ in conn.notifies():  # waits until the server ends the session
            pass


async def until_it_waits_for_a_lock(conn: AsyncConnection[Any], pid: int) -> None:
    async with asyncio.timeout(60):
        while True:
            found = await conn.execute(
                "SELECT wait_event_type FROM pg_stat_activity WHERE pid = %s", (pid,)
            )
            if await found.fetchone() == ("Lock",):
                return
            await asyncio.sleep(0.01)


async def test_runtimes_get_time_to_reconnect_after_an_outage(
    term: Term, pool: Pool, conn: AsyncConnection[Any]
) -> None:
    await register(conn, uuid4(), ["worker"], {}, "")
    await conn.execute("UPDATE awa.runtimes SET heartbeat_at = now() - interval '1 day'")
    await let_the_lease_run_out(conn)
    assert await Leader(pool, uuid4, Timing.of(Settings(runtime_stale_s=600))).try_to_lead()
    assert (await rescue(conn, stale_after_s=600)).runtimes_declared_dead == 0
    assert (await rescue(conn, stale_after_s=400)).runtimes_declared_dead > 0
