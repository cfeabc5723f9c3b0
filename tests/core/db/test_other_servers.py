"""Jobs survive a move to another server: by dump, pg_upgrade and logical replication."""

from pathlib import Path

import pytest
from psycopg import sql

import awa
from awa.embedded.account import choose_account
from awa.embedded.postgres import Server
from awa.embedded.relocate import reachable_binaries
from awa.jobs.change import cancel_job
from tests.embedded.helpers import run
from tests.fixtures.engine import Place, World
from tests.fixtures.restores import all_waiting_are_served_once, carry_over
from tests.fixtures.two_servers import OLD_BIN, migrated, wait_for_sql

LARGE = "SELECT awa.enqueue('a', json_build_object('a', repeat('x', 9000)), unique_opts => %s)"


async def fill(world: World) -> dict[int, Place]:
    """Leave running, waiting, scheduled and ended jobs, after pruning has moved some."""
    ids = await world.enqueue(3)
    await world.rotate()
    ids += await world.enqueue(5)
    await world.enqueue(2, run_at=await world.now(later_s=3600))
    jobs = await world.claim(limit=5)
    await world.finish(jobs[:1])
    await world.finish(jobs[1:2], "failed")
    await world.move(ids[-1:], "other")
    assert await world.prune() == "pruned"
    return await world.audit()


async def check_work_continues(server: Server, before: dict[int, Place]) -> None:
    async with migrated(server) as there:
        await all_waiting_are_served_once(there, before)
        for queue in ("default", "new"):
            (added,) = await there.enqueue(queue=queue)
            assert added > max(before)
            assert await there.claim_ids(queue=queue) == [added]
        await there.rescue(stale_after_s=-1.0)
        running = [job for job, place in before.items() if place.state == "running"]
        assert await there.states(running) == ["retryable"] * 3


@pytest.mark.long
async def test_dump_with_lz4_can_be_restored_into_a_newer_server_without_it(
    old_server: Server, new_server: Server, tmp_path: Path
) -> None:
    methods = (
        "SELECT array_agg(pg_column_compression(args)) FROM awa.ready_entries WHERE kind = 'a'"
    )
    async with migrated(old_server) as here:
        await fill(here)
        async with here.conn.transaction():
            await here.conn.execute("SET default_toast_compression = pglz")
            for unique in (None, "{}"):
                await here.fetch(LARGE, unique)
            assert await here.fetch("SHOW default_toast_compression") == ("pglz",)
        assert await here.fetch(methods) == (["lz4"] * 2,)
        before = await here.audit()
    carry_over(new_server.binaries, old_server.url(), new_server.url(), tmp_path / "dump")
    async with migrated(new_server) as there:
        assert await there.fetch(methods) == (["pglz"] * 2,)
    await check_work_continues(new_server, before)


@pytest.mark.long
@pytest.mark.slow
async def test_jobs_survive_pg_upgrade(old_server: Server, new_server: Server) -> None:
    async with migrated(old_server) as here:
        before = await fill(here)
    old_server.halt()
    new_server.halt()
    account = choose_account()
    programs = reachable_binaries(new_server.binaries, account)
    source, target = old_server.data_dir / "pgdata", new_server.data_dir / "pgdata"
    # Both clusters need the same setting. This fails if checksums are already on.
    for folder, cluster in ((OLD_BIN, source), (programs.bin_dir, target)):
        account.run([folder / "pg_checksums", "--enable", "--no-sync", cluster], cluster)
    done = account.run(
        [programs.program("pg_upgrade"), "-NUpostgres", "-b", OLD_BIN, "-d", source, "-D", target],
        target,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    new_server.restart()
    await check_work_continues(new_server, before)


@pytest.mark.slow
async def test_published_database_is_pruned_and_its_subscriber_can_take_over(
    old_server: Server, new_server: Server, tmp_path: Path
) -> None:
    async with migrated(old_server) as here:
        carry_over(
            new_server.binaries,
            old_server.url(),
            new_server.url(),
            tmp_path / "dump",
            "--schema-only",
        )
        run(old_server, "CREATE PUBLICATION p FOR ALL TABLES")
        run(
            new_server,
            f"CREATE SUBSCRIPTION s CONNECTION {sql.quote(old_server.url())} PUBLICATION p",
        )
        wait_for_sql(new_server, "'r' = ALL (SELECT srsubstate FROM pg_subscription_rel)")
        run(old_server, "SELECT pg_create_logical_replication_slot('capture', 'test_decoding')")
        before = await fill(here)
        await here.pause("last")
        (captured,) = await here.fetch(
            "SELECT string_agg(data, ' ') FROM pg_logical_slot_get_changes('capture', NULL, NULL)"
        )
    assert all(f"job_id[bigint]:{job} " in captured for job in before)
    assert "DELETE: lane_seq" in captured
    wait_for_sql(new_server, "'last' IN (SELECT queue FROM awa.queue_meta)")
    run(new_server, "DROP SUBSCRIPTION s")
    await check_work_continues(new_server, before)


async def test_every_table_can_be_replicated_and_restored_anywhere(world: World) -> None:
    """Without a key, a subscriber compares whole rows, which some types don't allow."""
    assert await world.fetch("""
        SELECT array_agg(DISTINCT c.relname) FROM pg_class c JOIN pg_attribute a ON attrelid = c.oid
         WHERE c.relnamespace = 'awa'::regnamespace AND c.relkind = 'r'
           AND (a.attcompression <> '' OR pg_get_replica_identity_index(c.oid) IS NULL
                AND (c.relreplident <> 'f'
                    OR a.atttypid = ANY ('{json,json[],pg_snapshot}'::regtype[])))
    """) == (None,)


async def test_halted_key_and_dynamic_schedule_survive_a_dump(
    world, client, database_url, own_server, tmp_path
):
    first, second, _ = await world.enqueue_keyed(3, metadata={"_awa_sequential": True})
    await world.finish(await world.claim(), "failed")
    await client.set_cron_job("report-42", "0 9 * * MON", awa.Draft({}, kind="report"), jitter=60)
    schedules = "SELECT jsonb_agg(c) FROM awa.cron_jobs c"
    carry_over(own_server.binaries, database_url, own_server.url(), tmp_path / "dump")
    async with migrated(own_server) as there:
        assert await there.fetch(schedules) == await world.fetch(schedules) != (None,)
        assert (await there.admit(), await there.claim_ids()) == (0, [])
        await cancel_job(there.conn, first)
        assert await there.claim_ids() == [second]
