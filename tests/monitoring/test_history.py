"""The history of the last hour, day and week: its sums, peaks and gaps."""

from contextlib import nullcontext
from datetime import UTC, datetime, timedelta

import pytest
from psycopg import AsyncConnection

from awa.core.engine.maintaining import statistics_task
from awa.core.errors import DatabaseError, ValidationError
from awa.monitoring.figures import history_tasks, kinds
from awa.toolkit import history
from awa.toolkit.history import DAY, HOUR, WEEK
from tests.fixtures.engine import World
from tests.fixtures.history import KINDS, PEAK_JOBS, QUEUES, fill_week, record

RANGES = history.RANGES.values()
MINUTE = timedelta(minutes=1)
# Summer time has just ended in Berlin, so the last hour occurred twice there.
NOW = datetime(2025, 10, 26, 1, 35, 30, tzinfo=UTC)
EARLIER = NOW.replace(minute=20, second=0)


@pytest.fixture
async def world(conn) -> World:
    return await World.on(conn)


@pytest.fixture
def read_at(monkeypatch):
    """Sets the time at which the history is read, which is NOW at first."""

    def set_clock(now: datetime) -> None:
        async def clock(_):
            return now

        monkeypatch.setattr(history, "clock", clock)

    set_clock(NOW)
    return set_clock


async def known(target, span, column, **subject) -> list:
    rows = await history.series(target, span, **subject)
    return [row[column] for row in rows if row[column] is not None]


async def collect(world: World, later_s: float = 0) -> None:
    now = await world.now(later_s=statistics_task.LAG_S + later_s)
    await statistics_task.run_once(world.conn, now)


async def test_week_shows_its_outage_peak_and_gaps(conn):
    await fill_week(conn)
    week = await history.series(conn, WEEK, queue=QUEUES[0])
    assert len(week) == 168
    assert max(row["waiting"] or 0 for row in week) == PEAK_JOBS
    gaps = [row for row in week if not row["seconds"]]
    assert len(gaps) >= 3
    assert {(row["completed"], row["failed_per_s"], row["waiting"]) for row in gaps} == {
        (None,) * 3
    }
    day = await history.series(conn, DAY, kind=KINDS[0])
    worst = max(day, key=lambda row: row["failed"] or 0)
    assert timedelta(hours=5) < day[-1]["at"] - worst["at"] <= timedelta(hours=6)


@pytest.mark.parametrize("zone", ["Europe/Berlin", "Asia/Kathmandu"])
async def test_intervals_add_up_in_each_range_in_any_time_zone(conn, read_at, zone):
    await conn.execute(f"SET timezone = '{zone}'")
    await record(conn, EARLIER, seconds=10, completed=90, failed=1, retried=2, waiting=7)
    later = EARLIER + MINUTE / 2
    await record(conn, later, seconds=30, completed=10, failed=3, retried=4, pickup_ms=900)
    expected = {"seconds": 40, "completed": 100, "failed": 4, "retried": 6, "missing": []}
    expected |= {"completed_per_s": 2.5, "in_per_s": 2.75, "started_per_s": 2.75}
    for span in RANGES:
        for subject in ({}, {"queue": "q"}):
            (step,) = [row for row in await history.series(conn, span, **subject) if row["seconds"]]
            assert step["at"] <= EARLIER < step["until"]
            assert {name: step[name] for name in expected} == expected
            assert step["pickup_p95_ms"] == pytest.approx(900, rel=0.2)
            assert step["waiting"] == 7
        assert await known(conn, span, "completed", kind="k") == [100]
        assert await known(conn, span, "waiting", kind="k") == []
        totals = {"completed": 100, "failed": 10, "run_s": 11}
        assert await history.kind_totals(conn, span) == {"k": totals}


@pytest.mark.parametrize("span", RANGES, ids=list(history.RANGES))
async def test_totals_and_series_begin_with_the_same_interval(conn, read_at, span):
    first = span.starts(NOW)[0]
    await record(conn, first - timedelta(seconds=7), seconds=10, completed=1)
    await record(conn, first + timedelta(seconds=3), seconds=10, completed=2)
    assert await known(conn, span, "completed", kind="k") == [2]
    assert (await history.kind_totals(conn, span))["k"]["completed"] == 2


async def test_quiet_period_is_zero_and_period_without_a_leader_is_a_gap(conn, read_at):
    for at in (EARLIER - 180 * MINUTE, EARLIER):
        for now in (at + MINUTE / 4, at + MINUTE / 2):
            await statistics_task.run_once(conn, now)
            await history_tasks.record_backlog(conn, now)
    for subject in ({}, {"queue": "idle"}):
        steps = (await history.series(conn, WEEK, **subject))[-4:]
        for column in ("completed_per_s", "waiting"):
            assert [step[column] for step in steps] == [0, None, None, 0]


async def test_attempts_count_once_when_the_leader_crashes(world, connect, read_at):
    await collect(world)
    await world.enqueue(6, kind="mail")
    jobs = await world.claim(6)
    await world.finish(jobs[:1])
    await collect(world)
    await world.finish(jobs[1:4])
    crashing = World(await connect(), world.runtime_id)
    await crashing.conn.execute("BEGIN")
    await collect(crashing)
    await crashing.conn.close()
    await world.finish(jobs[4:5], "failed")
    await world.finish(jobs[5:], "retried", delay_s=600.0)
    assert await world.promote(await world.now(later_s=700))
    await collect(world, later_s=30)
    await collect(world, later_s=40)
    read_at(await world.now(later_s=60))
    for span in RANGES:
        assert sum(await known(world.conn, span, "completed")) == 4
        mail = (await history.kind_totals(world.conn, span))["mail"]
        assert (mail["completed"], mail["failed"]) == (4, 2)
        assert mail["run_s"] > 0


async def test_jobs_that_commit_late_arrive_once(world, connect):
    await collect(world)
    await world.enqueue()
    producer = World(await connect(), world.runtime_id)
    async with producer.conn.transaction():
        await producer.enqueue(6)
        await collect(world)
    await collect(world)
    await collect(world)
    for span in RANGES:
        steps = await history.series(world.conn, span)
        assert sum((step["in_per_s"] or 0) * step["seconds"] for step in steps) == pytest.approx(7)


async def test_older_leader_records_attempts_and_leaves_a_gap_in_the_backlog(conn, read_at):
    one_second_each = [0] * 20 + [50]
    await conn.execute(
        "INSERT INTO awa.activity SELECT %s, scope, name, 10, 0, 0, 50, 0, 0, 0, 0, '{}', %s"
        " FROM (VALUES ('all', ''), ('kind', 'k')) s(scope, name)",
        [EARLIER, one_second_each],
    )
    for span in RANGES:
        assert await known(conn, span, "completed") == [50]
        assert await known(conn, span, "waiting") == []
        assert (await history.kind_totals(conn, span))["k"]["run_s"] == pytest.approx(50, rel=0.2)


async def test_backlog_keeps_the_peak_of_each_queue_and_of_their_sum(world, read_at):
    await world.enqueue(5, "a")
    await world.enqueue(1, "a", run_at=await world.now(later_s=3600))
    await history_tasks.record_backlog(world.conn, EARLIER)
    await world.claim(3, "a")
    await world.enqueue_keyed(4)
    await history_tasks.record_backlog(world.conn, EARLIER + MINUTE / 2)
    for span in RANGES:
        assert await known(world.conn, span, "waiting") == [6]
        assert await known(world.conn, span, "waiting", queue="a") == [5]
        assert await known(world.conn, span, "waiting", queue="default") == [4]


async def test_backlog_beyond_the_limit_of_a_count_is_estimated(world, monkeypatch):
    monkeypatch.setattr("awa.core.query.finding.count.AT_MOST_JOBS", 500)
    await world.enqueue(3_000)
    await history_tasks.record_backlog(world.conn)
    assert await known(world.conn, WEEK, "waiting") == [pytest.approx(3_000, rel=0.1)]


async def test_counting_the_backlog_leaves_the_settings_of_the_round(conn):
    async with conn.transaction():
        before = await (await conn.execute("SHOW ALL")).fetchall()
        await history_tasks.record_backlog(conn)
        assert await (await conn.execute("SHOW ALL")).fetchall() == before


async def test_backlog_of_a_queue_beyond_the_fullest_is_unknown(conn, read_at, monkeypatch):
    monkeypatch.setattr(statistics_task, "NAMES_MAX", 1)
    await history_tasks.store_peaks(conn, {"a": 9}, EARLIER)
    await history_tasks.store_peaks(conn, {"b": 2, "a": 5}, EARLIER)
    assert await known(conn, DAY, "waiting") == [9]
    assert await known(conn, DAY, "waiting", queue="b") == []


async def test_expiry_deletes_exactly_the_steps_outside_of_the_ranges(world, read_at, monkeypatch):
    monkeypatch.setattr(history_tasks, "EXPIRE_MAX_ROWS", 4)
    edges = [span.starts(NOW)[0] - before * MINUTE for span in RANGES for before in (0, 1)]
    for at in (*edges, NOW - MINUTE, NOW + timedelta(days=1)):
        await record(world.conn, at, completed=1, waiting=1)
    shown = [await history.series(world.conn, span, queue="q") for span in RANGES]
    while deleted := await history_tasks.expire(world.conn, NOW):
        assert deleted <= 8
    assert [await history.series(world.conn, span, queue="q") for span in RANGES] == shown
    for span in RANGES:
        for table in ("activity_history", "backlog_history"):
            stored = await world.conn.execute(
                f"SELECT at FROM awa.{table} WHERE step_s = %s", [span.step_s]
            )
            assert {at.astimezone(UTC) async for (at,) in stored} <= set(span.starts(NOW))


async def test_list_has_the_kinds_that_ran_in_the_range(world, read_at):
    await world.enqueue(kind="new")
    await record(world.conn, NOW - timedelta(days=3), kind="old", completed=2, run_ms=36e6)
    week = await kinds.listing(world.conn, span=WEEK)
    old = {"completed": 2, "failed": 0, "run_s": 72_000}
    assert week.totals == {"new": history.no_attempts(), "old": old}
    assert (await kinds.listing(world.conn, span=WEEK, search="new")).run_s == 72_000
    assert [row["kind"] for row in (await kinds.listing(world.conn, span=DAY)).rows] == ["new"]


async def test_fleet_shows_totals_and_names_the_missing_databases(conn, databases, read_at):
    def refuse():
        raise DatabaseError("connection refused")

    with databases.migrated() as url:
        async with await AsyncConnection.connect(url, autocommit=True) as other:
            fleet = {"a": lambda: nullcontext(conn), "b": lambda: nullcontext(other)}
            await record(conn, EARLIER - 60 * MINUTE, completed=60, waiting=1)
            await record(conn, EARLIER, completed=60, waiting=2)
            await record(other, EARLIER, seconds=30, completed=60, waiting=3, pickup_ms=900)
            alone, both = (await history.series(fleet | {"c": refuse}, WEEK))[-2:]
            assert (await history.kind_totals(fleet, WEEK))["k"]["completed"] == 180
            with pytest.raises(DatabaseError, match="database c"):
                await history.kind_totals(fleet | {"c": refuse}, WEEK)
    assert (both["completed"], both["completed_per_s"], both["waiting"]) == (120, 3, 5)
    assert both["pickup_p95_ms"] == pytest.approx(900, rel=0.2)
    assert (alone["completed"], alone["missing"], both["missing"]) == (60, ["b", "c"], ["c"])


async def test_unknown_range_and_invalid_subjects_are_refused(conn):
    with pytest.raises(ValidationError, match="1h, 24h, 7d"):
        history.range_named("month")
    for subject in ({"queue": "q", "kind": "k"}, {"queue": ""}, {"kind": "\0"}):
        with pytest.raises(ValidationError):
            await history.series(conn, HOUR, **subject)


async def test_short_period_without_a_leader_is_a_gap_and_inflates_no_rate(conn, read_at):
    await record(conn, EARLIER, seconds=50, completed=50)
    await record(conn, EARLIER + timedelta(seconds=50), seconds=120, completed=10)
    await record(conn, EARLIER + timedelta(seconds=170), seconds=10, completed=120)
    steps = [step for step in await history.series(conn, HOUR) if step["at"] >= EARLIER]
    assert [step["completed_per_s"] for step in steps[:3]] == [1, None, 1]
    assert sum(await known(conn, HOUR, "completed")) == 180
