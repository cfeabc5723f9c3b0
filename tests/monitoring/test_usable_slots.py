"""The gauges that scaling and alerts rely on."""

from datetime import UTC, datetime, timedelta

import pytest

import awa
from awa.batch.submit.submit import submit
from awa.core.engine.observing import statistics
from awa.core.telemetry.metrics import registry
from awa.monitoring import service
from awa.rules import maintenance_tasks


async def gauge(world, name="awa_queue_usable_slots", **labels):
    await service.update_gauges(world.conn)
    return registry.get_sample_value(name, labels)


@pytest.mark.parametrize(
    ("settings", "slots"),
    [
        ("paused = false", 10),
        ("paused = true", 3),
        ("max_running = 5", 5),
        ("max_running = 2", 3),
        ("rate_limit = 1, rate_period_s = 60", 4),
    ],
)
async def test_queue_uses_slots_for_running_jobs_and_for_those_that_may_start(
    world, settings, slots
):
    await world.enqueue(10)
    await world.enqueue(5, run_at=datetime.now(UTC) + timedelta(hours=1))
    await world.claim(3)
    await world.conn.execute(
        "INSERT INTO awa.queue_meta (queue) VALUES ('default') ON CONFLICT DO NOTHING;"
        f"UPDATE awa.queue_meta SET {settings}"
    )
    assert await gauge(world, queue="default") == slots


async def test_rate_limit_allows_as_many_slots_as_its_jobs_occupy(world):
    await world.enqueue(100)
    await world.conn.execute(
        "INSERT INTO awa.queue_meta (queue, rate_limit, rate_period_s) VALUES ('default', 600, 60)"
    )
    run = [int(n == statistics.bucket_of(2000)) for n in range(statistics.BUCKETS)]
    await world.conn.execute(
        """INSERT INTO awa.activity (at, scope, name, seconds, arrived, started, completed, failed,
                                     retried, cancelled, other, pickup, run)
           VALUES (now(), 'queue', 'default', 10, 0, 1, 1, 0, 0, 0, 0, %(run)s, %(run)s)""",
        {"run": run},
    )
    assert await gauge(world, queue="default") == 21  # 10 jobs a second, of at most 2.048 s


async def test_held_jobs_and_those_that_wait_for_their_key_use_no_slot(world, database_url):
    await world.enqueue(20, kind="held")
    async with awa.AsyncClient(database_url) as client:
        await client.create_rule("hold", {}, {"kind": "held"})
    await world.enqueue_keyed(5, limit=2)
    await world.admit()
    while len(await world.claim()) < 2:
        pass
    assert await gauge(world, "awa_queue_available_jobs", queue="default") == 23
    assert await gauge(world, queue="default") == 2
    assert await gauge(world, "awa_findings", code="rule_active", severity="note") == 1


async def test_operation_that_waits_for_its_time_or_an_approval_is_not_ready(world):
    later = datetime.now(UTC) + timedelta(days=1)
    await submit(world.conn, "cancel", {"queue": "a"}, {}, not_before=later)
    await submit(world.conn, "cancel", {"queue": "b"}, {})
    await world.conn.execute(
        "INSERT INTO awa.approval_policies (irreversible, kinds, expiry_seconds, trusted_roles) "
        "VALUES (false, '{cancel}', 3600, '{}')"
    )
    assert (await submit(world.conn, "cancel", {"queue": "c"}, {}))["approval"]
    assert await gauge(world, "awa_batch_operations_ready") == 1


@pytest.mark.parametrize(("action", "slots"), [("fair", 20), ("breaker", 0)])
async def test_jobs_that_wait_for_their_turn_can_use_a_slot(world, database_url, action, slots):
    async with awa.AsyncClient(database_url) as client:
        rule = await client.create_rule(action, {"per": "kind"}, {"queue": "default"})
    await world.enqueue(20, run_at=datetime.now(UTC) + timedelta(hours=1))
    await world.conn.execute(
        "UPDATE awa.deferred_jobs SET state = 'available', held_by = %s, run_at = now() - "
        "interval '1 hour', created_at = now() - interval '1 hour'",
        [rule["id"]],
    )
    assert await gauge(world, queue="default") == slots
    age_s = await gauge(world, "awa_queue_oldest_available_seconds", queue="default")
    assert (age_s >= 3600) == (action == "fair")


@pytest.mark.parametrize(
    ("spec", "slots"),
    [
        ({"max_running": 5, "per": "tag:t"}, 15),
        ({"max_running": 8}, 8),
        ({"max_running": 8, "observe": True}, 60),
    ],
)
async def test_limit_rule_counts_its_room_whether_its_jobs_are_held_yet_or_not(
    world, database_url, spec, slots
):
    for _ in range(2):
        for tenant in "abc":
            await world.enqueue(10, tags=[f"t:{tenant}"])
    await world.enqueue(7, kind="other")
    async with awa.AsyncClient(database_url) as client:
        await client.create_rule("limit", spec, {"kind": "k"})
    assert await gauge(world, queue="default") == slots + 7
    await world.claim(4)
    assert await gauge(world, queue="default") == slots + 7
    await maintenance_tasks.serve(world.conn)
    assert await gauge(world, queue="default") == slots + 7
