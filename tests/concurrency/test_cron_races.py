"""Schedules with several leaders and operators: each tick fires once."""

from datetime import UTC, datetime, timedelta
from typing import Any

from awa.cron import service as cron
from awa.cron.schedule import make_schedule
from tests.concurrency.stage import Actor, Stage

DUE = datetime(2026, 6, 1, 12, 0, tzinfo=UTC)
LATER = DUE + timedelta(seconds=30)
JOBS = "SELECT count(*) FROM awa.jobs WHERE kind = 'tick'"


async def declared(actor: Actor) -> None:
    """Declare a schedule whose tick is due."""
    schedule = make_schedule("tick", "* * * * *", {}, options={"kind": "tick"})
    await cron.declare(actor.conn, "shop", [schedule])
    await actor.conn.execute("UPDATE awa.cron_jobs SET next_fire_at = %s", [DUE])


async def jobs(actor: Actor) -> int:
    """Count the jobs that the schedule has enqueued."""
    found: tuple[Any, ...] = await actor.fetch(JOBS)
    return int(found[0])


async def test_two_leaders_fire_a_tick_only_once(stage: Stage) -> None:
    await stage.lift_lock_timeout("fire_cron")
    first, second = await stage.actors(2)
    await declared(first)
    firing = first.stopped_at("cron.after_lock", cron.fire_due(first.conn, LATER))
    async with stage.until_end() as both, firing:
        await both.enter_async_context(second.blocked(cron.fire_due(second.conn, LATER)))
    assert await jobs(first) == 1
    assert await cron.fire_due(second.conn, LATER) == 0
    assert await jobs(first) == 1


async def test_next_leader_fires_the_tick_of_a_leader_that_died_while_firing(stage: Stage) -> None:
    first, second = await stage.actors(2)
    await declared(first)
    async with first.rolled_back():
        assert await cron.fire_due(first.conn, LATER) == 1
    assert await jobs(second) == 0
    assert await cron.fire_due(second.conn, LATER) == 1
    assert await jobs(second) == 1


async def test_schedule_paused_before_its_tick_fires_does_not_fire(stage: Stage) -> None:
    await stage.lift_lock_timeout("fire_cron")
    leader, operator = await stage.actors(2)
    await declared(leader)
    async with stage.until_end() as firing, operator.conn.transaction():
        await cron.pause(operator.conn, "tick", "alice")
        await firing.enter_async_context(leader.blocked(cron.fire_due(leader.conn, LATER)))
    assert await jobs(leader) == 0


async def test_schedule_paused_while_it_fires_does_not_fire_again(stage: Stage) -> None:
    leader, operator = await stage.actors(2)
    await declared(leader)
    firing = leader.stopped_at("cron.after_lock", cron.fire_due(leader.conn, LATER))
    async with stage.until_end() as pausing, firing:
        await pausing.enter_async_context(operator.blocked(cron.pause(operator.conn, "tick")))
    assert await jobs(leader) == 1
    assert await cron.fire_due(leader.conn, LATER + timedelta(minutes=5)) == 0
    assert await jobs(leader) == 1


async def test_retired_schedule_does_not_fire(stage: Stage) -> None:
    await stage.lift_lock_timeout("fire_cron")
    leader, program = await stage.actors(2)
    await declared(leader)
    await program.conn.execute("UPDATE awa.runtimes SET app = 'shop', schedules = '{}'")
    async with stage.until_end() as firing, program.conn.transaction():
        assert await cron.retire_unused(program.conn) == 1
        await firing.enter_async_context(leader.blocked(cron.fire_due(leader.conn, LATER)))
    assert await jobs(leader) == 0
