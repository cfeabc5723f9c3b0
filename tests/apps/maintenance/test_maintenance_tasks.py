"""Each maintenance task of the leader, run at a time that the test sets."""

from datetime import UTC, datetime, timedelta
from time import monotonic
from typing import Any
from uuid import UUID, uuid4

import pytest
from psycopg import AsyncConnection

from awa.apps.maintenance.maintenance import maintenance_tasks
from awa.batch.run import retention
from awa.batch.submit import control as batch
from awa.batch.submit.submit import submit
from awa.callbacks import service as callbacks
from awa.core.engine.maintaining import clock
from awa.core.engine.maintaining import maintenance_tasks as engine
from awa.core.engine.maintaining.maintenance_tasks import rescue
from awa.core.engine.working import runtimes
from awa.core.engine.working.claim import claim
from awa.core.engine.working.finish import Ending, finish
from awa.core.settings import Settings
from awa.core.telemetry.metrics import registry
from awa.monitoring import service as monitoring
from tests.fixtures.engine import World
from tests.fixtures.maintenance_tasks import maintenance_task

HOUR = timedelta(hours=1)


@pytest.fixture
def now() -> datetime:
    return datetime.now(UTC)


async def one(conn: AsyncConnection[Any], query: str) -> Any:
    found = await (await conn.execute(query)).fetchone()
    return found[0] if found else None


async def claimed_by(conn: AsyncConnection[Any], runtime_id: UUID) -> list[Ending]:
    await runtimes.register(conn, runtime_id, ["worker"], {"default": 1})
    taken = await claim(conn, "default", 100, runtime_id)
    return [Ending(job.lane_id, job.claim_no, job.lane_seq, "completed") for job in taken.jobs]


async def test_promotion_takes_only_due_jobs(conn: AsyncConnection[Any], now: datetime) -> None:
    for hours in (1, 2, 3):
        await conn.execute("SELECT awa.enqueue('a', run_at => %s)", (now + hours * HOUR,))
    assert await engine.promote_due(conn, now) == 0
    assert await engine.promote_due(conn, now + 2 * HOUR) == 2
    assert await engine.promote_due(conn, now + 2 * HOUR) == 0
    assert await one(conn, "SELECT count(*) FROM awa.jobs WHERE state = 'scheduled'") == 1


async def test_promotion_continues_in_the_next_run_after_its_limit(
    conn: AsyncConnection[Any], now: datetime, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(engine, "PROMOTE_MAX_JOBS", 10)
    await conn.execute(
        "SELECT awa.enqueue('a', run_at => %s) FROM generate_series(1, 15)", (now + HOUR,)
    )
    assert await engine.promote_due(conn, now + HOUR) == 10
    assert await engine.promote_due(conn, now + HOUR) == 5


async def test_promotion_without_due_jobs_uses_no_transaction_id(
    conn: AsyncConnection[Any], now: datetime
) -> None:
    await conn.execute("SELECT awa.enqueue('a', run_at => %s)", (now + HOUR,))
    async with conn.transaction():
        await engine.promote_due(conn, now)
        assert await one(conn, "SELECT pg_current_xact_id_if_assigned()") is None


async def test_rescue_retries_the_attempts_of_a_silent_runtime(
    conn: AsyncConnection[Any], now: datetime
) -> None:
    await conn.execute("SELECT awa.enqueue('a'), awa.enqueue('b')")
    await claimed_by(conn, uuid4())
    rescue = maintenance_task("rescue")
    assert await rescue(conn, now + timedelta(seconds=20)) == 0
    assert await rescue(conn, now + timedelta(seconds=60)) == 2
    assert await rescue(conn, now + timedelta(seconds=60)) == 0
    assert await one(conn, "SELECT count(*) FROM awa.jobs WHERE state = 'retryable'") == 2
    assert await one(conn, "SELECT state FROM awa.runtimes") == "dead"


async def test_forward_jump_of_the_clock_leaves_time_for_a_heartbeat(
    conn: AsyncConnection[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    runs = {d.name: d.run_once for d in maintenance_tasks(Settings(runtime_stale_s=600))}
    await conn.execute("SELECT awa.enqueue('a')")
    await claimed_by(conn, uuid4())
    await runs["restore"](conn, None)
    # To the leader, this looks as if the database had skipped an hour.
    monkeypatch.setattr(clock, "monotonic", lambda: monotonic() - 3600)
    await conn.execute("UPDATE awa.runtimes SET heartbeat_at = heartbeat_at - interval '1 hour'")
    assert [await runs["rescue"](conn, None) for _ in range(2)] == [0, 0]
    monkeypatch.setattr(clock, "monotonic", lambda: monotonic() - 3000)
    assert await runs["rescue"](conn, None) == 1


async def test_rescue_logs_the_jobs_whose_worker_died(
    conn: AsyncConnection[Any], now: datetime, caplog: pytest.LogCaptureFixture
) -> None:
    await conn.execute("SELECT awa.enqueue('again'), awa.enqueue('once', max_attempts => 1)")
    await claimed_by(conn, uuid4())
    async with conn.transaction():
        await maintenance_task("rescue")(conn, now + timedelta(seconds=60))
    lines = {
        record.kind: (record.levelname, record.getMessage())
        for record in caplog.records
        if hasattr(record, "kind")
    }
    assert {kind: level for kind, (level, _) in lines.items()} == {
        "again": "WARNING",
        "once": "ERROR",
    }
    assert "attempt 1 of 1 (permanently): the worker process" in lines["once"][1]


async def test_rescue_counts_all_failed_jobs_and_sums_up_those_that_it_does_not_name(
    conn: AsyncConnection[Any], now: datetime, caplog: pytest.LogCaptureFixture
) -> None:
    def counted() -> float:
        labels = {"queue": "default", "outcome": "failed"}
        return registry.get_sample_value("awa_jobs_ended_total", labels) or 0

    await conn.execute("SELECT awa.enqueue('once', max_attempts => 1) FROM generate_series(1, 30)")
    runtime_id, before = uuid4(), counted()
    await claimed_by(conn, runtime_id)
    await conn.execute("SELECT awa.claim('default', 30, %s)", (runtime_id,))
    async with conn.transaction():
        await maintenance_task("rescue")(conn, now + timedelta(seconds=60))
    assert counted() == before + 30
    *named, summary = [one.getMessage() for one in caplog.records if one.levelname == "ERROR"]
    assert len(named) == 20
    assert summary.startswith("10 more jobs of queue default failed permanently")


async def test_ageing_raises_the_priority_of_a_waiting_lane_and_lowers_it_again(
    conn: AsyncConnection[Any], now: datetime
) -> None:
    await conn.execute("SELECT awa.enqueue('a', priority => 4)")
    age = maintenance_task("ageing", ageing_step_s=60)
    effective = "SELECT effective_priority FROM awa.lanes"
    assert await age(conn, now=now + timedelta(seconds=130)) == 1
    assert await one(conn, effective) == 2
    assert await age(conn, now=now) == 1
    assert await one(conn, effective) == 4


async def test_ageing_is_disabled_with_a_step_of_zero(
    conn: AsyncConnection[Any], now: datetime
) -> None:
    await conn.execute("SELECT awa.enqueue('a', priority => 4)")
    assert await maintenance_task("ageing", ageing_step_s=0)(conn, now=now + 100 * HOUR) == 0


@pytest.mark.lanes
async def test_slot_is_rotated_by_age_and_pruned_after_the_retention_period(
    conn: AsyncConnection[Any], now: datetime
) -> None:
    rotate, prune = (
        maintenance_task(name, completed_retention_hours=6) for name in ("rotation", "prune")
    )
    await conn.execute("SELECT awa.enqueue('a')")
    runtime_id = uuid4()
    await finish(conn, runtime_id, await claimed_by(conn, runtime_id))
    # The slot was opened at the start of the test run.
    await conn.execute("UPDATE awa.ring SET opened_at = %s", [now])
    assert await rotate(conn, now + 0.5 * HOUR) == 0
    assert await rotate(conn, now + 1.5 * HOUR) == 1
    assert await prune(conn, now + 5 * HOUR) == 0
    assert await one(conn, "SELECT count(*) FROM awa.jobs") == 1
    assert [await prune(conn, now + 7 * HOUR) for _step in ("retire", "see")] == [1, 1]
    assert await one(conn, "SELECT count(*) FROM awa.jobs") == 1
    assert await prune(conn, now + 7 * HOUR) == 1
    assert await one(conn, "SELECT count(*) FROM awa.jobs") == 0
    assert await prune(conn, now + 7 * HOUR) == 0


async def test_failed_jobs_are_deleted_after_their_retention_period(
    conn: AsyncConnection[Any], now: datetime
) -> None:
    await conn.execute("SELECT awa.enqueue('a')")
    runtime_id = uuid4()
    (ending,) = await claimed_by(conn, runtime_id)
    await finish(conn, runtime_id, [ending._replace(outcome="failed")])
    retain = maintenance_task(
        "job-retention", failed_retention_hours=10, completed_retention_hours=1
    )
    assert await retain(conn, now=now + 9 * HOUR) == 0
    assert await retain(conn, now=now + 11 * HOUR) == 1
    assert await one(conn, "SELECT count(*) FROM awa.finished_jobs") == 0


async def test_jobs_stop_waiting_when_their_callback_times_out(
    conn: AsyncConnection[Any], now: datetime
) -> None:
    world = await World.on(conn)
    job_id, _ = await world.waiting(timeout_s=60.0)
    assert await callbacks.time_out_due(conn, now) == 0
    assert await callbacks.time_out_due(conn, now + HOUR) == 1
    assert await world.state(job_id) == "retryable"


async def test_resolved_callbacks_are_deleted_after_their_retention_period(
    conn: AsyncConnection[Any], now: datetime
) -> None:
    world = await World.on(conn)
    _, callback = await world.waiting()
    await world.respond(callback, "complete")
    retain = maintenance_task("callback-retention", callback_retention_hours=10)
    assert await retain(conn, now=now + 9 * HOUR) == 0
    assert await retain(conn, now=now + 11 * HOUR) == 1
    assert await one(conn, "SELECT count(*) FROM awa.callbacks") == 0


async def test_runtime_is_deleted_a_day_after_its_end(
    conn: AsyncConnection[Any], now: datetime
) -> None:
    ended, alive = uuid4(), uuid4()
    for runtime_id in (ended, alive):
        await runtimes.register(conn, runtime_id, ["worker"], {})
    await runtimes.stop(conn, ended)
    await rescue(conn, stale_after_s=3600.0)
    assert await maintenance_task("runtime-retention")(conn, now + 23 * HOUR) == 0
    assert await maintenance_task("runtime-retention")(conn, now + 25 * HOUR) == 1
    assert await one(conn, "SELECT id FROM awa.runtimes") == alive


async def test_runtime_with_an_open_attempt_is_not_deleted(
    conn: AsyncConnection[Any], now: datetime
) -> None:
    await conn.execute("SELECT awa.enqueue('a')")
    runtime_id = uuid4()
    await claimed_by(conn, runtime_id)
    await runtimes.stop(conn, runtime_id)
    assert await maintenance_task("runtime-retention")(conn, now + 25 * HOUR) == 0


async def test_batch_operation_is_deleted_after_its_retention_period(
    conn: AsyncConnection[Any], now: datetime
) -> None:
    await submit(conn, "set_priority", {"queue": "q"}, {"priority": 1}, actor="tester")
    assert await retention.delete_expired(conn, now + 10_000 * HOUR) == 0
    await conn.execute(
        "UPDATE awa.batch_operations SET state = 'completed', finalized_at = %s, retention_until "
        "= %s",
        (now, now + HOUR),
    )
    assert await retention.delete_expired(conn, now) == 0
    assert await retention.delete_expired(conn, now + 2 * HOUR) == 1


async def test_gauges_show_active_operations_and_whether_they_are_held(
    conn: AsyncConnection[Any],
) -> None:
    await submit(conn, "set_priority", {"queue": "q"}, {"priority": 1}, actor="tester")
    assert await monitoring.update_periodic_gauges(conn) == 1
    for state, number in {"pending": 1, "running": 0, "paused": 0}.items():
        assert registry.get_sample_value("awa_batch_operations_active", {"state": state}) == number
    assert registry.get_sample_value("awa_batch_operations_held") == 0
    await batch.hold_all(conn, actor="tester")
    await monitoring.update_periodic_gauges(conn)
    assert registry.get_sample_value("awa_batch_operations_held") == 1


async def test_pending_follow_ups_are_counted_and_deleted_after_the_retention_period(
    conn: AsyncConnection[Any], now: datetime
) -> None:
    dropped = registry.get_sample_value("awa_follow_ups_dropped_total")
    await conn.execute(
        """INSERT INTO awa.owed_follow_ups
                  (owed_at, job_id, kind, queue, priority, attempt, max_attempts, args, tags,
                      metadata, errors, run_at, created_at)
           VALUES (%s, 1, 'k', 'q', 2, 1, 1, '{}', '{}', '{}', '[]', now(), now())""",
        [now],
    )
    give_up = maintenance_task("follow-up-retention", failed_retention_hours=2)
    await monitoring.update_periodic_gauges(conn)
    assert registry.get_sample_value("awa_follow_ups_pending") == 1
    assert await give_up(conn, now=now + HOUR) == 0
    assert await give_up(conn, now=now + 3 * HOUR) == 1
    await monitoring.update_periodic_gauges(conn)
    assert registry.get_sample_value("awa_follow_ups_pending") == 0
    assert registry.get_sample_value("awa_follow_ups_dropped_total") == dropped + 1


async def test_database_that_was_not_restored_is_not_changed(conn: AsyncConnection[Any]) -> None:
    assert await engine.repair_after_restore(conn) == 0


async def test_restored_database_is_repaired_once(conn: AsyncConnection[Any]) -> None:
    await conn.execute("SELECT awa.enqueue('a')")
    await conn.execute("UPDATE awa.ring SET system_identifier = 1")
    assert await engine.repair_after_restore(conn) == 1
    assert await engine.repair_after_restore(conn) == 0


async def test_every_maintenance_task_runs_on_an_empty_database(conn: AsyncConnection[Any]) -> None:
    table = maintenance_tasks(Settings())
    assert len({row.name for row in table}) == len(table)
    for row in table:
        assert row.interval_s > 0
        async with conn.transaction():
            assert await row.run_once(conn) == 0
