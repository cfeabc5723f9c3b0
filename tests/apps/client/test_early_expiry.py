"""A job that would expire before it is due is refused."""

from datetime import UTC, datetime, timedelta

import psycopg
import pytest

import awa

SOON = datetime.now(UTC) + timedelta(days=1)
LATER = SOON + timedelta(days=1)


@pytest.mark.parametrize("expires", [60, timedelta(hours=1), SOON, LATER])
async def test_job_that_expires_before_it_is_due_is_refused(client, conn, expires):
    task = client.task(lambda n=0: None, kind="note", expires=expires).options(run_at=LATER)
    for call in (
        task.enqueue,
        lambda: task.enqueue_many([(1,), (2,)]),
        lambda: client.insert_many([{}, {}], kind="other", run_at=LATER, expires=expires),
        lambda: awa.bridge.insert_job(conn, task.draft()),
    ):
        with pytest.raises(awa.ValidationError, match="before it is due"):
            await call()
    assert await client.list_jobs() == []
    assert (await task.options(expires=timedelta(days=3)).enqueue()).state == "scheduled"


async def test_sql_refuses_it_too(conn):
    call = "SELECT awa.enqueue('k', run_at => %s, metadata => '{\"_awa_expires\": 100000}')"
    await conn.execute(call, [SOON])
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="before it is due"):
        await conn.execute(call, [LATER])
