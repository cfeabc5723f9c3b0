"""Behind a pooler, no statement is prepared."""

import pytest

import awa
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
