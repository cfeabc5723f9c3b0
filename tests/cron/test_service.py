"""Schedules in the database: declare, fire, pause, resume, trigger and retire."""

from datetime import timedelta
from uuid import uuid4

import pytest

from awa.core.engine.working import runtimes
from awa.core.errors import NotFound, ValidationError
from awa.cron import service as cron
from awa.cron.schedule import make_schedule
from tests.cron.noon import NOON, Conn, declare, minutes, ticks


async def test_tick_is_fired_once_when_it_is_due(conn: Conn) -> None:
    await declare(conn, options={"priority": 1, "tags": ["t"], "metadata": {"m": 2}})
    assert await cron.fire_due(conn, minutes(4.9)[0]) == 0
    assert await cron.fire_due(conn, minutes(5)[0]) == 1
    assert await cron.fire_due(conn, minutes(5)[0]) == 0
    assert await ticks(conn) == minutes(5)
    cursor = await conn.execute(
        "SELECT kind, queue, priority, state, args::text, tags, metadata->>'m' FROM awa.jobs"
    )
    assert await cursor.fetchall() == [("tick", "beats", 1, "available", '{"n":1}', ["t"], "2")]
    row = await cron.get(conn, "tick")
    assert (row["last_tick_at"], row["next_fire_at"]) == tuple(minutes(5, 10))
    assert (row["fired_count"], row["last_job_state"]) == (1, "available")


async def test_missed_ticks_enqueue_one_job_by_default(conn: Conn) -> None:
    await declare(conn)
    assert await cron.fire_due(conn, minutes(23)[0]) == 1
    assert await ticks(conn) == minutes(20)
    assert (await cron.get(conn, "tick"))["next_fire_at"] == minutes(25)[0]


async def test_missed_ticks_are_all_enqueued_with_catch_up(conn: Conn) -> None:
    await declare(conn, missed="catch_up")
    assert await cron.fire_due(conn, minutes(23)[0]) == 1
    assert await ticks(conn) == minutes(5, 10, 15, 20)


async def test_many_missed_ticks_are_enqueued_in_several_steps(conn: Conn) -> None:
    await declare(conn, missed="catch_up")
    late = NOON + timedelta(minutes=5 * 250)
    steps = 1
    while await cron.fire_due(conn, late) == cron.DUE_MAX_SCHEDULES:
        steps += 1
    assert steps == 3
    assert await ticks(conn) == [NOON + timedelta(minutes=5 * n) for n in range(1, 251)]


async def test_many_due_schedules_are_fired_in_several_steps(conn: Conn) -> None:
    for n in range(cron.DUE_MAX_SCHEDULES + 1):
        await declare(conn, f"s{n:03}")
    assert await cron.fire_due(conn, minutes(6)[0]) == cron.DUE_MAX_SCHEDULES
    assert await cron.fire_due(conn, minutes(6)[0]) == 1


async def test_schedule_enqueues_into_a_paused_queue(conn: Conn) -> None:
    await conn.execute("INSERT INTO awa.queue_meta (queue, paused) VALUES ('beats', true)")
    await declare(conn)
    await cron.fire_due(conn, minutes(6)[0])
    assert (await cron.get(conn, "tick"))["last_job_state"] == "available"


async def test_ticks_missed_during_a_pause_are_not_enqueued_later(conn: Conn) -> None:
    await declare(conn, missed="catch_up")
    paused = await cron.pause(conn, "tick", "alice")
    assert (paused["state"], paused["paused_by"], paused["next_fires"]) == ("paused", "alice", [])
    assert (await cron.pause(conn, "tick", "bob"))["paused_by"] == "alice"
    assert await cron.fire_due(conn, minutes(60)[0]) == 0
    resumed = await cron.resume(conn, "tick")
    assert resumed["state"] == "active"
    assert resumed["next_fire_at"] > paused["now"]
    assert await ticks(conn) == []


async def test_resuming_an_active_schedule_keeps_its_next_tick(conn: Conn) -> None:
    await declare(conn)
    assert (await cron.resume(conn, "tick"))["next_fire_at"] == minutes(5)[0]


async def test_triggered_schedule_keeps_its_next_tick(conn: Conn) -> None:
    await declare(conn)
    await cron.pause(conn, "tick")
    job = await cron.trigger(conn, "tick")
    assert (job.kind, job.queue, job.state) == ("tick", "beats", "available")
    assert job.metadata["_awa_cron"] == {"name": "tick", "tick": None}
    row = await cron.get(conn, "tick")
    assert (row["next_fire_at"], row["last_job_id"]) == (minutes(5)[0], job.id)


async def test_schedule_declared_again_keeps_its_missed_ticks_and_its_pause(conn: Conn) -> None:
    await declare(conn)
    await cron.pause(conn, "tick", "alice")
    schedule = make_schedule(
        "tick", "*/5 * * * *", {"n": 2}, options={"kind": "tick", "queue": "new"}
    )
    await cron.declare(conn, "shop", [schedule])
    row = await cron.get(conn, "tick")
    assert (row["next_fire_at"], row["paused_by"]) == (minutes(5)[0], "alice")
    assert (row["queue"], row["args"]) == ("new", {"n": 2})


@pytest.mark.parametrize(
    ("expr", "zone"), [("*/7 * * * *", "UTC"), ("*/5 * * * *", "Europe/Berlin")]
)
async def test_schedule_declared_with_other_times_starts_from_now(
    conn: Conn, expr: str, zone: str
) -> None:
    await declare(conn)
    schedule = make_schedule("tick", expr, {}, timezone=zone, options={"kind": "tick"})
    before = await cron.get(conn, "tick")
    await cron.declare(conn, "shop", [schedule])
    assert (await cron.get(conn, "tick"))["next_fire_at"] > before["now"]


async def test_schedule_that_no_running_program_declares_is_retired(conn: Conn) -> None:
    await declare(conn, "kept")
    await declare(conn, "gone")
    await declare(conn, "others", app="billing")
    assert await cron.retire_unused(conn) == 0, "without live runtimes, nothing is retired"
    old, new, maintenance = uuid4(), uuid4(), uuid4()
    await runtimes.register(conn, maintenance, ["maintenance"], {})
    both = ["kept", "gone"]
    await runtimes.register(conn, old, ["worker"], {}, app="shop", schedules=both)
    await runtimes.register(conn, new, ["worker"], {}, app="shop", schedules=["kept"])
    assert await cron.retire_unused(conn) == 0, "a program with the old schedules still runs"
    await runtimes.stop(conn, old)
    assert await cron.retire_unused(conn) == 1
    assert await states(conn) == {"gone": "retired", "kept": "active", "others": "active"}
    assert await cron.fire_due(conn, minutes(6)[0]) == 2
    await runtimes.register(conn, uuid4(), ["worker"], {}, app="shop", schedules=["gone"])
    assert await cron.retire_unused(conn) == 1
    assert await states(conn) == {"gone": "active", "kept": "active", "others": "active"}


async def test_last_schedule_of_a_program_is_retired_when_it_declares_none(
    conn: Conn,
) -> None:
    await declare(conn)
    await runtimes.register(conn, uuid4(), ["worker"], {}, app="shop", schedules=[])
    assert await cron.retire_unused(conn) == 1


@pytest.mark.parametrize(
    ("missed", "expr", "kind", "expected"),
    [
        ("coalesce", "*/5 * * * *", "tick", [15]),
        ("catch_up", "*/5 * * * *", "tick", [5, 10, 15]),
        ("catch_up", "*/10 * * * *", "tick", []),
        ("catch_up", "*/5 * * * *", "other", []),
    ],
)
async def test_retired_schedule_catches_up_if_it_returns_with_its_times_and_kind(
    conn: Conn, missed: str, expr: str, kind: str, expected: list[int]
) -> None:
    await declare(conn, missed=missed)
    await runtimes.register(conn, uuid4(), ["worker"], {}, app="shop", schedules=[])
    assert await cron.retire_unused(conn) == 1
    schedule = make_schedule("tick", expr, {"n": 1}, missed=missed, options={"kind": kind})
    entries = await cron.declare(conn, "shop", [schedule])
    await runtimes.register(conn, uuid4(), ["worker"], {}, app="shop", schedules=entries)
    await cron.retire_unused(conn)
    await cron.fire_due(conn, minutes(16)[0])
    assert await ticks(conn) == minutes(*expected)


async def test_broken_schedule_stops_with_its_error_and_delays_no_other(conn: Conn) -> None:
    await declare(conn, "a broken")
    await declare(conn, "b good")
    await conn.execute("UPDATE awa.cron_jobs SET cron_expr = 'nonsense' WHERE name = 'a broken'")
    assert await cron.fire_due(conn, minutes(6)[0]) == 2
    assert len(await ticks(conn)) == 1
    row = await cron.get(conn, "a broken")
    assert row["next_fire_at"] is None
    assert "cron_expr" in row["last_error"]


async def test_schedules_are_paged_by_name(conn: Conn) -> None:
    for name in "cab":
        await declare(conn, name)
    first, cursor = await cron.page(conn, limit=2)
    assert [row["name"] for row in first] == ["a", "b"]
    rest, end = await cron.page(conn, limit=2, cursor=cursor)
    assert [row["name"] for row in rest] == ["c"]
    assert end is None
    assert [fire.minute for fire in first[0]["next_fires"]] == [5, 10, 15, 20, 25]
    assert first[0]["description"]


async def test_actions_on_an_unknown_schedule_fail_with_not_found(conn: Conn) -> None:
    for action in (cron.get, cron.pause, cron.resume, cron.trigger):
        with pytest.raises(NotFound, match="'nothing'"):
            await action(conn, "nothing")
    with pytest.raises(ValidationError):
        await cron.page(conn, cursor="%%%")


async def states(conn: Conn) -> dict[str, str]:
    """Return the state of each schedule."""
    rows, _cursor = await cron.page(conn, retired=True)
    return {row["name"]: row["state"] for row in rows}


async def test_schedules_continue_after_the_clock_jumped_forward_and_back(conn: Conn) -> None:
    await declare(conn, "fired")
    await declare(conn, "declared")
    year = timedelta(days=365)
    await conn.execute("UPDATE awa.cron_jobs SET declared_at = %s", [NOON])
    assert await cron.fire_due(conn, NOON + year) == 2
    await conn.execute(
        "UPDATE awa.cron_jobs SET last_tick_at = NULL, declared_at = %s WHERE name = 'declared'",
        [NOON + year],
    )
    assert await cron.fire_due(conn, minutes(6)[0]) == 0
    assert await cron.follow_clock(conn, minutes(6)[0]) == 2
    assert await cron.follow_clock(conn, minutes(6)[0]) == 0
    assert await cron.fire_due(conn, minutes(9.9)[0]) == 0
    assert await cron.fire_due(conn, minutes(10)[0]) == 2
    assert (await cron.get(conn, "fired"))["next_fire_at"] == minutes(15)[0]


async def test_small_correction_of_the_clock_fires_no_tick_twice(conn: Conn) -> None:
    await declare(conn)
    await conn.execute("UPDATE awa.cron_jobs SET declared_at = %s", [NOON])
    assert await cron.fire_due(conn, minutes(5)[0]) == 1
    assert await cron.follow_clock(conn, minutes(4.5)[0]) == 0
    assert await cron.fire_due(conn, minutes(5)[0]) == 0
