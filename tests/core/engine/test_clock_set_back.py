"""Nothing waits until the clock has caught up after the database's clock was set back.

The tests add a year to stored times, as if they had been written before the correction.
"""

from uuid import uuid4

import pytest

from awa.core.engine.maintaining import leases, statistics_task
from awa.core.engine.maintaining.maintenance_tasks import repair_after_restore
from tests.conftest import STORAGE
from tests.fixtures.engine import World

YEAR_S = 365 * 86_400.0


async def from_the_future(world: World, table: str, *columns: str) -> None:
    """Add a year to all times in these columns."""
    changes = ", ".join(f"{name} = {name} + interval '1 year'" for name in columns)
    await world.conn.execute(f"UPDATE awa.{table} SET {changes}".encode())


async def test_dead_runtime_is_rescued(world: World) -> None:
    (job,) = await world.enqueue()
    await world.claim()
    await from_the_future(world, "runtimes", "heartbeat_at")
    assert await repair_after_restore(world.conn) == 1
    assert await repair_after_restore(world.conn) == 0
    assert await world.rescue(now=await world.now(later_s=31)) == (1, 1, 0)
    assert await world.state(job) == "retryable"


async def test_retries_run_after_their_delay_and_scheduled_jobs_at_their_time(
    world: World,
) -> None:
    (retried,) = await world.enqueue()
    await world.finish(await world.claim(), "retried")
    (scheduled,) = await world.enqueue(run_at=await world.now(later_s=2 * YEAR_S))
    await from_the_future(world, "deferred_jobs", "deferred_at", "run_at")
    due = (await world.job(scheduled))["run_at"]
    await repair_after_restore(world.conn)
    assert await world.promote(await world.now(later_s=3600)) == 1
    assert await world.state(retried) == "available"
    assert (await world.job(scheduled))["run_at"] == due


async def test_rate_limit_counts_only_claims_since_the_correction(world: World) -> None:
    await world.enqueue(10)
    await world.limit(rate_limit=3, rate_period_seconds=60)
    assert len(await world.claim()) == 3
    table = "lane_claims" if STORAGE == "lanes" else "limited_claims"
    await from_the_future(world, table, "claimed_at")
    assert len(await world.claim()) == 3
    assert await world.claim() == []


@pytest.mark.lanes
async def test_space_of_completed_jobs_is_freed(world: World) -> None:
    await world.enqueue(3)
    await world.finish(await world.claim())
    await world.rotate()
    assert await world.prune(keep_s=3600) == "young"
    await from_the_future(world, "attempt_closures", "closed_at")
    assert await world.prune(keep_s=3600) == "pruned"


async def test_lease_of_a_dead_leader_is_free(world: World) -> None:
    dead, next_one = uuid4(), uuid4()
    await leases.take(world.conn, "m", dead, ttl_s=15, now=await world.now(later_s=YEAR_S))
    assert (await leases.take(world.conn, "m", next_one, ttl_s=15)).held


async def test_statistics_from_the_future_are_deleted(world: World) -> None:
    for later_s in (YEAR_S, YEAR_S + 10, 0, 10):
        await world.enqueue()
        await statistics_task.run_once(world.conn, await world.now(later_s=later_s))
    (latest,) = await world.fetch("SELECT max(at) FROM awa.activity")
    assert latest < await world.now(later_s=60)
