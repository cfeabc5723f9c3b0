"""The conversion from the canonical storage to lanes keeps all jobs, or changes nothing."""

from collections.abc import AsyncIterator
from datetime import timedelta
from typing import Any

import pytest
from psycopg import AsyncConnection

from awa.batch.submit import control
from awa.batch.submit.submit import submit
from awa.core.db.convert import Converted, convert_to_lanes
from awa.core.db.migrate import check_schema, migrate, storage_of
from awa.core.errors import Conflict, DatabaseError
from awa.queues import service as queues
from tests.fixtures.engine import World
from tests.fixtures.history import record
from tests.rules import kit as rules

ALL = (
    "SELECT id, state, queue, priority, kind, attempt, args::text, tags, metadata, errors FROM "
    "awa.jobs ORDER BY id"
)
STALE_S = 30.0
GONE = "UPDATE awa.runtimes SET state = 'stopped', ended_at = clock_timestamp()"


@pytest.fixture
async def canonical(empty_database_url: str) -> AsyncIterator[World]:
    async with await AsyncConnection.connect(empty_database_url, autocommit=True) as conn:
        await migrate(conn, "canonical")
        yield await World.on(conn)


async def fill(world: World) -> None:
    """Create jobs in all places except those of running jobs."""
    await world.enqueue(12)
    await world.enqueue(3, queue="other", priority=1)
    await world.enqueue(run_at=await world.now(later_s=3600))
    jobs = await world.claim(limit=8)
    await world.finish(jobs[:3])
    await world.finish(jobs[3:4], "failed")
    await world.finish(jobs[4:5], "retried", delay_s=60.0)
    await world.finish(jobs[5:], "returned")
    await world.conn.execute(GONE)


async def rows(world: World, statement: str = ALL) -> list[Any]:
    return await (await world.conn.execute(statement)).fetchall()


async def test_conversion_keeps_rules_and_their_jobs(canonical):
    jobs = await canonical.enqueue(3)
    hold = await rules.create(canonical, "hold", kind="k")
    await rules.serve(canonical)
    await canonical.conn.execute(
        "SELECT awa.create_rule('hold', '{}', '{\"tag\": \"x\"}',"
        " expires_at => now() + '1 h');"
        "SET LOCAL session_replication_role = replica;"  # a trigger refuses a time in the past
        "UPDATE awa.rules SET expires_at = clock_timestamp() WHERE filter ? 'tag'"
    )
    operation = await submit(canonical.conn, "cancel", {"kind": "k"}, {}, hold_jobs=True)
    await control.cancel(canonical.conn, operation["id"])
    await canonical.conn.execute(GONE)
    tables = [f"TABLE awa.{name} ORDER BY 1, 2" for name in ("rules", "rule_events", "rule_jobs")]
    before = [await rows(canonical, table) for table in tables]
    await convert_to_lanes(canonical.conn, stale_s=STALE_S)
    assert [await rows(canonical, table) for table in tables] == before
    lanes = await World.on(canonical.conn)
    assert await rules.take_ids(lanes) == []
    await rules.end(lanes, hold)
    assert await rules.take_ids(lanes) == jobs


async def test_conversion_keeps_every_job(canonical: World) -> None:
    await fill(canonical)
    before = await rows(canonical)
    done = await convert_to_lanes(canonical.conn, stale_s=STALE_S)
    states = {"available": 10, "completed": 3, "failed": 1, "retryable": 1, "scheduled": 1}
    assert done == Converted(16, states)
    assert await rows(canonical) == before
    assert await storage_of(canonical.conn) == "lanes"
    await check_schema(canonical.conn)
    assert await rows(canonical, "SELECT nspname FROM pg_namespace WHERE nspname LIKE 'awa%'") == [
        ("awa",)
    ]


async def test_conversion_keeps_the_rights_of_roles(canonical: World) -> None:
    await canonical.conn.execute("""
        SELECT awa.grant_role('pg_monitor', 'viewer'), awa.grant_role('pg_checkpoint', 'viewer');
        REVOKE USAGE ON SCHEMA awa FROM pg_checkpoint""")
    await canonical.conn.execute(GONE)
    await convert_to_lanes(canonical.conn, stale_s=STALE_S)
    assert await canonical.fetch("""
        SELECT has_table_privilege('pg_monitor', 'awa.jobs', 'SELECT'),
               has_schema_privilege('pg_checkpoint', 'awa', 'USAGE')""") == (True, False)


async def test_conversion_keeps_what_the_leader_has_recorded(canonical: World) -> None:
    for minutes in (2, 1):
        at = await canonical.now() - timedelta(minutes=minutes)
        await record(canonical.conn, at, completed=3, waiting=4)
    await canonical.conn.execute(GONE)
    names = ("activity", "activity_history", "backlog_history", "queue_paces", "kind_paces")
    tables = [f"SELECT * FROM awa.{name} t ORDER BY t" for name in names]
    before = [await rows(canonical, table) for table in tables]
    await convert_to_lanes(canonical.conn, stale_s=STALE_S)
    assert [await rows(canonical, table) for table in tables] == before
    await record(canonical.conn, await canonical.now(), completed=1)
    week = "SELECT sum(completed) FROM awa.activity_history WHERE scope = 'all' AND step_s = 3600"
    assert await canonical.fetch(week) == (7,)


async def test_conversion_keeps_the_statistics_of_queues(canonical: World) -> None:
    await fill(canonical)

    async def sums() -> list[dict[str, Any]]:
        rows = await queues.stats(canonical.conn)
        return [{k: row[k] for k in ("queue", "completed", "failed", "available")} for row in rows]

    before = await sums()
    assert [row["completed"] for row in before] == [3, 0]
    await convert_to_lanes(canonical.conn, stale_s=STALE_S)
    assert await sums() == before


async def test_converted_jobs_run_in_their_previous_order(canonical: World) -> None:
    await fill(canonical)
    waiting = [
        id_
        for (id_,) in await rows(
            canonical,
            "SELECT job_id FROM awa.ready_entries r JOIN awa.lanes l USING (lane_id)"
            " WHERE claim_id IS NULL AND queue = 'default' ORDER BY lane_seq",
        )
    ]
    await convert_to_lanes(canonical.conn, stale_s=STALE_S)
    there = await World.on(canonical.conn)
    (new,) = await there.enqueue()
    claimed = await there.claim()
    assert [job.job_id for job in claimed] == [*waiting, new]
    await there.finish(claimed)
    await there.move(await there.enqueue(2), "other")
    assert len(await there.claim(queue="other")) == 5


async def test_conversion_is_refused_while_workers_run(canonical: World) -> None:
    await canonical.enqueue(2)
    with pytest.raises(Conflict, match="processes: 1"):
        await convert_to_lanes(canonical.conn, stale_s=STALE_S)
    await canonical.claim(limit=1)
    await canonical.conn.execute(GONE)
    with pytest.raises(Conflict, match="jobs: 1"):
        await convert_to_lanes(canonical.conn, stale_s=STALE_S)
    assert await storage_of(canonical.conn) == "canonical"


async def test_schema_with_lanes_is_not_converted(empty_database_url: str) -> None:
    async with await AsyncConnection.connect(empty_database_url, autocommit=True) as conn:
        await migrate(conn, "lanes")
        with pytest.raises(Conflict, match="lanes"):
            await convert_to_lanes(conn, stale_s=STALE_S)


async def test_different_counts_roll_the_conversion_back(
    canonical: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    from awa.core.db import run

    await fill(canonical)
    before = await rows(canonical)
    script = run.script

    async def lose_one(conn: Any, name: str) -> None:
        await script(conn, name)
        if name == "db/carry_over":
            await conn.execute("DELETE FROM awa.deferred_jobs WHERE state = 'retryable'")

    monkeypatch.setattr(run, "script", lose_one)
    with pytest.raises(DatabaseError, match="retryable/default/k: 1 before, 0 after"):
        await convert_to_lanes(canonical.conn, stale_s=STALE_S)
    assert await rows(canonical) == before
    assert await storage_of(canonical.conn) == "canonical"
    await check_schema(canonical.conn)


async def test_conversion_does_not_drop_a_view_of_the_application(canonical: World) -> None:
    await canonical.conn.execute(GONE)
    await canonical.conn.execute("CREATE VIEW public.backlog AS SELECT id FROM awa.jobs")
    with pytest.raises(Conflict, match="backlog"):
        await convert_to_lanes(canonical.conn, stale_s=STALE_S)
