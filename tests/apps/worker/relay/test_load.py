"""The load is heavy if notifying commits would wait for each other."""

import asyncio

import pytest

from awa.apps.worker.relay import load
from awa.core.support.waiting import end_tasks
from tests.batch.kit import pool_of
from tests.fixtures.waiting import eventually


@pytest.mark.parametrize(
    ("commit_ms", "per_s", "is_heavy"),
    [
        (0, 60, False),
        (0, 300, True),
        (5, 30, False),
        (5, 100, True),
        (50, 15, True),
        (900, 1, False),
    ],
)
def test_slower_commits_make_a_lower_rate_heavy(monkeypatch, commit_ms, per_s, is_heavy):
    traffic = load.Load(None, None)
    traffic.commit_s = commit_ms / 1e3
    traffic.measured_at_s = 0.9
    for number in range(per_s):
        monkeypatch.setattr(load, "monotonic", lambda now_s=number / per_s: now_s)
        traffic.count_commit()
    assert traffic.is_heavy() == traffic.stays_heavy(per_s) == is_heavy
    monkeypatch.setattr(load, "monotonic", lambda: 2.0)
    assert not traffic.is_heavy()


def test_slow_commits_of_the_past_start_no_relay(monkeypatch):
    monkeypatch.setattr(load, "monotonic", lambda: 60.0)
    traffic = load.Load(None, None)
    traffic.commit_s = 0.05
    traffic.measured_at_s = 56.0
    for _ in range(30):
        traffic.count_commit()
    assert not traffic.is_heavy()
    traffic.measured_at_s = 60.0
    assert traffic.is_heavy()


async def test_measurement_includes_the_wait_of_a_commit(world, database_url, monkeypatch):
    now_s, count = 0.0, load.run.count

    async def count_with_slow_disk(conn, name, params):
        nonlocal now_s
        async with conn.transaction():
            await count(conn, name, params)
            cursor = await conn.execute("SELECT pg_current_xact_id_if_assigned() IS NOT NULL")
            (has_written,) = await cursor.fetchone()
        now_s += 0.025 if has_written else 0.005

    monkeypatch.setattr(load.run, "count", count_with_slow_disk)
    monkeypatch.setattr(load, "monotonic", lambda: now_s)
    async with pool_of(database_url) as pool:
        traffic = load.Load(pool, lambda: world.runtime_id)
        measuring = asyncio.create_task(traffic.keep_measuring())
        for _ in range(10):
            traffic.count_commit()
        await eventually(lambda: traffic.commit_s)
        await end_tasks([measuring], 0.0)
    assert traffic.commit_s == pytest.approx(0.02)
