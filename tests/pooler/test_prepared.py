"""Behind a pooler, no statement is prepared."""

import pytest
from psycopg_pool import AsyncConnectionPool

import awa
from awa.core.db import run
from awa.core.db.pool import connection, pool_like
from awa.core.db.prepared import PREPARE_AFTER_RUNS
from tests.pooler.conftest import pooler


async def prepared_after_inserts(client: awa.AsyncClient) -> int:
    for _ in range(PREPARE_AFTER_RUNS + 2):
        await client.insert({}, kind="k")
    async with client.connection() as conn:
        return (await conn.execute("SELECT FROM pg_prepared_statements")).rowcount


@pytest.mark.parametrize("mode", ["session", "transaction", "statement"])
async def test_each_new_connection_finds_out_about_the_pooler(database_url: str, mode: str) -> None:
    with pooler(database_url, mode) as pooled_url:
        urls = iter([database_url, pooled_url, database_url])
        async with awa.AsyncClient(lambda: next(urls), pool_max_size=1) as client:
            counts = [await prepared_after_inserts(client)]
            for _ in range(2):
                async with client.connection() as conn:
                    conn.pgconn.finish()
                counts.append(await prepared_after_inserts(client))
    assert counts == [1, 0, 1]


@pytest.mark.parametrize("autocommit", [True, False])
@pytest.mark.parametrize("threshold", [0, 5])
async def test_pool_of_the_application_prepares_only_without_a_pooler(
    database_url: str, autocommit: bool, threshold: int
) -> None:
    options = {"autocommit": autocommit, "prepare_threshold": threshold}
    with pooler(database_url, connections=1) as pooled_url:
        for url in (database_url, pooled_url):
            pool = AsyncConnectionPool(url, kwargs=options, min_size=1, open=False)
            async with pool, pool_like(pool, 1) as copy, awa.AsyncClient(pool) as client:
                for _ in range(PREPARE_AFTER_RUNS + 2):
                    async with connection(copy) as conn:
                        await run.value(conn, "db/now")
                assert bool(await prepared_after_inserts(client)) == (url == database_url)
                async with pool.connection() as conn:
                    assert conn.prepare_threshold == threshold


async def test_error_of_a_forced_preparation_names_the_option(database_url: str) -> None:
    async with awa.AsyncClient(database_url, prepare=True, pool_max_size=1) as client:
        await client.insert({}, kind="k")
        for _ in range(PREPARE_AFTER_RUNS + 2):
            await client.list_cron_jobs()
        async with client.connection() as conn:  # as if a pooler had changed the session
            await conn.execute("DO $$ BEGIN EXECUTE 'DEALLOCATE ALL'; END $$")
        with pytest.raises(awa.DatabaseError) as raised:
            await client.list_cron_jobs()
    assert "prepare=True" in raised.value.hint
