"""Restore: a dump restored into another cluster loses no job and runs no job twice.

The tests use pg_dump, pg_restore and a second cluster. Transaction ids start low there, so the
transaction ids that the store has recorded have no meaning.
"""

from contextvars import ContextVar
from pathlib import Path

import psycopg
import pytest
from psycopg import AsyncConnection
from psycopg import errors as pg

from awa import before_enqueue
from awa.core.db import run
from awa.core.db.migrate import migrate
from awa.core.errors import DatabaseError
from awa.embedded.binaries import PostgresBinaries, find_binaries
from awa.embedded.postgres import Server
from awa.monitoring.diagnosing.installation import examine
from awa.testing import drain
from awa.toolkit import history
from tests.fixtures.engine import World
from tests.fixtures.history import record
from tests.fixtures.restores import all_waiting_are_served_once, carry_over
from tests.workflows.documents import Document
from tests.workflows.shop import open_shop
from tests.workflows.windows import paid, under_way, with_batch

AGED_BY = 500


@pytest.fixture
def binaries(server_version: int, pg_binaries: PostgresBinaries | None) -> PostgresBinaries:
    """PostgreSQL programs of the same version as the server."""
    found = pg_binaries or find_binaries()
    if found.major != server_version or not found.program("pg_dump").exists():
        pytest.skip("no pg_dump of the server's version is here")
    return found


@pytest.fixture
def young_url(own_server: Server, binaries: PostgresBinaries) -> str:
    """An empty database of a cluster in which few transactions have run."""
    assert own_server.binaries.major == binaries.major
    return own_server.url()


@pytest.fixture
async def aged(world: World) -> World:
    """A world whose transaction ids are far above those of a new cluster."""
    for _ in range(AGED_BY):
        await world.fetch("SELECT pg_current_xact_id()")
    return world


async def restored(url: str) -> World:
    """Migrate the restored database, which repairs it, and return a world for it."""
    conn = await AsyncConnection.connect(url, autocommit=True)
    await migrate(conn)
    assert await run.rows(conn, "monitoring/schema_drift") == []
    return await World.on(conn)


@pytest.mark.long
@pytest.mark.lanes
async def test_restore_into_a_new_cluster_loses_no_job_and_runs_none_twice(
    aged: World, young_url: str, binaries: PostgresBinaries, tmp_path: Path, database_url: str
) -> None:
    await scatter(aged, database_url)
    await record(aged.conn, await aged.now(later_s=-300), completed=3)
    before = await aged.audit()
    carry_over(binaries, database_url, young_url, tmp_path / "dump")
    there = await restored(young_url)
    await all_waiting_are_served_once(there, before)
    assert (await history.kind_totals(there.conn, history.WEEK))["k"]["completed"] == 3
    await there.conn.close()


async def test_restore_into_an_older_cluster_loses_no_job_and_runs_none_twice(
    young_url: str, empty_database_url: str, binaries: PostgresBinaries, tmp_path: Path
) -> None:
    """Transaction ids are higher there.

    Only the name of the cluster shows that this is a restore.
    """
    async with await AsyncConnection.connect(young_url, autocommit=True) as conn:
        await migrate(conn)
        here = await World.on(conn)
        await scatter(here, young_url)
        before = await here.audit()
    carry_over(binaries, young_url, empty_database_url, tmp_path / "dump")
    there = await restored(empty_database_url)
    await all_waiting_are_served_once(there, before)
    await there.conn.close()


@pytest.mark.lanes
async def test_restore_within_one_cluster_loses_no_job_and_runs_none_twice(
    world: World,
    binaries: PostgresBinaries,
    tmp_path: Path,
    database_url: str,
    empty_database_url: str,
) -> None:
    """Transaction ids keep their meaning, so nothing needs a repair."""
    await scatter(world, database_url)
    before = await world.audit()
    carry_over(binaries, database_url, empty_database_url, tmp_path / "dump")
    there = await restored(empty_database_url)
    assert await there.fetch("SELECT trusted_from FROM awa.ring") == (0,)
    await all_waiting_are_served_once(there, before)
    await there.conn.close()


@pytest.mark.long
async def test_restored_window_keeps_its_limit_and_its_order(
    aged: World, binaries: PostgresBinaries, tmp_path: Path, database_url: str, young_url: str
) -> None:
    in_order = {"concurrency_key": "key", "sequential": True}
    async with open_shop(database_url, aged.conn) as shop:
        with_batch(shop).options = in_order
        job = await shop.started(shop.batch, 5)
        await shop.charge.options(**in_order).enqueue(10)
    carry_over(binaries, database_url, young_url, tmp_path / "dump")
    there = await restored(young_url)
    async with there.conn, open_shop(young_url, there.conn) as shop:
        await drain(with_batch(shop).client, "default")
        assert await under_way(shop) == [0, 1, 10]
        assert await shop.result(job) == paid(5)
        assert shop.ran == [f"charge {n}" for n in (0, 1, 10, 2, 3, 4)]


async def test_restored_keys_and_scopes_keep_jobs_apart(
    aged: World, binaries: PostgresBinaries, tmp_path: Path, database_url: str, young_url: str
) -> None:
    tenant = ContextVar("tenant", default="acme")
    before_enqueue(lambda: {"tenant": tenant.get()}, scope=["tenant"])
    unique = {"unique_opts": {"on_conflict": "ignore"}, "queue": "unserved"}
    async with open_shop(database_url, aged.conn) as shop:
        document = Document(shop, "child")
        _, retry = await document.end_first("retry")
        second = await shop.started(document.index, 2)
        await retry()
        await shop.lead()
        holder = await shop.charge.options(**unique).enqueue(1)
    carry_over(binaries, database_url, young_url, tmp_path / "dump")
    there = await restored(young_url)
    async with there.conn, open_shop(young_url, there.conn) as shop:
        document = Document(shop, "child")
        assert await document.versions() == []
        await shop.client.signal(second, "go")
        assert await document.versions() == [2, 1]
        assert (await shop.charge.options(**unique).enqueue(1)).id == holder.id
        with tenant.set("globex"):
            assert (await shop.charge.options(**unique).enqueue(1)).id != holder.id


@pytest.mark.long
@pytest.mark.lanes
async def test_restored_store_supports_all_operations(
    aged: World, young_url: str, binaries: PostgresBinaries, tmp_path: Path, database_url: str
) -> None:
    """New jobs, late commits, moves, rescue, rotation and pruning."""
    await scatter(aged, database_url)
    places = await aged.audit()
    running = [id_ for id_, place in places.items() if place.state == "running"]
    carry_over(binaries, database_url, young_url, tmp_path / "dump")
    there = await restored(young_url)
    other = await World.on(await AsyncConnection.connect(young_url, autocommit=True))
    async with other.conn.transaction():
        (late,) = await other.enqueue()
        (new,) = await there.enqueue()
        first = await there.claim_ids(limit=1)
        assert await there.move(first) == {}
    owed = [id_ for id_, place in places.items() if place.state == "available"][-1:]
    await there.move(owed, "third")
    assert (await there.rescue(stale_after_s=-1.0)).attempts_rescued == len(running) + 1
    await there.conn.execute("UPDATE awa.runtimes SET state = 'alive'")
    assert {late, new} <= set(await there.claim_ids())
    assert await there.claim_ids(queue="third") == owed
    assert await there.rotate() == "rotated"
    assert await there.prune() == "pruned"
    await there.audit()
    await other.conn.close()
    await there.conn.close()


@pytest.mark.long
@pytest.mark.lanes
async def test_partly_pruned_slot_can_be_pruned_after_a_restore(
    aged: World, young_url: str, binaries: PostgresBinaries, tmp_path: Path, database_url: str
) -> None:
    """The id of the transaction that retired the slot has no meaning in the new cluster."""
    jobs = await aged.enqueue(2)
    assert await aged.rotate() == "rotated"
    assert await aged.prune_step() == "more"
    carry_over(binaries, database_url, young_url, tmp_path / "dump")
    there = await restored(young_url)
    assert await there.prune() == "pruned"
    assert await there.claim_ids() == jobs
    await there.audit()
    await there.conn.close()


@pytest.mark.lanes
async def test_claim_is_rejected_after_a_restore_until_the_store_is_migrated(
    aged: World, young_url: str, binaries: PostgresBinaries, tmp_path: Path, database_url: str
) -> None:
    """A claim notices that transaction ids have gone backwards.

    Without the check it would lose jobs.
    """
    await aged.enqueue(3)
    assert await aged.rotate() == "rotated"
    carry_over(binaries, database_url, young_url, tmp_path / "dump")
    async with await AsyncConnection.connect(young_url, autocommit=True) as conn:
        there = await World.on(conn)
        with pytest.raises(DatabaseError, match="backwards") as refusal:
            await there.claim()
        assert "awa migrate" in str(refusal.value.hint)
        assert await migrate(conn) == []
        assert len(await there.claim()) == 3


@pytest.mark.long
async def test_recovery_after_a_restore_happens_once(
    aged: World, young_url: str, binaries: PostgresBinaries, tmp_path: Path, database_url: str
) -> None:
    await aged.enqueue(3)
    carry_over(binaries, database_url, young_url, tmp_path / "dump")
    there = await restored(young_url)
    assert await there.fetch("SELECT awa.recover_after_restore()") == (False,)
    assert await there.fetch("SELECT awa.was_restored()") == (False,)
    await there.conn.close()


async def test_doctor_reports_a_restore_until_it_is_repaired(world: World) -> None:
    await world.conn.execute("UPDATE awa.ring SET system_identifier = 1")
    assert "restored" in [finding.code for finding in await examine(world.conn)]
    await migrate(world.conn)
    assert "restored" not in [finding.code for finding in await examine(world.conn)]


async def test_store_in_its_own_cluster_does_not_count_as_restored(world: World) -> None:
    await world.enqueue()
    assert await world.fetch("SELECT awa.was_restored()") == (False,)
    assert await world.fetch("SELECT awa.recover_after_restore()") == (False,)
    assert await world.fetch("SELECT trusted_from FROM awa.ring") == (0,)


async def test_restore_check_needs_no_special_privileges(world: World) -> None:
    """An ordinary role may run everything that the check needs."""
    await world.enqueue()
    async with world.rolled_back():
        await world.conn.execute("CREATE ROLE ordinary")
        await world.conn.execute("GRANT USAGE ON SCHEMA awa TO ordinary")
        await world.conn.execute(
            "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA awa TO ordinary"
        )
        await world.conn.execute("GRANT USAGE, SELECT ON ALL SEQUENCES IN SCHEMA awa TO ordinary")
        await world.conn.execute("SET LOCAL ROLE ordinary")
        try:
            assert await world.fetch("SELECT awa.was_restored()") == (False,)
        except pg.InsufficientPrivilege as refused:
            pytest.fail(f"an ordinary role cannot: {refused}")


async def scatter(world: World, url: str) -> None:
    """Add jobs in all states and situations.

    Among them are skipped, late, running, scheduled, ended and moved jobs, in two slots.
    """
    async with await AsyncConnection.connect(url, autocommit=True) as conn:
        other = await World.on(conn)
        ids = await world.enqueue(20)
        await world.enqueue(3, run_at=await world.now(later_s=3600))
        jobs = await world.claim(limit=6)
        await world.finish(jobs[:1])
        await world.finish(jobs[1:2], "failed")
        await world.finish(jobs[2:3], "retried", delay_s=3600.0)
        await world.finish(jobs[3:4], "returned")
        await world.move(ids[6:8], "other")
        await world.cancel(ids[8:9])
        async with other.rolled_back():
            await other.lock(ids[10:12])
            await world.claim(limit=4)
        assert await world.rotate() == "rotated"
        async with other.conn.transaction():
            await other.enqueue(3)
            await world.enqueue(2)
            await world.claim(limit=9)
        await world.enqueue(4)


def test_new_cluster_starts_with_low_transaction_ids(young_url: str) -> None:
    """The other tests of this file depend on it."""
    with psycopg.connect(young_url) as conn:
        (txid,) = conn.execute("SELECT pg_current_xact_id()::text::bigint").fetchone() or (None,)
    assert txid is not None
    assert txid < 1_500
