"""`erase` and `rerun` find the jobs of their queues in any place, without reading other queues."""

import pytest

from awa.batch.run import scan, step_sizes
from awa.core.db.pool import connection, make_pool
from tests.batch.kinds.states import jobs_in_every_state
from tests.batch.kit import add_jobs, add_scheduled, new_runner, operate, rows, value
from tests.batch.scans import DEAD_LETTERS, READ

OTHERS = 2_000


@pytest.mark.parametrize("sorted_rows_max", [3, 1_000])
async def test_jobs_of_the_queues_are_found_on_small_pages(
    conn, runner, monkeypatch, sorted_rows_max
):
    monkeypatch.setattr(scan, "SORTED_LANE_ROWS_MAX", sorted_rows_max)
    for name in ("PAGE_START_ROWS", "PAGE_MIN_ROWS", "PAGE_MAX_ROWS"):
        monkeypatch.setattr(step_sizes, name, 2)
    moved, *kept = await add_jobs(conn, 3, queue="other")
    ids = await jobs_in_every_state(conn, {})
    kept += await add_scheduled(conn, 2, queue="other")
    await add_jobs(conn, 3, queue="available")
    await operate(conn, runner, "move_queue", {"queue": "available"}, {"ids": [moved]})
    done = await operate(conn, runner, "erase", {}, {"queues": list(ids)})
    assert done["processed"] == len(ids) + 4
    assert await rows(conn, "SELECT id FROM awa.jobs ORDER BY id") == [
        {"id": job_id} for job_id in kept
    ]


async def test_other_queues_are_not_read(conn, database_url):
    await add_jobs(conn, OTHERS, queue="other")
    await add_scheduled(conn, OTHERS, queue="other")
    await conn.execute(DEAD_LETTERS, [OTHERS])
    await jobs_in_every_state(conn, {})
    await conn.execute("ANALYZE awa.ready_entries, awa.deferred_jobs, awa.finished_jobs")
    async with make_pool(database_url, max_size=1) as pool:
        runner = await new_runner(conn, pool)

        async def read():
            async with connection(pool) as own:
                for session in (conn, own):
                    await session.execute("SELECT pg_stat_force_next_flush()")
            return await value(conn, READ)

        before = await read()
        done = await operate(conn, runner, "rerun", {}, {"queues": ["completed", "recorded"]})
        assert done["processed"] == 2
        assert await read() - before < OTHERS / 2
