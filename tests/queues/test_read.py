"""Queues, kinds and runtimes as the console shows them, compared with awa.jobs."""

from collections import Counter
from datetime import datetime
from typing import Any

import pytest

from awa.core.engine.maintaining import statistics_task
from awa.core.engine.observing import statistics
from awa.core.engine.working import runtimes
from awa.core.errors import NotFound, ValidationError
from awa.core.units.formatting import STATES, Count
from awa.monitoring.figures import kinds
from awa.queues import rates
from awa.queues import read as queues
from awa.queues import service as queues_service
from tests.fixtures.engine import World


async def by_force(world: World, column: str) -> dict[str, Counter[str]]:
    query = f"SELECT {column}, state, count(*) FROM awa.jobs GROUP BY 1, 2"
    cursor = await world.conn.execute(query.encode())
    found: dict[str, Counter[str]] = {}
    for name, state, jobs in await cursor.fetchall():
        found.setdefault(name, Counter())[state] = jobs
    return found


def states(counts: dict[str, Count]) -> dict[str, int]:
    return {state: count.jobs for state, count in counts.items() if count.jobs}


async def test_queue_depths_agree_with_the_view_of_all_jobs(mixed: World) -> None:
    await statistics_task.run_once(mixed.conn, await mixed.now(later_s=60))
    rows, cursor = await queues.page(mixed.conn)
    assert cursor is None
    assert [row["queue"] for row in rows] == ["a", "b", "c", "late", "owed"]
    wanted = await by_force(mixed, "queue")
    for row in rows:
        assert states(row["depth"]) == dict(wanted[row["queue"]]), row["queue"]
        assert all(count.exact for state, count in row["depth"].items() if state != "completed")
        by_priority = sum(count.jobs for count in row["by_priority"].values())
        assert by_priority == row["depth"]["available"].jobs


async def test_queue_shows_its_oldest_waiting_job(mixed: World) -> None:
    (oldest,) = await mixed.fetch(
        "SELECT min(ready_at) FROM awa.jobs WHERE queue = 'a' AND state = 'available'"
    )
    row = await queues.detail(mixed.conn, "a")
    assert row["oldest_available_at"] == oldest
    assert row["oldest_available_age_s"] >= 0


async def test_queues_are_paged_and_searched_by_name(world: World) -> None:
    names = ["Alpha", "beta", "Beta 2", "gamma", "новая"]
    for name in names:
        await world.enqueue(1, name)
    await world.enqueue(1, "later", run_at=await world.now(later_s=60))
    await world.pause("configured")
    seen: list[str] = []
    cursor = None
    while True:
        rows, cursor = await queues.page(world.conn, limit=2, cursor=cursor)
        seen += [row["queue"] for row in rows]
        if cursor is None:
            break
    assert sorted(seen) == sorted([*names, "later", "configured"])
    assert seen == [row["queue"] for row in (await queues.page(world.conn))[0]]
    found, _ = await queues.page(world.conn, search=" BETA")
    assert {row["queue"] for row in found} == {"beta", "Beta 2"}
    with pytest.raises(ValidationError):
        await queues.page(world.conn, cursor="!")


async def test_queue_shows_its_pause_its_workers_and_its_operations(world: World) -> None:
    await world.enqueue(1, "a")
    other = await World.on(world.conn)
    await runtimes.stop(world.conn, other.runtime_id)
    await world.conn.execute(
        "UPDATE awa.runtimes SET queues = '{\"a\": 50}' WHERE id = %s", (world.runtime_id,)
    )
    await world.conn.execute(
        "INSERT INTO awa.batch_operations (op_kind, filter, spec, state) VALUES"
        " ('move_queue', '{\"queue\": \"a\"}', '{\"queue\": \"z\"}', 'completed'),"
        " ('move_queue', '{\"kind\": \"a\"}', '{\"queue\": \"z\"}', 'completed')"
    )
    await queues_service.pause(world.conn, "a", "ada")
    row = await queues.detail(world.conn, "a")
    assert (row["paused"], row["paused_by"]) == (True, "ada")
    assert (row["workers"], row["slots"]) == (1, 50)
    assert [one["id"] for one in row["runtimes"]] == [world.runtime_id]
    assert [one["filter"] for one in row["operations"]] == [{"queue": "a"}]
    assert len(row["series"]) == 60
    with pytest.raises(NotFound):
        await queues.detail(world.conn, "nothing")


async def test_rates_of_a_queue_include_its_idle_intervals(world: World) -> None:
    await world.enqueue()
    await world.conn.execute("""
        INSERT INTO awa.activity
        SELECT date_trunc('minute', now()) - ago::interval, scope, name, 10, 0, 0, 0, 40, 0, 0, 0,
               '{}', '{}'
          FROM (VALUES ('10 s', 'all', ''), ('20 s', 'all', ''), ('20 s', 'queue', 'default'))
               v(ago, scope, name)""")
    series = (await queues.detail(world.conn, "default"))["series"]
    assert {minute["failed_per_s"] for minute in series} == {None, 2.0}


FRESH = statistics.Freshness(1.0, 60.0)


@pytest.mark.parametrize(
    ("waiting", "noted", "fresh", "empty_in_s", "trend"),
    [
        (600, {"arrived": 60, "started": 660}, FRESH, 60.0, "shrinking"),
        (600, {"arrived": 660, "started": 60}, FRESH, None, "growing"),
        (600, {"arrived": 600, "started": 601}, FRESH, None, "steady"),
        (600, {}, FRESH, None, "steady"),
        (0, {"arrived": 60, "started": 60}, FRESH, 0.0, "empty"),
        (600, {"started": 60}, statistics.Freshness(None, 0), None, "unknown"),
        (600, {"started": 60}, statistics.Freshness(500.0, 60), None, "unknown"),
    ],
)
def test_time_until_a_queue_is_empty_is_known_only_if_its_backlog_shrinks(
    waiting: int, noted: dict[str, Any], fresh: statistics.Freshness, empty_in_s: float, trend: str
) -> None:
    shown = rates.flow(waiting, noted, fresh, noted.get("started", 0) / 60)
    assert (shown["empty_in_s"], shown["trend"]) == (empty_in_s, trend)
    assert (shown["rate_in_per_s"] is None) == (trend == "unknown")


async def test_counts_by_kind_agree_with_the_view_of_all_jobs(mixed: World) -> None:
    await statistics_task.run_once(mixed.conn, await mixed.now(later_s=60))
    rows, cursor, *_ = await kinds.listing(mixed.conn)
    assert cursor is None
    assert [row["kind"] for row in rows] == ["k", "late", "mail", "sms"]
    wanted = await by_force(mixed, "kind")
    for row in rows:
        assert list(row["counts"]) == list(STATES)
        assert states(row["counts"]) == dict(wanted[row["kind"]]), row["kind"]
    assert [row["queues"] for row in rows if row["kind"] == "sms"] == [["a", "b", "c"]]


async def test_kinds_are_paged_and_searched_by_name(mixed: World) -> None:
    first, cursor, *_ = await kinds.listing(mixed.conn, limit=3)
    rest, end, *_ = await kinds.listing(mixed.conn, limit=3, cursor=cursor)
    assert [row["kind"] for row in (*first, *rest)] == ["k", "late", "mail", "sms"]
    assert end is None
    assert [row["kind"] for row in (await kinds.listing(mixed.conn, search="MA"))[0]] == ["mail"]


async def test_runtimes_show_their_running_jobs_and_missed_heartbeats(world: World) -> None:
    silent = await World.on(world.conn)
    ended = await World.on(world.conn)
    await world.enqueue(5)
    await world.claim(3)
    await silent.claim(2)
    await runtimes.stop(world.conn, ended.runtime_id)
    await world.conn.execute(
        "UPDATE awa.runtimes SET heartbeat_at = heartbeat_at - interval '20 s' WHERE id = %s",
        (silent.runtime_id,),
    )
    rows, _ = await runtimes.page(world.conn)
    seen = {row["id"]: (row["holds"], row["stale"], row["holds_exact"]) for row in rows}
    assert seen == {world.runtime_id: (3, False, True), silent.runtime_id: (2, True, True)}
    everyone: list[Any] = []
    cursor = None
    while True:
        rows, cursor = await runtimes.page(world.conn, limit=1, cursor=cursor, include_ended=True)
        everyone += [row["id"] for row in rows]
        if cursor is None:
            break
    assert everyone == [ended.runtime_id, silent.runtime_id, world.runtime_id]
    for wrong in ("x", "MjAyNg", "MjAyNi0wMS0wMSAxMg"):
        with pytest.raises(ValidationError):
            await runtimes.page(world.conn, cursor=wrong)


async def test_leader_is_shown_until_its_lease_expires(world: World) -> None:
    assert await runtimes.leader(world.conn) is None
    await world.fetch("SELECT held FROM awa.take_lease('maintenance', %s, 300)", world.runtime_id)
    leader = await runtimes.leader(world.conn)
    assert leader is not None
    assert leader["id"] == world.runtime_id
    assert 0 < leader["lease_left_s"] <= 300
    (row,) = (await runtimes.page(world.conn))[0]
    assert row["is_leader"]
    assert isinstance(row["started_at"], datetime)


async def test_silent_worker_does_not_count_while_there_is_no_leader(world: World) -> None:
    await world.enqueue(1, "email")
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"email": 4}'""")
    assert (await queues.detail(world.conn, "email"))["workers"] == 1
    await world.conn.execute("UPDATE awa.runtimes SET heartbeat_at = now() - interval '1 hour'")
    assert (await queues.detail(world.conn, "email"))["workers"] == 0
