"""The schedules in force follow the live workers: deploys, rollbacks and other applications."""

from datetime import timedelta
from uuid import uuid4

import pytest

import awa
from awa.core.engine.working import runtimes
from awa.cron import declarations
from awa.cron import service as cron
from awa.cron.schedule import make_schedule
from awa.monitoring.diagnosing.diagnosis import examine

OLD, NEW = "0 1 * * *", "0 2 * * *"


async def start(conn, expression, app="shop", kind="clean", args=None, **more):
    """Do what a worker does when it starts, and return its id."""
    made = make_schedule("cleanup", expression, args or {}, options={"kind": kind}, **more)
    entries = await declarations.declare(conn, app, [made])
    await runtimes.register(conn, worker := uuid4(), ["worker"], {}, app=app, schedules=entries)
    await declarations.joined(conn, entries)
    return worker


async def in_force(conn):
    await cron.retire(conn)
    return {row["name"]: row["cron_expr"] for row in (await cron.page(conn))[0]}


async def findings(conn):
    return [one.code for one in await examine(conn) if one.page == "cron"]


async def test_old_worker_that_restarts_during_a_deploy_changes_nothing(conn):
    first = await start(conn, OLD)
    await start(conn, NEW)
    assert (await cron.get(conn, "cleanup"))["cron_expr"] == NEW
    await runtimes.stop(conn, first)
    second = await start(conn, OLD)
    assert await in_force(conn) == {"cleanup": NEW}
    await runtimes.stop(conn, second)
    assert await in_force(conn) == {"cleanup": NEW}


async def test_schedule_of_a_stopped_canary_is_replaced_and_keeps_its_pause(conn):
    await start(conn, OLD)
    canary = await start(conn, timedelta(minutes=90))
    await cron.pause(conn, "cleanup", "ada")
    await runtimes.stop(conn, canary)
    assert await in_force(conn) == {"cleanup": OLD}
    row = await cron.get(conn, "cleanup")
    assert (row["paused_by"], row["next_fire_at"].hour) == ("ada", 1)


async def test_job_of_a_stopped_canary_is_not_enqueued(conn):
    await start(conn, OLD)
    await runtimes.stop(conn, await start(conn, OLD, kind="renamed"))
    assert await cron.fire_due(conn, (await cron.get(conn, "cleanup"))["next_fire_at"]) == 1
    assert await (await conn.execute("SELECT kind FROM awa.jobs")).fetchall() == [("clean",)]


async def test_rollback_takes_effect_when_the_last_new_worker_stops(conn):
    await runtimes.stop(conn, await start(conn, OLD))
    new = await start(conn, NEW)
    await start(conn, OLD)
    assert await in_force(conn) == {"cleanup": NEW}
    await runtimes.stop(conn, new)
    assert await in_force(conn) == {"cleanup": OLD}


async def test_two_applications_keep_their_schedules_through_restarts(conn):
    shop, blog = await start(conn, OLD), await start(conn, NEW, "blog", "purge")
    both = {"cleanup": OLD, "cleanup@blog": NEW}
    assert await in_force(conn) == both
    await runtimes.stop(conn, shop)
    await runtimes.stop(conn, blog)
    blog = await start(conn, NEW, "blog", "purge")
    assert await in_force(conn) == both
    await runtimes.stop(conn, blog)
    await runtimes.register(conn, uuid4(), ["worker"], {}, app="blog", schedules=[])
    assert await in_force(conn) == {"cleanup": OLD}


@pytest.mark.parametrize(
    "other",
    [
        {"args": {"days": 3}},
        {"expression": NEW},
        {"timezone": "Asia/Tokyo"},
        {"missed": "coalesce"},
    ],
)
async def test_application_that_is_down_keeps_its_schedule_and_its_ticks(conn, other):
    same = {"expression": OLD, "missed": "catch_up"}
    await runtimes.stop(conn, await start(conn, **same))
    due = (await cron.get(conn, "cleanup"))["next_fire_at"]
    await start(conn, app="blog", **same | other)
    assert list(await in_force(conn)) == ["cleanup", "cleanup@blog"]
    await cron.fire_due(conn, due + timedelta(days=2))
    row = await cron.get(conn, "cleanup")
    assert (row["app"], row["fired_count"]) == ("shop", 3)


async def test_two_applications_run_the_same_job_at_their_own_times(conn, caplog):
    await start(conn, OLD)
    await start(conn, NEW, "blog")
    assert await in_force(conn) == {"cleanup": OLD, "cleanup@blog": NEW}
    assert "listed as cleanup@blog" in caplog.text
    assert "different ways" not in caplog.text


@pytest.mark.parametrize("changed", ["shop", "blog"])
async def test_shared_schedule_is_split_when_one_application_changes_it(conn, changed):
    workers = {app: await start(conn, OLD, app) for app in ("shop", "blog")}
    assert await in_force(conn) == {"cleanup": OLD}
    await start(conn, NEW, changed)
    await runtimes.stop(conn, workers[changed])
    assert await in_force(conn) == {"cleanup": OLD, f"cleanup@{changed}": NEW}


async def test_renamed_application_has_one_schedule(conn):
    before = await start(conn, OLD, "default")
    await start(conn, OLD, "shop")
    await runtimes.stop(conn, before)
    assert await in_force(conn) == {"cleanup": OLD}
    await start(conn, NEW, "shop")
    assert await in_force(conn) == {"cleanup": NEW}


async def test_lasting_disagreement_is_logged_listed_and_diagnosed(conn, caplog):
    old = await start(conn, OLD)
    await start(conn, NEW)
    assert "cleanup in 2 different ways" in caplog.text
    assert (await cron.get(conn, "cleanup"))["versions"] == 2
    assert await findings(conn) == []
    await conn.execute(
        "UPDATE awa.cron_declarations SET first_declared_at = first_declared_at - interval '1 hour'"
    )
    assert await findings(conn) == ["schedules_disputed"]
    await runtimes.stop(conn, old)
    assert await findings(conn) == []


async def test_stopped_schedule_is_diagnosed_until_a_worker_restarts(conn):
    await start(conn, OLD)
    await conn.execute("UPDATE awa.cron_jobs SET cron_expr = 'x', next_fire_at = now()")
    await cron.fire_due(conn)
    assert await findings(conn) == ["schedules_stopped"]
    await start(conn, OLD)
    assert (await in_force(conn), await findings(conn)) == ({"cleanup": OLD}, [])


async def test_declarations_are_deleted_with_their_last_runtime(conn):
    old = await start(conn, OLD)
    await runtimes.stop(conn, await start(conn, NEW))
    await conn.execute("UPDATE awa.cron_declarations SET last_declared_at = '2020-01-01'")
    assert await declarations.forget_unused(conn) == 0
    await conn.execute("DELETE FROM awa.runtimes WHERE id <> %s", [old])
    assert await declarations.forget_unused(conn) == 1
    assert await in_force(conn) == {"cleanup": OLD}


async def test_client_controls_the_schedule_of_its_own_application(database_url):
    shop, blog = (awa.AsyncClient(database_url, app=app) for app in ("shop", "blog"))
    async with shop, blog:
        for client in (shop, blog):
            client.periodic("cleanup", OLD, {}, kind=client.app)
            await client.start(["elsewhere"], roles={"worker"})
        assert (await blog.trigger_cron_job("cleanup")).kind == "blog"
        await blog.pause_cron_job("cleanup")
        states = {row["name"]: row["state"] for row in await shop.list_cron_jobs()}
    assert states == {"cleanup": "active", "cleanup@blog": "paused"}


async def test_worker_that_stops_hands_its_schedule_over_without_a_leader(database_url):
    async with awa.AsyncClient(database_url) as old, awa.AsyncClient(database_url) as canary:
        for client, expression in ((old, OLD), (canary, NEW)):
            client.periodic("cleanup", expression, {}, kind="clean")
            await client.start(["elsewhere"], roles={"worker"})
            assert (await old.get_cron_job("cleanup"))["cron_expr"] == expression
        await canary.shutdown()
        assert (await old.get_cron_job("cleanup"))["cron_expr"] == OLD
