"""Awa's own connections prepare their frequent statements, and migrations don't disturb them."""

import re
from types import SimpleNamespace

import psycopg
import pytest
from psycopg_pool import AsyncConnectionPool

import awa
from awa.core.db import catalog, prepared, run
from awa.core.db.convert import convert_to_lanes
from awa.core.db.listener import Listener
from awa.core.db.migrate import DEFINITIONS, migrate
from awa.core.db.pool import connect_like
from tests.fixtures.waiting import eventually

RUNS = prepared.PREPARE_AFTER_RUNS + 2
ENQUEUE = catalog.text("engine/enqueue_alone").split("*/")[0]
# Drops what the statements call, and creates it again with one more column.
MIGRATION = """
DO $$
DECLARE
    enqueue text := pg_get_functiondef(
        'awa.enqueue_and_wake(json[], jsonb, bigint[], text, timestamptz)'::regprocedure);
    heartbeat text := pg_get_functiondef('awa.heartbeat'::regproc);
    claim text := pg_get_functiondef('awa.claim_jobs'::regproc);
BEGIN
    DROP PROCEDURE awa.enqueue_and_wake(json[], jsonb, bigint[], text, timestamptz);
    DROP FUNCTION awa.heartbeat, awa.claim_jobs;
    EXECUTE enqueue;
    EXECUTE claim;
    EXECUTE replace(heartbeat, 'OUT lost bigint[]', 'OUT lost bigint[], OUT added int');
END $$
"""


async def insert_often(client, **options):
    return [(await client.insert({}, kind="k", **options)).id for _ in range(RUNS)]


async def prepared_on(conn):
    cursor = await conn.execute("SELECT statement FROM pg_prepared_statements", prepare=False)
    return [statement for (statement,) in await cursor.fetchall()]


async def prepared_by(client):
    async with client.connection() as conn:
        return await prepared_on(conn)


@pytest.fixture
async def client(database_url):
    async with awa.AsyncClient(database_url, pool_max_size=1) as client:
        yield client


async def test_only_frequent_statements_are_prepared(client):
    for job_id in await insert_often(client):
        await client.get_job(job_id)
        await client.list_jobs(kind="k")
    async with client.connection() as conn:
        for _ in range(RUNS):
            await conn.execute("SELECT 'of the application'")
        await conn.cursor().executemany("SELECT %s", [(1,), (2,)])
    (statement,) = await prepared_by(client)
    assert statement.startswith(ENQUEUE)


@pytest.mark.parametrize(("prepare", "statements"), [(None, 1), (True, 2), (False, 0)])
async def test_explicit_choice_wins_on_the_connections_of_a_worker(
    database_url, prepare, statements
):
    async with (
        awa.AsyncClient(database_url, prepare=prepare) as client,
        await connect_like(client.pool) as workers,
    ):
        for _ in range(RUNS):
            await run.row(workers, "engine/has_ended", {"txid": 1})
            await run.row(workers, "db/now")
        assert len(await prepared_on(workers)) == statements


async def prepared_by_listener(connect):
    listener = Listener(connect, lambda channel, payload: None)
    await listener.open("db/now")
    try:
        for _ in range(RUNS):
            await listener.execute("engine/has_ended", {"txid": 1})
        async with listener.session() as conn:
            return await prepared_on(conn)
    finally:
        await listener.close()


@pytest.mark.parametrize("prepare", [None, True])
async def test_listener_prepares_nothing(database_url, prepare):
    async with awa.AsyncClient(database_url, prepare=prepare) as client:
        assert await prepared_by_listener(client._connector.connect_listener) == []
        assert await prepared_by_listener(lambda: connect_like(client.pool)) == []


async def test_listener_prepares_nothing_although_the_pool_of_the_application_does(database_url):
    pool = AsyncConnectionPool(database_url, min_size=1, kwargs={"autocommit": True}, open=False)
    async with pool, awa.AsyncClient(pool) as client:
        assert await prepared_by_listener(client._connector.connect_listener) == []


async def test_pool_of_the_application_keeps_its_own_choice(database_url):
    options = {"autocommit": True, "prepare_threshold": None}
    pool = AsyncConnectionPool(database_url, min_size=1, max_size=1, kwargs=options, open=False)
    async with pool, awa.AsyncClient(pool) as client:
        await insert_often(client)
        assert await prepared_by(client) == []
        async with await connect_like(pool) as copy:
            assert copy not in prepared.connections


@pytest.mark.parametrize("reset", ["DISCARD ALL", "DEALLOCATE ALL"])
async def test_reset_session_prepares_again_and_inserts_each_job_once(client, reset):
    ids = await insert_often(client)
    async with client.connection() as conn:
        await conn.execute(reset)
    ids += await insert_often(client)
    assert sorted(job.id for job in await client.list_jobs(kind="k")) == ids
    assert len(await prepared_by(client)) == 1


async def test_transaction_uses_no_prepared_statement(client):
    """An outdated one would abort it."""
    async with client.connection() as conn:
        for _ in range(RUNS):
            await run.row(conn, "engine/has_ended", {"txid": 1})
        await conn.execute("DEALLOCATE ALL")
        async with conn.transaction():
            assert await run.value(conn, "engine/has_ended", {"txid": 1})


async def test_other_errors_are_not_repeated(client, conn):
    await insert_often(client)
    await conn.execute(
        """CREATE SEQUENCE public.calls;
        CREATE FUNCTION public.refuse() RETURNS trigger LANGUAGE plpgsql AS
            $$ BEGIN PERFORM nextval('public.calls'); RAISE feature_not_supported; END $$;
        CREATE TRIGGER refuse BEFORE INSERT ON awa.ready_entries
            FOR EACH ROW EXECUTE FUNCTION public.refuse()"""
    )
    with pytest.raises(awa.DatabaseError):
        await client.insert({}, kind="k")
    assert await (await conn.execute("SELECT last_value FROM public.calls")).fetchone() == (1,)


@pytest.mark.parametrize("prepare", [None, True])
async def test_migration_disturbs_neither_worker_nor_producer(database_url, conn, caplog, prepare):
    settings = awa.Settings(heartbeat_interval_s=0.1)
    client = awa.AsyncClient(database_url, settings=settings, prepare=prepare)
    done, beats = [], set()

    @client.task
    async def note(n: int) -> None:
        done.append(n)

    async def has_beaten_often():
        beats.update(await (await conn.execute("SELECT heartbeat_at FROM awa.runtimes")).fetchall())
        return len(beats) > RUNS

    async def work():
        for n in range(len(done), len(done) + RUNS):
            await note.enqueue(n)
            await eventually(lambda n=n: n in done)
        beats.clear()
        await eventually(has_beaten_often)

    async with client:
        await client.start([("default", 2)])
        await work()
        outdate = "UPDATE awa.schema_migrations SET checksum = '' WHERE name = %s"
        await conn.execute(outdate, [DEFINITIONS])
        assert await migrate(conn) == [DEFINITIONS]
        await conn.execute(MIGRATION)
        await work()
        await client.shutdown(timeout=60)
    assert not re.search("cached plan|cache lookup|does not exist|do not match", caplog.text)
    assert done == list(range(2 * RUNS))


async def test_changed_columns_are_returned_at_once(client, conn):
    params = dict.fromkeys(("runtime", "open_since", "progress", "metadata", "holds_no_others"))
    params |= {"lanes": [], "claim_nos": [], "seqs": []}
    async with client.connection() as own:
        for _ in range(RUNS):
            assert "added" not in await run.row(own, "awa.heartbeat", params)
        await conn.execute(MIGRATION)
        assert "added" in await run.row(own, "awa.heartbeat", params)


@pytest.mark.parametrize("change", ["ADD ATTRIBUTE c int", "ALTER ATTRIBUTE b TYPE text"])
async def test_function_that_returns_a_changed_type_still_works(client, conn, change):
    function = """CREATE OR REPLACE FUNCTION public.pair() RETURNS public.pair LANGUAGE plpgsql
                  AS $$ DECLARE p public.pair; BEGIN p.a := 1; RETURN p; END $$"""
    await conn.execute(f"CREATE TYPE public.pair AS (a int, b int); {function}")
    async with client.connection() as own, own.cursor() as cursor:
        for _ in range(RUNS):
            await prepared.execute(cursor, "SELECT * FROM public.pair()", None)
        await conn.execute(f"ALTER TYPE public.pair {change}; {function}")
        await prepared.execute(cursor, "SELECT * FROM public.pair()", None)
        assert (await cursor.fetchone())[:2] == (1, None)


@pytest.mark.long
async def test_producer_continues_after_the_conversion_of_the_storage(empty_database_url):
    async with await psycopg.AsyncConnection.connect(empty_database_url, autocommit=True) as conn:
        await migrate(conn, "canonical")
        async with awa.AsyncClient(empty_database_url, pool_max_size=1) as client:
            ids = await insert_often(client)
            await convert_to_lanes(conn, stale_s=30)
            ids += await insert_often(client)
            assert sorted(job.id for job in await client.list_jobs(kind="k")) == ids


@pytest.mark.parametrize(
    ("version", "prepares"), [(150004, False), (150005, True), (160000, False), (160001, True)]
)
def test_server_that_keeps_outdated_calls_gets_no_prepared_statements(version, prepares):
    conn = type("Connection", (), {"info": SimpleNamespace(server_version=version)})()
    prepared.allow(conn)
    assert prepared.applies(conn, catalog.text("engine/claim")) is prepares


async def test_frequent_statements_exist_and_take_no_types_that_a_migration_could_replace(conn):
    prepared.allow(conn)
    for name in prepared.FREQUENT:
        assert prepared.applies(conn, catalog.text(name)), name
        assert "::awa." not in catalog.text(name), name
