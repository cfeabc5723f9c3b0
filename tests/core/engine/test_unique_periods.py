"""A unique key with `by_period` lasts for its period, even if its job is deleted earlier."""

from datetime import UTC, datetime, timedelta

import pytest

import awa
from awa.testing import drain
from tests.fixtures.maintenance_tasks import maintenance_task

PERIOD = {"by_period": 365 * 86400}
retain = maintenance_task("job-retention")


async def test_key_outlives_the_retention_until_its_period_ends(client, conn):
    @client.task(unique_opts=PERIOD)
    async def digest(user: int) -> None: ...

    job = await digest.enqueue(1)
    await drain(client)
    await conn.execute("UPDATE awa.finished_jobs SET finalized_at = '2020-01-01'")
    assert await retain(conn, None) == 1
    assert await client.list_jobs() == []
    for policy in ("reject", "replace"):
        with pytest.raises(awa.UniqueConflict) as conflict:
            await digest.options(unique_opts={**PERIOD, "on_conflict": policy}).enqueue(1)
        assert conflict.value.job_id == job.id
    ignoring = {**PERIOD, "on_conflict": "ignore"}
    same = await digest.options(unique_opts=ignoring).enqueue(1)
    assert (same.id, same.state, same.insertion) == (job.id, "completed", "ignored")
    many = await client.insert_many([digest.draft(1), digest.draft(2)], unique_opts=ignoring)
    assert [one.insertion for one in many] == ["ignored", "inserted"]
    assert await retain(conn, None) == 0
    assert await retain(conn, datetime.now(UTC) + timedelta(days=365)) == 1
    keys = await conn.execute("SELECT job_id FROM awa.unique_keys")
    assert await keys.fetchall() == [(many[1].id,)]


@pytest.mark.parametrize(("age", "is_kept"), [(timedelta(0), True), (timedelta(days=400), False)])
async def test_discarded_job_keeps_its_key_only_during_its_period(client, conn, age, is_kept):
    unique = {**PERIOD, "by_states": ["available", "cancelled"], "on_conflict": "ignore"}
    options = {"kind": "k", "unique_opts": unique, "run_at": datetime.now(UTC) - age}
    job = await client.insert({}, **options)
    await client.cancel(job.id)
    await conn.execute("SELECT FROM awa.delete_ended(ARRAY[%s::bigint])", [job.id])
    assert ((await client.insert({}, **options)).id == job.id) is is_kept


async def test_job_that_moves_releases_the_key_of_its_old_queue(client):
    options = {"kind": "k", "unique_opts": {**PERIOD, "by_queue": True}}
    job = await client.insert({}, **options)
    await client.move_job(job.id, "other")
    assert (await client.insert({}, **options)).insertion == "inserted"
