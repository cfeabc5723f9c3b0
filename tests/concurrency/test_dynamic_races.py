"""Dynamic schedules with leaders, applications and operators: each allowed tick fires once."""

from datetime import timedelta
from typing import Any

import pytest

from awa import PlanDrifted
from awa.cron import bulk_changes, dynamic
from awa.cron import service as cron
from awa.cron.schedule import make_schedule
from tests.concurrency.stage import Actor, Stage
from tests.cron.kit import START, created_at, enqueued, hours

SOON = START + timedelta(seconds=30)
PAUSE = bulk_changes.Change("pause", kind="tick")


async def store(
    actor: Actor, name: str = "r", expr: str = "@hourly", kind: str = "tick", **times: Any
) -> None:
    await dynamic.store(actor.conn, make_schedule(name, expr, {}, options={"kind": kind}, **times))


async def test_two_leaders_fire_a_dynamic_schedule_once(stage: Stage) -> None:
    first, second = await stage.actors(2)
    await store(first)
    await created_at(first.conn)
    async with first.conn.transaction():
        await first.conn.execute("SELECT FROM awa.cron_jobs FOR KEY SHARE")
        await second.conn.execute("SET lock_timeout = '1s'")
        assert await cron.fire_due(second.conn, SOON) == 0
        assert await cron.fire_due(first.conn, SOON) == 1
    assert await cron.fire_due(second.conn, SOON) == 0
    assert await enqueued(first.conn) == [START]


async def test_other_schedules_tick_while_many_are_paused(stage: Stage) -> None:
    leader, operator = await stage.actors(2)
    await store(leader)
    await store(leader, "other", kind="other")
    await created_at(leader.conn)
    async with operator.conn.transaction():
        await bulk_changes.apply(operator.conn, PAUSE)
        assert await cron.fire_due(leader.conn, SOON) == 1
    assert await cron.fire_due(leader.conn, SOON) == 0


async def test_change_of_many_leaves_a_schedule_that_no_longer_matches(stage: Stage) -> None:
    await stage.lift_lock_timeout("change_schedules")
    application, operator = await stage.actors(2)
    await store(application)
    removing = bulk_changes.apply(operator.conn, bulk_changes.Change("remove", kind="tick"))
    async with stage.until_end() as later, application.conn.transaction():
        await store(application, kind="other")
        await later.enter_async_context(operator.blocked(removing))
    assert await operator.fetch("SELECT count(*) FROM awa.cron_jobs") == (1,)


async def test_confirmed_change_compares_its_schedules_again_under_their_locks(
    stage: Stage,
) -> None:
    await stage.lift_lock_timeout("change_schedules")
    application, operator = await stage.actors(2)
    await store(application)
    await store(application, "second")
    token = (await bulk_changes.apply(operator.conn, PAUSE, preview=True))["plan_token"]

    async def confirm() -> None:
        with pytest.raises(PlanDrifted):
            await bulk_changes.apply(operator.conn, PAUSE, plan_token=token)

    async with stage.until_end() as later, application.conn.transaction():
        await store(application, kind="other")
        await later.enter_async_context(operator.blocked(confirm()))
    assert await operator.fetch("SELECT count(paused_at) FROM awa.cron_jobs") == (0,)


async def test_resume_leaves_a_schedule_whose_times_have_just_changed(stage: Stage) -> None:
    await stage.lift_lock_timeout("change_schedules")
    application, operator = await stage.actors(2)
    await store(application)
    await bulk_changes.apply(operator.conn, PAUSE)
    resuming = bulk_changes.apply(operator.conn, bulk_changes.Change("resume", kind="tick"))
    async with stage.until_end() as later, application.conn.transaction():
        await store(application, expr="@daily")
        await later.enter_async_context(operator.blocked(resuming))
    row = await cron.get(operator.conn, "r")
    assert (row["state"], row["next_fire_at"] is None) == ("paused", False)


async def test_new_times_do_not_repeat_the_tick_that_the_leader_fires(stage: Stage) -> None:
    leader, application = await stage.actors(2)
    await store(leader, expr="@yearly", missed="catch_up")
    await created_at(leader.conn)
    async with stage.until_end() as later, leader.conn.transaction():
        await leader.conn.execute("SELECT FROM awa.cron_jobs FOR UPDATE")
        await later.enter_async_context(application.blocked(store(application, expr="@daily")))
        await cron.fire_due(leader.conn, SOON)
    assert (await enqueued(leader.conn)).count(START) == 1


async def test_leader_fires_no_tick_after_an_end_that_it_has_not_read(stage: Stage) -> None:
    leader = await stage.actor()
    await store(leader, end=hours(2)[0])
    await created_at(leader.conn)
    await cron.enqueue_ticks(leader.conn, "r", START, hours(0, 1, 2, 3), hours(4)[0])
    assert await enqueued(leader.conn) == hours(0, 1, 2)
    assert (await cron.get(leader.conn, "r"))["next_fire_at"] is None
