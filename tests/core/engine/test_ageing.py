"""Ageing raises the priority of lanes whose jobs have waited for a long time."""

from datetime import timedelta

import pytest

from awa.core.engine.maintaining.maintenance_tasks import maintenance_tasks
from awa.core.settings import Settings
from tests.fixtures.engine import World, age_lanes

STEP_S = 60.0


async def age(world: World, *, waited_s: float) -> int:
    """Run the ageing maintenance task as if this much time had passed."""
    return await age_lanes(world.conn, step_s=STEP_S, now=await world.now(later_s=waited_s))


async def effective(world: World, queue: str = "default") -> list[tuple[int, int]]:
    """Return priority and effective priority of a queue's lanes."""
    cursor = await world.conn.execute(
        "SELECT priority, effective_priority FROM awa.lanes WHERE queue = %s ORDER BY 1", [queue]
    )
    return await cursor.fetchall()


async def test_priority_of_a_lane_rises_with_the_age_of_its_oldest_job(world: World) -> None:
    await world.enqueue(priority=4)
    (ready_at,) = await world.fetch("SELECT ready_at FROM awa.ready_entries")
    for waited_s, expected in ((0, 4), (59, 4), (61, 3), (121, 2), (181, 1), (3_600, 1)):
        await age_lanes(world.conn, step_s=STEP_S, now=ready_at + timedelta(seconds=waited_s))
        assert await effective(world) == [(4, expected)]


async def test_priority_of_a_lane_falls_back_when_its_old_jobs_are_claimed(world: World) -> None:
    await world.enqueue(priority=3)
    await age(world, waited_s=61)
    assert await effective(world) == [(3, 2)]
    await world.claim()
    await age(world, waited_s=61)
    assert await effective(world) == [(3, 3)]


async def test_ageing_writes_nothing_if_no_priority_changes(world: World) -> None:
    await world.enqueue(priority=3)
    assert await age(world, waited_s=61) == 1
    assert await age(world, waited_s=62) == 0


async def test_disabled_ageing_resets_raised_priorities(world: World) -> None:
    await world.enqueue(priority=3)
    await age(world, waited_s=121)
    for step_s in (None, 0.0):
        await age_lanes(world.conn, step_s=step_s, now=await world.now(later_s=1_000))
        assert await effective(world) == [(3, 3)]


async def test_ageing_does_not_undo_a_lowered_priority(world: World) -> None:
    """The age counts from the time when the job entered its present lane."""
    (job,) = await world.enqueue(priority=1)
    await world.conn.execute(
        "UPDATE awa.ready_entries SET ready_at = ready_at - interval '1 h', created_at = "
        "created_at - interval '1 h'"
    )
    await world.move([job], priority=4)
    await age(world, waited_s=30)
    assert await effective(world) == [(1, 1), (4, 4)]
    await age(world, waited_s=61)
    assert await effective(world) == [(1, 1), (4, 3)]


async def test_cancelled_jobs_do_not_count_for_ageing(world: World) -> None:
    old, _ = await world.enqueue(2, priority=3)
    await world.conn.execute(
        "UPDATE awa.ready_entries SET ready_at = ready_at - interval '1 h' WHERE job_id = %s", [old]
    )
    await world.cancel([old])
    await age(world, waited_s=30)
    assert await effective(world) == [(3, 3)]


async def test_pending_job_counts_for_the_age_of_its_lane(world: World) -> None:
    """It was locked when the cursor passed it, and has waited longest of all."""
    old, _ = await world.enqueue(2, priority=3)
    async with world.rolled_back():
        await world.lock([old])
        other = await World.on(await type(world.conn).connect(world.conn.info.dsn, autocommit=True))
        await other.claim()
    await other.conn.close()
    await age(world, waited_s=61)
    assert await effective(world) == [(3, 2)]


async def test_aged_lane_gets_a_fifth_of_each_claim(world: World) -> None:
    """Otherwise a busy first priority would starve it."""
    aged = await world.enqueue(40, priority=4)
    await age(world, waited_s=121)
    await world.enqueue(200, priority=1)
    served = [job.priority for job in await world.claim(limit=50)]
    assert served.count(4) == 10
    assert served == [4] * 10 + [1] * 40
    assert len(aged) == 40


@pytest.mark.parametrize("priority", [1, 2, 3])
async def test_aged_backlog_leaves_the_rest_of_a_claim_to_higher_priorities(
    world: World, priority: int
) -> None:
    await world.enqueue(60, priority=4)
    await age(world, waited_s=3_600)
    await world.enqueue(9, priority=priority)
    assert [job.priority for job in await world.claim(limit=10)] == [4] * 2 + [priority] * 8
    assert [job.priority for job in await world.claim(limit=10)] == [4] * 2 + [priority] + [4] * 7


async def test_aged_backlog_does_not_take_the_whole_share_from_a_lower_one(world: World) -> None:
    await world.enqueue(200, priority=2)
    await world.enqueue(200, priority=4)
    await age(world, waited_s=3_600)
    await world.conn.execute("SELECT setseed(0)")
    served = [job.priority for _ in range(30) for job in await world.claim(limit=5)]
    assert 5 <= served.count(4) <= 30


async def test_aged_lane_gets_its_share_of_small_claims_at_intervals(world: World) -> None:
    await world.enqueue(300, priority=4)
    await age(world, waited_s=121)
    await world.enqueue(300, priority=1)
    await world.conn.execute("SELECT setseed(0)")
    served = [(await world.claim(limit=1))[0].priority for _ in range(150)]
    assert 10 <= served.count(4) <= 60


async def test_lane_raised_to_priority_1_leaves_most_of_a_claim_to_real_priority_1(
    world: World,
) -> None:
    await world.enqueue(100, priority=2)
    await age(world, waited_s=61)
    assert await effective(world) == [(2, 1)]
    await world.enqueue(100, priority=1)
    served = [job.priority for job in await world.claim(limit=50)]
    assert served.count(1) >= 40


@pytest.mark.lanes
async def test_ageing_does_not_read_completed_jobs(world: World) -> None:
    """It reads one row per lane, however many jobs are completed."""
    await world.enqueue(300)
    await world.finish(await world.claim(limit=300))
    await world.enqueue()
    await world.fetch("SELECT pg_stat_force_next_flush()")  # or earlier transactions may count
    async with world.conn.transaction():
        await world.conn.execute("SET LOCAL track_functions = 'pl'")
        await age(world, waited_s=61)
        (calls,) = await world.fetch(
            "SELECT calls FROM pg_stat_xact_user_functions WHERE funcname = 'pass_tombstones'"
        )
    assert calls == 1


async def test_maintenance_task_ages_many_lanes_in_parts(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("awa.core.engine.maintaining.maintenance_tasks.AGE_MAX_LANES", 4)
    for number in range(10):
        await world.enqueue(queue=f"q{number}", priority=3)
    (maintenance_task,) = [
        maintenance_task
        for maintenance_task in maintenance_tasks(Settings(ageing_step_s=STEP_S))
        if maintenance_task.name == "ageing"
    ]
    now, aged = await world.now(later_s=61), []
    for _ in range(3):
        has_more = await maintenance_task.run_once(world.conn, now=now) >= maintenance_task.bound
        raised = await world.fetch("SELECT count(*) FROM awa.lanes WHERE effective_priority = 2")
        aged.append((*raised, has_more))
    assert aged == [(4, True), (8, True), (10, False)]
