"""Statistics of the leader: all activity is counted once, in total, by queue and by kind."""

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from psycopg import AsyncConnection

from awa.core.db.reading import run_query
from awa.core.engine.maintaining import statistics_task
from awa.core.engine.observing import statistics
from tests.batch.kit import rows
from tests.fixtures.engine import World

ZERO = {"arrived": 0, "started": 0, "completed": 0, "failed": 0, "retried": 0, "cancelled": 0}


@pytest.fixture
async def world(conn: AsyncConnection[Any]) -> World:
    return await World.on(conn)


class StatisticsTask:
    """Runs the maintenance task with the clock set ahead, so that all activity so far is counted."""

    def __init__(self, world: World) -> None:
        self.world = world

    async def __call__(self, *, later_s: float = 0.0) -> datetime:
        now = await self.world.now(later_s=statistics_task.LAG_S + later_s)
        await statistics_task.run_once(self.world.conn, now)
        return now - timedelta(seconds=statistics_task.LAG_S)


@pytest.fixture
async def beat(world: World) -> StatisticsTask:
    """A maintenance task that has run once."""
    beat = StatisticsTask(world)
    await beat()
    return beat


async def sums(world: World, scope: str) -> dict[str, dict[str, int]]:
    found = await rows(
        world.conn,
        "SELECT name, sum(arrived)::int AS arrived, sum(started)::int AS started, "
        "sum(completed)::int AS completed,"
        " sum(failed)::int AS failed, sum(retried)::int AS retried, sum(cancelled)::int AS "
        "cancelled"
        " FROM awa.activity WHERE scope = %s GROUP BY name",
        scope,
    )
    return {row.pop("name"): row for row in found}


async def totals(world: World, scope: str) -> dict[tuple[str, str], int]:
    found = await rows(
        world.conn,
        "SELECT name, outcome::text AS outcome, sum(jobs)::int AS jobs FROM awa.activity_totals"
        " WHERE scope = %s GROUP BY 1, 2",
        scope,
    )
    return {(row["name"], row["outcome"]): row["jobs"] for row in found}


@pytest.mark.lanes
async def test_activity_is_counted_once_in_total_by_queue_and_by_kind(
    world: World, beat: StatisticsTask
) -> None:
    await world.enqueue(6, "a", kind="mail")
    await world.enqueue(4, "b", kind="sms")
    taken = await world.claim(6, "a")
    await world.finish(taken[:3])
    await world.finish(taken[3:4], "failed")
    await world.finish(taken[4:5], "retried", delay_s=60.0)
    await beat()
    await world.finish(taken[5:6], "cancelled")
    await world.finish(await world.claim(4, "b"), metadata={"n": 1})
    await beat()
    await beat()
    a = {
        **ZERO,
        "arrived": 6,
        "started": 6,
        "completed": 3,
        "failed": 1,
        "retried": 1,
        "cancelled": 1,
    }
    b = {**ZERO, "arrived": 4, "started": 4, "completed": 4}
    assert await sums(world, "queue") == {"a": a, "b": b}
    assert await sums(world, "kind") == {"mail": {**a, "arrived": 0}, "sms": {**b, "arrived": 0}}
    assert await sums(world, "all") == {"": {name: a[name] + b[name] for name in ZERO}}
    assert await totals(world, "queue") == {
        ("a", "completed"): 3,
        ("a", "failed"): 1,
        ("a", "retried"): 1,
        ("a", "cancelled"): 1,
        ("b", "recorded"): 4,
    }


async def resolve_callbacks(world: World, beat: StatisticsTask) -> dict[str, int]:
    """Resolve the callbacks of four jobs in different ways; return the counts."""
    for response in ("complete", "fail", "retry", "resume"):
        _, callback = await world.waiting(kind="mail")
        await world.respond(callback, response)
    await beat()
    await beat()
    return (await sums(world, "queue"))["default"]


async def test_jobs_ended_by_callbacks_are_counted_once(world: World, beat: StatisticsTask) -> None:
    noted = await resolve_callbacks(world, beat)
    assert (noted["completed"], noted["failed"], noted["retried"]) == (1, 1, 1)
    assert (await sums(world, "kind"))["mail"]["completed"] == 1


@pytest.mark.lanes
async def test_attempts_that_end_with_a_wait_are_counted(
    world: World, beat: StatisticsTask
) -> None:
    """The canonical storage keeps only the last attempt of a job."""
    assert (await resolve_callbacks(world, beat))["started"] == 4
    assert await totals(world, "queue") == {
        ("default", "waiting"): 4,
        ("default", "completed"): 1,
        ("default", "failed"): 1,
        ("default", "retried"): 1,
        ("default", "returned"): 1,
    }


async def test_counts_of_a_sample_are_scaled_to_all_jobs(
    world: World, beat: StatisticsTask, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(statistics_task, "SAMPLE_CLAIMS", 2)
    monkeypatch.setattr(statistics_task, "SAMPLE_JOBS", 3)
    for _ in range(10):
        await world.enqueue(10, "a", kind="mail")
        await world.finish(await world.claim(10, "a"))
    await beat()
    assert (await sums(world, "queue"))["a"]["completed"] == 100
    assert (await sums(world, "kind"))["mail"]["completed"] == 100
    (found,) = await rows(world.conn, "SELECT pickup, run FROM awa.activity WHERE scope = 'queue'")
    # Approximate, because each value is rounded.
    assert 94 <= sum(found["pickup"]) <= 106
    assert 94 <= sum(found["run"]) <= 106


async def test_first_run_counts_the_jobs_that_ran_before_the_first_leader(world: World) -> None:
    await world.enqueue(5, "a")
    await world.finish(await world.claim(5, "a"))
    assert await statistics_task.run_once(world.conn, await world.now(later_s=60)) == 5
    assert await totals(world, "queue") == {("a", "completed"): 5}
    noted = (await sums(world, "all"))[""]
    assert (noted["arrived"], noted["started"], noted["completed"]) == (0, 5, 5)


async def test_run_after_an_hour_without_a_leader_updates_only_the_totals(
    world: World, beat: StatisticsTask
) -> None:
    await world.enqueue(5, "a")
    await world.finish(await world.claim(5, "a"))
    await beat(later_s=3600)
    assert await totals(world, "queue") == {("a", "completed"): 5}
    assert await sums(world, "queue") == {}


@pytest.mark.lanes
async def test_totals_of_an_emptied_slot_are_removed(world: World, beat: StatisticsTask) -> None:
    await world.enqueue(5, "a")
    await world.finish(await world.claim(5, "a"))
    await beat()
    await world.conn.execute(
        "TRUNCATE awa.ready_entries_0, awa.attempt_closures_0, awa.lane_claims_0"
    )
    await world.enqueue(2, "a")
    await beat()
    assert await totals(world, "queue") == {}
    await world.finish(await world.claim(2, "a"))
    await beat()
    assert await totals(world, "queue") == {("a", "completed"): 2}


async def test_old_activity_is_deleted(world: World, beat: StatisticsTask) -> None:
    await world.enqueue(1, "a")
    await beat()
    assert await sums(world, "queue") == {"a": {**ZERO, "arrived": 1}}
    await beat(later_s=statistics_task.KEEP_S + 20)
    assert await sums(world, "queue") == {}


async def test_only_the_busiest_queues_have_statistics_of_their_own(
    world: World, beat: StatisticsTask, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(statistics_task, "NAMES_MAX", 1)
    await world.enqueue(5, "a")
    await world.enqueue(2, "b")
    await world.enqueue(1, "c")
    await beat()
    assert await sums(world, "queue") == {
        "a": {**ZERO, "arrived": 5},
        "": {**ZERO, "arrived": 3},
    }


async def test_rates_latencies_and_series_are_calculated_from_the_activity(world: World) -> None:
    now = await world.now()
    await statistics_task.run_once(world.conn, now - timedelta(seconds=8))
    await world.enqueue(30, "a", kind="mail")
    await world.finish(await world.claim(30, "a"))
    # Jobs are counted some seconds after they have ended.
    await statistics_task.run_once(world.conn, now + timedelta(seconds=12))
    fresh = await run_query(world.conn, statistics.freshness())
    assert fresh.is_known
    done = (await run_query(world.conn, statistics.sums("queue", ["a"], statistics.NOW_S)))["a"]
    assert fresh.rate(done["completed"]) == 1.5
    latency = (await statistics.latencies(world.conn, "kind", None))["mail"]
    assert latency["pickup_p50_ms"] is not None
    assert latency["run_p95_ms"] is not None
    assert set(latency) == {"pickup_p50_ms", "pickup_p95_ms", "run_p50_ms", "run_p95_ms"}
    noted = await run_query(world.conn, statistics.notes("all", "", minutes=3))
    series = statistics.series(noted, now + timedelta(seconds=20), minutes=3)
    assert len(series) == 3
    assert sum((row["completed_per_s"] or 0) for row in series) == 1.5


@pytest.mark.lanes
async def test_maintenance_task_reads_only_the_newest_pages(
    world: World, beat: StatisticsTask
) -> None:
    await world.conn.execute(
        "INSERT INTO awa.attempt_closures (claim_no, closed_at, lane_id, jobs, slot, outcome, seqs)"
        " SELECT n, now() - interval '1 hour', 1, 1, 0, 'completed', int8multirange(int8range(n, "
        "n + 1))"
        " FROM generate_series(1, 200000) n"
    )
    await beat()
    (state,) = await rows(world.conn, "SELECT blocks FROM awa.activity_state")
    assert state["blocks"][0] > 1_000
    plan = await rows(
        world.conn,
        "EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) SELECT count(*) FROM awa.attempt_closures x"
        " WHERE x.slot = %s AND x.ctid >= %s::tid",
        0,
        f"({state['blocks'][0] - statistics_task.OVERLAP_BLOCKS},0)",
    )
    (top,) = plan[0]["QUERY PLAN"]
    assert top["Plan"]["Shared Hit Blocks"] + top["Plan"]["Shared Read Blocks"] < 100


async def test_due_jobs_count_as_arrivals_and_reprioritised_ones_do_not(
    world: World, beat: StatisticsTask
) -> None:
    ids = await world.enqueue(5, "a")
    await beat()
    await world.finish(await world.claim(1, "a"), "retried", delay_s=600)
    await world.promote(datetime.now(UTC) + timedelta(seconds=700))
    await world.move(ids[1:], priority=1)
    await beat()
    assert (await sums(world, "queue"))["a"]["arrived"] == 6


@pytest.mark.parametrize("others", [0, 1, 3])
async def test_jobs_of_a_long_transaction_are_counted_once_when_it_commits(
    world: World, beat: StatisticsTask, connect: Any, monkeypatch: pytest.MonkeyPatch, others: int
) -> None:
    monkeypatch.setattr(statistics_task, "RECENT_TRANSACTIONS", 5)
    await world.enqueue(1, "late")
    producer = World(await connect(), world.runtime_id)
    async with producer.conn.transaction():
        await producer.enqueue(6, "late")
        for _ in range(others):
            await world.enqueue(2, "late")
            await beat()
        await beat()
    await beat()
    await beat()
    assert (await sums(world, "queue"))["late"]["arrived"] == 7 + 2 * others
