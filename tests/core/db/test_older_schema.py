"""New code says so when it meets an older schema."""

import pytest

import awa


async def test_missing_column_of_awa_asks_for_a_migration(client, conn):
    await conn.execute("ALTER TABLE awa.cron_jobs RENAME COLUMN retired_at TO other")
    try:
        with pytest.raises(awa.SchemaNotMigrated) as raised:
            await client.list_cron_jobs()
    finally:
        await conn.execute("ALTER TABLE awa.cron_jobs RENAME COLUMN other TO retired_at")
    assert raised.value.hint == "run: awa migrate"


async def test_missing_column_of_the_application_keeps_its_error(client):
    with pytest.raises(awa.DatabaseError, match='column "paid" does not exist'):
        async with client.transaction() as tx:
            await tx.execute("SELECT paid FROM awa.jobs")
