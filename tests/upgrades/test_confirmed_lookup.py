"""A leader that can't look up confirmed jobs finishes an operation that began with a lookup."""

import pytest

from awa.batch.running import scan, step_sizes
from tests.batch.kit import add_jobs, check_sums, jobs_by, new_runner
from tests.upgrades.releases import OLDER_COMMIT, Version, check_out

pytestmark = [pytest.mark.long, pytest.mark.slow]


@pytest.mark.parametrize(("steps", "listed"), [(2, 2), (4, 5)], ids=["in the lookup", "after it"])
async def test_older_leader_changes_exactly_the_confirmed_jobs(
    *, conn, pool, client, database_url, monkeypatch, steps, listed
):
    monkeypatch.setattr(scan, "IDS_PAGE_ROWS", 2)
    monkeypatch.setattr(step_sizes, "PAGE_AIM", 1e-9)  # one page in each step
    await add_jobs(conn, 5, queue="unserved", args={"tenant": 7})
    await add_jobs(conn, 60, queue="unserved", args={"tenant": 8})
    preview = await client.bulk.cancel("arg:tenant=7,9", preview=True)
    await add_jobs(conn, 3, queue="unserved", args={"tenant": 7})
    operation_id = (await client.bulk.submit(preview))["id"]
    runner = await new_runner(conn, pool)
    for _ in range(steps):
        await runner.step()
    assert (await check_sums(conn, operation_id))["total_matched"] == listed

    await conn.execute("UPDATE awa.leases SET expires_at = now()")
    with Version(check_out(OLDER_COMMIT), database_url).working():
        await client.wait_batch_operation(operation_id, timeout=120)
    done = await check_sums(conn, operation_id)
    assert (done["state"], done["arrived_later"], done["remaining"]) == ("completed", 3, {})
    assert (await jobs_by(conn, "state"))["cancelled"] == done["total_matched"] == 5
