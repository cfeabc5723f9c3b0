"""Enqueueing through the coordinator of Citus.

The stand-in can't delegate, so its coordinator holds the shard. test_fleet_servers.py has nodes.
"""

import asyncio
import json
from typing import Any

import psycopg
import pytest

import awa
from awa.apps.maintenance import rounds
from awa.core.engine.working import idle
from awa.core.fleet.coordinator import set_up
from tests.apps.fleet.conftest import CITUS, Mail, sql
from tests.fixtures.commands import Awa
from tests.fixtures.waiting import eventually

COORDINATOR = f"""{CITUS.format(0)};
    ALTER TABLE orders ADD tenant bigint;
    ALTER TABLE pg_dist_partition ADD partkey text DEFAULT 'tenant';
    ALTER TABLE pg_dist_shard ADD shardminvalue text DEFAULT 0, ADD shardmaxvalue text DEFAULT 9;
    UPDATE pg_dist_placement SET groupid = 0;
    CREATE TABLE pg_catalog.pg_dist_object (classid oid, objid oid, colocationid int);
    CREATE FUNCTION pg_catalog.worker_hash(bigint) RETURNS int RETURN $1;
    CREATE FUNCTION pg_catalog.column_to_column_name(regclass, text) RETURNS text RETURN $2;
    CREATE FUNCTION pg_catalog.create_distributed_function(
        regprocedure, text, colocate_with text, force_delegation boolean) RETURNS void
    BEGIN ATOMIC INSERT INTO pg_dist_object VALUES ('pg_proc'::regclass, $1, 1); END
"""


@pytest.fixture
async def receipt(fleet: awa.Fleet) -> Any:
    """A task of a fleet whose database `eu` is a coordinator that is set up."""
    await sql(fleet["eu"], COORDINATOR)
    async with fleet["eu"].connection() as conn:
        await set_up(conn, "orders", fleet._databases)

    @fleet.task
    async def receipt(n: int) -> None: ...

    return receipt


async def test_jobs_belong_to_the_transaction_and_duplicates_return_their_holder(
    fleet: awa.Fleet, receipt: Any, database_url: str
) -> None:
    async with await psycopg.AsyncConnection.connect(database_url) as conn:
        task = receipt.options(connection=conn, key=1)
        await task.enqueue(0)
        await conn.rollback()
        jobs = await task.enqueue_many([(1,), (2,)])
        unique = task.options(unique_opts={"on_conflict": "ignore"})
        jobs.append(await unique.options(delay=60).enqueue(3))
        duplicate = await unique.enqueue(3)
        with pytest.raises(awa.UniqueConflict):
            await task.options(unique_opts={"on_conflict": "reject"}).enqueue(3)
    assert (duplicate.insertion, duplicate) == ("ignored", await fleet.get_job(jobs[2].id))
    stored = await sql(fleet["eu"], "SELECT array_agg(id ORDER BY args ->> 'n') FROM awa.jobs")
    assert stored == [job.id for job in jobs]


async def test_enqueue_never_notifies(receipt: Any, fleet: awa.Fleet, conn: Any) -> None:
    await conn.execute("LISTEN awa_ready; SELECT awa.mark_idle(''), awa.mark_idle('default')")
    async with fleet["eu"].connection() as other:
        for options in ({}, {"delay": 1}, {"concurrency_key": "k"}):
            async with other.transaction():
                await receipt.options(connection=other, key=1, **options).enqueue_many([(1,), (2,)])
        await other.execute("NOTIFY awa_ready, 'last'")
    assert [one.payload async for one in conn.notifies(stop_after=1)] == ["last"]


async def test_idle_worker_and_leader_find_jobs_without_a_notification(
    receipt: Any, fleet: awa.Fleet, conn: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    asleep, wait = set(), idle.Sleeper._wait_for_notification

    async def noting(sleeper: idle.Sleeper, at_most_s: float) -> None:
        asleep.add(sleeper.name)
        await wait(sleeper, at_most_s)

    monkeypatch.setattr(idle.Sleeper, "_wait_for_notification", noting)
    monkeypatch.setattr(idle, "ANNOUNCED_SLEEP_S", 3600.0)
    monkeypatch.setattr(rounds, "QUIET_INTERVAL_S", 3600.0)
    monkeypatch.setattr(rounds, "POLL_POLICY", idle.PollPolicy(3, 1, 0.01))
    await fleet["eu"].start([("default", 1)])
    await eventually(lambda: asleep >= {"default", rounds.LEADER_QUEUE})
    for delay in (None, 0.2):
        job = await receipt.options(connection=conn, key=1, delay=delay).enqueue(1)
        await fleet.result(job.id, timeout=60)


async def test_job_is_refused_on_a_node_without_its_shard_or_outside_the_fleet(
    receipt: Any, fleet: awa.Fleet, conn: Any
) -> None:
    with pytest.raises(awa.ValidationError, match="distribution column"):
        await receipt.options(connection=conn, key="acme").enqueue(1)
    for change, reason in {
        "UPDATE awa.fleet_members SET name = name || '2'": "node that isn't in the fleet",
        "DROP FUNCTION awa.enqueue_routed": "node that isn't in the fleet",
        "UPDATE pg_dist_placement SET groupid = 1": "didn't pass the job on",
    }.items():
        await conn.execute(change)
        with pytest.raises(awa.Conflict, match=reason):
            await receipt.options(connection=conn, key=1).enqueue(1)
    assert await sql(fleet["eu"], "SELECT count(*) FROM awa.jobs") == 0


async def test_coordinator_without_a_schema_explains_each_step(
    fleet: awa.Fleet,
    urls: dict[str, str],
    empty_database_url: str,
    bare: Awa,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    @fleet.task
    async def receipt() -> None: ...

    async def setup(table: str) -> str:
        words = "citus", "setup", table, "--coordinator", empty_database_url
        ran = await asyncio.to_thread(bare, *words)
        return ran.err if ran.code else ran.out

    assert "AWA_DATABASES" in await setup("orders")
    monkeypatch.setenv("AWA_DATABASES", json.dumps(urls))
    assert "isn't the coordinator" in await setup("orders")
    async with awa.AsyncClient(empty_database_url) as client, client.connection() as conn:
        await conn.execute(f"{COORDINATOR}; UPDATE pg_dist_placement SET groupid = 1")
        for refused in (
            client.insert(Mail()),
            client.insert_many([Mail()]),
            receipt.options(connection=conn, key=1).enqueue(),
        ):
            with pytest.raises(awa.AwaError, match="awa citus setup") as caught:
                await refused
            assert "awa migrate" not in str(caught.value)
        for command in ("doctor", "status"):
            ran = await asyncio.to_thread(bare, "--database-url", empty_database_url, command)
            assert "coordinator of Citus" in ran.out + ran.err
        assert "schema-based" in await setup("acme.orders")
        assert "node1:5432" in await setup("orders")
        await sql(fleet["eu"], CITUS.format(1))
        assert "orders.tenant (bigint)" in await setup("orders")
        with pytest.raises(awa.ValidationError, match="key"):
            await receipt.options(connection=conn).enqueue()


def test_doctor_reports_a_migrated_coordinator(bare: Awa, database_url: str) -> None:
    with psycopg.connect(database_url) as conn:
        conn.execute(COORDINATOR)
    ran = bare("--database-url", database_url, "--json", "doctor")
    assert (ran.code, "citus_coordinator_migrated" in ran.out) == (1, True)


async def test_enqueue_survives_a_change_of_the_shard_count(receipt: Any, conn: Any) -> None:
    # Citus updates the function's colocation only on the coordinator. Here, the function stands
    # for the node, and is recognised by its search path.
    await conn.execute("""
        SET allow_system_table_mods = on;
        UPDATE pg_dist_partition SET colocationid = 7 WHERE colocationid = 1;
        ALTER TABLE pg_dist_object RENAME TO objects;
        CREATE VIEW pg_catalog.pg_dist_object AS
        SELECT classid, objid, CASE current_schema WHEN 'pg_catalog' THEN 1 ELSE 7 END colocationid
          FROM objects""")
    assert (await receipt.options(connection=conn, key=1).enqueue(1)).state == "available"


async def test_table_of_the_fleet_must_be_colocated_with_that_of_the_setup(
    receipt: Any, fleet: awa.Fleet, conn: Any
) -> None:
    fleet._members.citus_table = "orders"
    await receipt.options(connection=conn, key=1).enqueue(1)
    fleet._members.citus_table = "acme.orders"
    with pytest.raises(awa.Conflict, match=r"awa citus setup acme\.orders"):
        await receipt.options(connection=conn, key=1).enqueue(1)
