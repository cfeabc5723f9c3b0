"""The database stores the retention, so it doesn't matter which process leads."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from uuid import uuid4

import pytest

import awa
from awa.apps.maintenance.maintenance import maintenance_tasks
from awa.core.engine.inserting.task_keys import declare_tasks
from awa.core.engine.maintaining import retention
from awa.core.engine.working import runtimes
from awa.core.tasks.task import Tasks
from awa.monitoring.diagnosing.diagnosis import examine
from awa.workflows.maintenance_tasks import do_chores
from tests.fixtures.maintenance_tasks import maintenance_task

HOUR_S, DAY_S = 3600, 86_400
PERIODS = pytest.mark.parametrize("period", retention.SETTINGS)


async def start(conn, *, role="maintenance", app="shop", kind=None, **settings):
    runtime_id = uuid4()
    await runtimes.register(conn, runtime_id, [role], {}, app=app)
    if kind is not None:
        await declare_tasks(conn, runtime_id, [Tasks().add(dict, print, kind=kind)])
    await retention.declare(conn, runtime_id, awa.Settings(**settings))
    return runtime_id


async def kept_s(conn, period):
    return getattr(await retention.in_force(conn), period)


async def disputes(conn):
    return [one.detail for one in await examine(conn) if one.code == "retention_disputed"]


async def pass_time(conn, interval):
    await conn.execute(
        """UPDATE awa.runtimes SET started_at = started_at - %(by)s, ended_at = ended_at - %(by)s,
                                   heartbeat_at = heartbeat_at - %(by)s""",
        {"by": interval},
    )


def test_every_retention_setting_is_stored():
    settings = {name for name in awa.Settings.__slots__ if "retention" in name}
    assert settings == {setting for setting, _ in retention.SETTINGS.values()}


@PERIODS
async def test_period_changes_only_when_a_process_sets_it(conn, period):
    setting, unit_s = retention.SETTINGS[period]
    default = float(getattr(awa.Settings(), setting))
    assert await kept_s(conn, period) == default * unit_s
    await runtimes.stop(conn, await start(conn, **{setting: 9000}))
    await conn.execute("DELETE FROM awa.runtimes")
    await runtimes.stop(conn, await start(conn))
    assert await kept_s(conn, period) == 9000 * unit_s
    await start(conn, **{setting: default})
    assert await kept_s(conn, period) == default * unit_s


async def test_variable_counts_as_set_in_a_copy_of_the_settings(conn):
    await runtimes.stop(conn, await start(conn, dlq_retention_days=400, result_retention_hours=99))
    settings = awa.Settings.from_env({"AWA_DLQ_RETENTION_DAYS": "90"})
    await retention.declare(conn, await start(conn), replace(settings, pool_max_size=3))
    assert (await kept_s(conn, "dlq"), await kept_s(conn, "result")) == (90 * DAY_S, 99 * HOUR_S)


async def test_longer_period_wins_until_its_process_has_been_gone_for_a_while(conn, caplog):
    longer = await start(conn, failed_retention_hours=9000)
    await start(conn, failed_retention_hours=1)
    assert "AWA_FAILED_RETENTION_HOURS stays" in caplog.text
    await conn.execute("UPDATE awa.runtimes SET heartbeat_at = clock_timestamp()")
    await runtimes.stop(conn, longer)
    assert await kept_s(conn, "failed") == 9000 * HOUR_S, "it may only be restarting"
    await pass_time(conn, timedelta(minutes=11))
    assert await kept_s(conn, "failed") == HOUR_S


@PERIODS
@pytest.mark.parametrize("role", ["worker", "maintenance"])
async def test_one_process_can_lengthen_a_period_but_not_shorten_it(conn, period, role):
    setting, unit_s = retention.SETTINGS[period]
    await start(conn)
    default_s = await kept_s(conn, period)
    await start(conn, role=role, app="crawler", **{setting: 0.01})
    assert await kept_s(conn, period) == default_s
    await start(conn, role=role, app="archive", **{setting: 9000})
    assert await kept_s(conn, period) == 9000 * unit_s


async def test_doctor_names_both_sides_while_they_disagree(conn):
    crawler = await start(conn, role="worker", app="crawler", failed_retention_hours=1)
    assert await kept_s(conn, "failed") == 30 * DAY_S
    assert "no running process has maintenance" in (await disputes(conn))[0]
    await start(conn)
    (detail,) = await disputes(conn)
    assert "of crawler sets 1" in detail
    assert "of shop has maintenance, and doesn't set it" in detail
    await runtimes.stop(conn, crawler)
    assert await disputes(conn) == []


async def test_rolling_deploy_shortens_a_period_when_the_last_old_process_stops(conn):
    await start(conn, role="worker")  # without maintenance, it has to set a period to have a say
    old = [await start(conn, kind="invoice") for _ in range(2)]
    await start(conn, kind="invoice", failed_retention_hours=1)
    for runtime_id in old:
        assert await kept_s(conn, "failed") == 30 * DAY_S
        await runtimes.stop(conn, runtime_id)
    assert await disputes(conn) == []
    assert await kept_s(conn, "failed") == HOUR_S


@pytest.mark.parametrize("other", [{"app": "crawler"}, {"kind": "crawl"}])
@pytest.mark.parametrize("own", [{}, {"failed_retention_hours": 720}])
async def test_other_application_cannot_shorten_a_period_during_a_restart(conn, own, other):
    await runtimes.stop(conn, await start(conn, kind="invoice", **own))
    await start(conn, failed_retention_hours=1, **other)
    assert await kept_s(conn, "failed") == 30 * DAY_S
    assert "may be restarting" in (await disputes(conn))[0]
    await pass_time(conn, timedelta(minutes=11))
    assert await kept_s(conn, "failed") == HOUR_S


async def test_stopped_process_does_not_shorten_a_period_later(conn):
    shop = await start(conn)
    await runtimes.stop(conn, await start(conn, failed_retention_hours=1))
    await runtimes.stop(conn, shop)
    await conn.execute("DELETE FROM awa.runtimes WHERE id = %s", [shop])
    assert await kept_s(conn, "failed") == 30 * DAY_S


async def test_leader_without_the_setting_keeps_failed_jobs_as_stored(world, client):
    await runtimes.stop(world.conn, await start(world.conn, failed_retention_hours=24 * 365))
    await client.cancel((await client.insert({}, kind="report")).id)
    delete = maintenance_task("job-retention")
    assert await delete(world.conn, now=datetime.now(UTC) + timedelta(days=364)) == 0
    assert await delete(world.conn, now=datetime.now(UTC) + timedelta(days=366)) == 1


async def test_period_of_the_previous_leader_survives_the_upgrade(conn):
    await conn.execute("INSERT INTO awa.ring_retention (keep_s) VALUES (%s)", [365 * DAY_S])
    await start(conn)
    await maintenance_task("rotation")(conn)
    assert await kept_s(conn, "completed") == 365 * DAY_S


async def test_defaults_delete_nothing_beside_a_process_whose_settings_are_unknown(conn):
    unknown = await start(conn)
    await conn.execute("UPDATE awa.runtimes SET retention = NULL")
    await start(conn, dlq_retention_days=5)
    await runtimes.stop(conn, unknown)
    assert await kept_s(conn, "failed") > 3650 * DAY_S
    assert await kept_s(conn, "dlq") == 5 * DAY_S
    await pass_time(conn, timedelta(minutes=61))
    assert await kept_s(conn, "failed") == 30 * DAY_S


async def test_leader_keeps_pace_with_a_short_retention_that_another_process_has_set(conn):
    await start(conn, completed_retention_hours=0.05)
    tasks = {task.name: task for task in maintenance_tasks(awa.Settings())}
    for name in ("rotation", "prune", "job-retention"):
        await tasks[name].run_once(conn)
        assert tasks[name].pace_s() == 3


async def test_leader_without_the_setting_keeps_the_undo_time_of_workflows(conn):
    await do_chores(conn, settings=awa.Settings(workflow_undo_minutes=120))
    await do_chores(conn, settings=awa.Settings())
    assert await (await conn.execute("SELECT awa.workflow_undo_s()")).fetchone() == (7200,)


async def test_worker_stores_its_retention_when_it_starts(database_url, conn):
    for environ in ({"AWA_COMPLETED_RETENTION_HOURS": "8760"}, {}):
        async with awa.AsyncClient(database_url, settings=awa.Settings.from_env(environ)) as client:
            await client.start(["default"], roles=["worker"])
            await client.shutdown()
        assert await kept_s(conn, "completed") == 365 * DAY_S


@pytest.mark.parametrize(("hours", "is_named"), [(1, True), (2_000, False)])
async def test_process_that_joins_a_shorter_period_than_the_default_is_named(conn, hours, is_named):
    await start(conn, app="crawler", failed_retention_hours=hours)
    assert await disputes(conn) == []
    await start(conn)
    assert ["shorter than its default" in detail for detail in await disputes(conn)] == [
        True
    ] * is_named
