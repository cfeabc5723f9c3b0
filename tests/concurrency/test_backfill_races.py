"""Backfills beside each other, the leader and a deploy: each tick gets one job."""

from awa.core.db import run
from awa.cron import backfill
from awa.cron import service as cron
from tests.concurrency.stage import Actor, Stage
from tests.cron.kit import declare, enqueued, hours, since_start


async def fill(actor: Actor):
    return (await backfill.backfill(actor.conn, "report", *hours(0, 2)))["ticks"]


async def test_second_of_two_backfills_enqueues_nothing(stage: Stage) -> None:
    first, second = await stage.actors(2)
    await since_start(first.conn)
    async with stage.until_end() as both, first.conn.transaction():
        assert await fill(first) == hours(0, 1, 2)
        later = await both.enter_async_context(second.blocked(fill(second)))
    assert later.result() == []
    assert await enqueued(first.conn) == hours(0, 1, 2)


async def test_backfill_takes_the_ticks_of_one_that_was_rolled_back(stage: Stage) -> None:
    first, second = await stage.actors(2)
    await since_start(first.conn)
    async with stage.until_end() as both, first.rolled_back():
        await fill(first)
        await both.enter_async_context(second.blocked(fill(second)))
    assert await enqueued(first.conn) == hours(0, 1, 2)


async def test_backfill_leaves_out_the_tick_that_the_leader_is_firing(stage: Stage) -> None:
    leader, operator = await stage.actors(2)
    await since_start(leader.conn)
    firing = leader.stopped_at("cron.after_lock", cron.fire_due(leader.conn, hours(2)[0]))
    async with stage.until_end() as both, firing:
        await both.enter_async_context(operator.blocked(fill(operator)))
    assert await enqueued(leader.conn) == hours(2, 0, 1)


async def test_leader_leaves_out_the_ticks_that_were_backfilled(stage: Stage) -> None:
    leader, operator = await stage.actors(2)
    await since_start(leader.conn, missed="catch_up")
    await fill(operator)
    await cron.fire_due(leader.conn, hours(3)[0])
    assert await enqueued(leader.conn) == hours(0, 1, 2, 3)


async def test_backfill_during_a_change_of_the_times_enqueues_nothing(stage: Stage) -> None:
    program, operator = await stage.actors(2)
    await since_start(program.conn)
    async with stage.until_end() as both, program.conn.transaction():
        await declare(program.conn, "30 * * * *")
        await both.enter_async_context(operator.blocked(fill(operator)))
    assert await enqueued(program.conn) == []


async def test_two_leaders_enqueue_the_ticks_of_an_interrupted_backfill_once(stage: Stage) -> None:
    await stage.lift_lock_timeout("enqueue_backfilled")
    first, second = await stage.actors(2)
    await since_start(first.conn)
    queued = {"name": "report", "ticks": hours(0, 1), "queue": "default"}
    await run.rows(first.conn, "cron/queue_ticks", queued)
    async with stage.until_end() as both, first.conn.transaction():
        await backfill.continue_backfills(first.conn)
        await both.enter_async_context(second.blocked(backfill.continue_backfills(second.conn)))
    assert await enqueued(first.conn) == hours(0, 1)
