"""Overdue deletion shows in the log, the diagnosis, the console and the metrics."""

import asyncio
import logging

import pytest

import awa
from awa.core.engine.maintaining import leases
from awa.monitoring import service
from awa.monitoring.diagnosing import diagnosis
from tests.fixtures.engine import World
from tests.fixtures.maintenance_tasks import maintenance_task
from tests.fixtures.waiting import eventually


async def complete(world: World, hours_ago: float) -> None:
    await world.enqueue()
    await world.finish(await world.claim())
    (storage,) = await world.fetch("SELECT awa.storage()")
    table = "attempt_closures" if storage == "lanes" else "ready_entries"
    then = await world.now(later_s=-hours_ago * 3600)
    await world.conn.execute(f"UPDATE awa.{table} SET closed_at = %s", [then])
    await world.rotate()


async def findings(world: World) -> dict[str, str]:
    """Return the details of the findings about overdue deletion, by subject."""
    examined = await diagnosis.examine(world.conn)
    return {one.subject: one.detail for one in examined if one.code == "retention_overdue"}


async def lead(world: World) -> None:
    await leases.take(world.conn, leases.LEASE_NAME, world.runtime_id, ttl_s=3600)


@pytest.mark.parametrize(("hours_ago", "overdue_s"), [(28.1, 0), (30.25, 7200)])
async def test_gauge_counts_from_the_documented_bound(world, hours_ago, overdue_s):
    await complete(world, hours_ago)
    await service.update_gauges(world.conn)
    gauge = awa.metrics_registry.get_sample_value("awa_retention_overdue_seconds")
    assert gauge == pytest.approx(overdue_s, rel=0.05)
    assert bool(await findings(world)) == bool(overdue_s)


async def test_delay_is_reported_whether_or_not_its_cause_is_known(world):
    await complete(world, 30)
    assert list(await findings(world)) == ["no_leader"]
    await lead(world)
    assert list(await findings(world)) == ["unknown"]
    await world.conn.execute(
        "INSERT INTO awa.standby_waits (duty, since, checked_at) VALUES ('prune', now(), now())"
    )
    assert list(await findings(world)) == ["standby"]


async def test_retention_of_the_leader_decides(world):
    await complete(world, 30)
    await maintenance_task("rotation", completed_retention_hours=72)(world.conn)
    assert await findings(world) == {}


async def test_log_and_console_name_the_session_with_the_lock(world, connect, console, caplog):
    caplog.set_level(logging.INFO, "awa")
    await complete(world, 30)
    await lead(world)
    report = await connect(application_name="report")
    session = f"Database process {report.info.backend_pid} (report, idle in transaction)"
    check = maintenance_task("overdue-deletion")

    async def is_named() -> bool:
        return session in (await findings(world)).get("lock", "")

    async with report.transaction():
        await report.execute("SELECT FROM awa.ready_entries FOR UPDATE")
        await eventually(is_named)
        await check(world.conn)
        await check(world.conn)
        assert caplog.text.count(session) == 1
        assert session in (await console.get("/")).text
    assert await world.prune() == "pruned"
    await check(world.conn)
    assert "on time again" in caplog.text


@pytest.mark.parametrize(("kept_for", "is_overdue"), [(None, True), ("-5 h", True), ("1 h", False)])
async def test_completed_job_with_a_row_of_its_own_can_be_overdue(world, kept_for, is_overdue):
    _, callback = await world.waiting()
    await world.respond(callback, "complete")
    await world.conn.execute(
        "UPDATE awa.finished_jobs"
        " SET finalized_at = now() - interval '9 days', kept_until = now() + %s::interval",
        [kept_for],
    )
    assert bool(await findings(world)) == is_overdue


@pytest.mark.lanes
@pytest.mark.parametrize(("open_for", "is_blocked"), [("4 h", False), ("5 h", True)])
async def test_large_slot_is_reported_only_if_it_stays_open(
    world, monkeypatch, open_for, is_blocked
):
    monkeypatch.setattr(diagnosis, "LARGE_SLOT_BYTES", 0)
    await maintenance_task("rotation")(world.conn)
    await world.conn.execute("UPDATE awa.ring SET opened_at = now() - %s::interval", [open_for])
    codes = {finding.code for finding in await diagnosis.examine(world.conn)}
    assert ("ring_blocked" in codes) == is_blocked


@pytest.mark.lanes
@pytest.mark.new_sessions
async def test_restricted_role_does_not_blame_a_session_with_short_transactions(world, connect):
    async def is_paused() -> bool:
        return await world.fetch("SELECT pg_blocking_pids(%s)", viewer.info.backend_pid) != ([],)

    report, worker, viewer = [await connect() for _ in range(3)]
    point = "overdue.between_readings"
    await viewer.execute(f"SET awa.pause_points = '{point}'; SET ROLE pg_read_all_data")
    for session in (report, worker):
        await session.execute("BEGIN; SELECT FROM awa.ready_entries")
    async with world.conn.transaction():
        await world.fetch(
            "SELECT pg_advisory_xact_lock(awa.pause_point_lock(), hashtext(%s))", point
        )
        reading = asyncio.create_task(viewer.execute("SELECT awa.locking_sessions()"))
        await eventually(is_paused)
        await worker.execute("COMMIT; BEGIN; SELECT FROM awa.ready_entries")
    assert await (await reading).fetchall() == [(report.info.backend_pid,)]
