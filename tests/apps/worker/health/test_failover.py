"""A worker whose database fails over to a standby, or rewrites its tables."""

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from urllib.parse import parse_qs, urlsplit

import psycopg
import pytest

import awa
from awa.core.db import run as statements
from awa.core.db.pool import connect
from awa.core.engine.maintaining import standbys
from awa.embedded.binaries import PostgresBinaries
from awa.embedded.postgres import Server
from awa.embedded.temporary import temporary_server
from awa.monitoring.diagnosing import diagnosis
from tests.embedded.helpers import QUICK, run
from tests.fixtures.engine import World
from tests.fixtures.maintenance_tasks import maintenance_task
from tests.guarantees.cluster import copy_cluster

IS_RETIRED = "SELECT FROM awa.ring_slots WHERE retired_txid IS NOT NULL"
HAS_FEEDBACK = "SELECT 1 FROM pg_replication_slots WHERE xmin IS NOT NULL"


@dataclass
class Order:
    """Arguments of the job."""

    id: int


@pytest.fixture
def servers(pg_binaries: PostgresBinaries | None) -> Iterator[tuple[Server, Server]]:
    """A server and its standby, which has applied each commit before the client sees it."""
    replicated = {
        **QUICK,
        "synchronous_standby_names": "*",
        "synchronous_commit": "remote_apply",
    }
    with (
        temporary_server(settings=replicated, binaries=pg_binaries) as primary,
        temporary_server(settings=QUICK, binaries=pg_binaries) as standby,
    ):
        standby.halt()
        copy_cluster(primary, standby)
        standby.restart()
        yield primary, standby


def url_of_both(*servers: Server) -> str:
    """Return a URL that leads to the server that accepts writes."""
    parts = [parse_qs(urlsplit(server.url()).query) for server in servers]
    hosts, ports = (",".join(part[name][0] for part in parts) for name in ("host", "port"))
    return (
        f"postgresql:///postgres?host={hosts}&port={ports}&user=postgres"
        "&target_session_attrs=read-write"
    )


@pytest.mark.sample(1)
@pytest.mark.slow
@pytest.mark.parametrize("synchronous", [True, False])
async def test_failover_loses_only_what_the_standby_has_not_received(
    servers: tuple[Server, Server], synchronous: bool
) -> None:
    primary, standby = servers
    ran: asyncio.Queue[int] = asyncio.Queue()
    async with awa.AsyncClient(url_of_both(primary, standby)) as client:

        @client.task(Order)
        async def handle(job: awa.Job[Order]) -> None:
            ran.put_nowait(job.args.id)

        await client.migrate()
        await client.pause_queue("default")
        await client.start(["default"])
        await client.insert(Order(1))
        if not synchronous:
            await asyncio.to_thread(standby.halt)
        async with client.transaction() as tx:
            if not synchronous:
                await tx.execute("SET LOCAL synchronous_commit = local")
            await tx.insert(Order(3), queue="last")

        await asyncio.to_thread(primary.halt, "immediate")
        if not synchronous:
            await asyncio.to_thread(standby.restart)
        await asyncio.to_thread(run, standby, "SELECT pg_promote()")
        async with asyncio.timeout(60):
            await client.resume_queue("default")
            assert await ran.get() == 1
            await client.insert(Order(2))
            assert await ran.get() == 2
        assert len(await client.list_jobs(queue="last")) == synchronous


async def test_each_job_runs_once_while_tables_and_indexes_are_rewritten(
    client: awa.AsyncClient, world: World
) -> None:
    ran: asyncio.Queue[int] = asyncio.Queue()

    @client.task(Order)
    async def handle(job: awa.Job[Order]) -> None:
        ran.put_nowait(job.id)

    (tables,) = await world.fetch("""
        SELECT array_agg(tablename::text) FROM pg_tables WHERE schemaname = 'awa'
           AND tablename ~ '_0$|^(ready_entries|lanes|ring|runtimes|deferred_jobs)$'""")
    await client.start(["default"])
    ids: list[int] = []
    for table in tables:
        for command in ("VACUUM FULL", "REINDEX TABLE CONCURRENTLY"):
            jobs, _ = await asyncio.gather(
                client.insert_many([Order(1)] * 10), world.conn.execute(f"{command} awa.{table}")
            )
            ids += [job.id for job in jobs]
    async with asyncio.timeout(60):
        assert sorted([await ran.get() for _ in ids]) == ids
    await client.shutdown(timeout=60)
    assert set(await world.states(ids)) == {"completed"}


@pytest.mark.long
@pytest.mark.lanes
@pytest.mark.slow
async def test_dump_on_a_standby_with_a_replication_slot_prevents_the_prune(
    servers: tuple[Server, Server],
) -> None:
    primary, standby = servers
    async with awa.AsyncClient(primary.url()) as client:
        await client.migrate()
    run(primary, "SELECT pg_create_physical_replication_slot('standby')")
    run(standby, "ALTER SYSTEM SET primary_slot_name = 'standby'")
    run(standby, "ALTER SYSTEM SET hot_standby_feedback = on")
    run(standby, "SELECT pg_reload_conf()")
    with (
        psycopg.connect(primary.url(), autocommit=True) as leader,
        psycopg.connect(standby.url()) as dump,
    ):
        dump.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT FROM awa.jobs")
        async with asyncio.timeout(60):
            while not leader.execute(HAS_FEEDBACK).fetchall():  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        retired = leader.execute("SELECT pg_current_xact_id(), now()").fetchone()
        assert leader.execute("SELECT awa.is_pinned(%s, %s)", retired).fetchone() == (True,)


@pytest.mark.long
@pytest.mark.lanes
@pytest.mark.slow
@pytest.mark.parametrize("slot", ["standby", ""])
async def test_no_table_is_locked_while_a_standby_holds_an_old_snapshot(
    servers: tuple[Server, Server], slot: str, monkeypatch: pytest.MonkeyPatch, caplog
) -> None:
    async def until_the_snapshot_differs_from(known: str | None) -> str:
        async with asyncio.timeout(60):
            while (found := await oldest()) in {known, None}:  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        return found

    async def oldest() -> str | None:
        return await statements.value(leader, "maintaining/standby_snapshot", {"of_ring": True})

    async def is_reported() -> bool:
        return "standby_snapshot" in {one.code for one in await diagnosis.examine(leader)}

    primary, standby = servers
    run(primary, "SELECT pg_create_physical_replication_slot('standby')")
    for setting in (f"primary_slot_name = '{slot}'", "wal_receiver_status_interval = 1"):
        run(standby, f"ALTER SYSTEM SET {setting}")
    run(standby, "SELECT pg_reload_conf()")
    async with awa.AsyncClient(primary.url()) as client:
        await client.migrate()
        await client.insert(Order(1))
    later = datetime.now(UTC) + timedelta(days=400)
    prune, expire = maintenance_task("prune"), maintenance_task("result-retention")
    async with await connect(primary.url()) as leader, await connect(standby.url()) as dump:
        assert await maintenance_task("rotation")(leader, now=later) == 1
        await leader.execute("UPDATE awa.result_slots SET state = 'closed' WHERE slot = 3")
        async with dump.transaction():
            await dump.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            await dump.execute("SELECT FROM awa.jobs")
            run(standby, "ALTER SYSTEM SET hot_standby_feedback = on")
            run(standby, "SELECT pg_reload_conf()")
            held = await until_the_snapshot_differs_from(None)
            for old_s in (3600, 0):  # a new leader doesn't know the age at first
                assert not await is_reported()
                monkeypatch.setattr(standbys, "OLD_SNAPSHOT_S", old_s)
                assert [await one(leader, now=later) for one in (prune, expire) * 2] == [0] * 4
            assert not await (await leader.execute(IS_RETIRED)).fetchall()
            assert await is_reported()
            assert caplog.text.count("the maintenance task prune frees no space") == 1
            assert awa.metrics_registry.get_sample_value("awa_ring_pinned") == 1
        monkeypatch.setattr(standbys, "OLD_SNAPSHOT_S", 3600)
        await until_the_snapshot_differs_from(held)
        assert [await one(leader, now=later) for one in (prune, expire)] == [1, 1]
        assert await (await leader.execute(IS_RETIRED)).fetchall()
        assert not await is_reported()
