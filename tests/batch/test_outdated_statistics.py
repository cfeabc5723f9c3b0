"""The work of an operation doesn't grow with other jobs that the statistics don't know."""

import pytest

from awa.core.db.pool import connection, make_pool
from tests.batch.kit import add_jobs, add_scheduled, new_runner, operate, undone, value
from tests.batch.scans import DEAD_LETTERS, READ

JOBS = 60
OTHERS = 5_000
STEPS = [
    ("add_tags", {"tags": ["checked"]}),
    ("reschedule", {"shift_seconds": 3_600}),
    ("set_priority", {"priority": 4}),
    ("set_max_attempts", {"max_attempts": 9}),
    ("cancel", {}),
    ("undo", {}),
    ("cancel", {}),
    ("retry", {}),
    ("cancel", {}),
    ("discard", {}),
]
NO_AUTOVACUUM = """
    DO $$ DECLARE name regclass; BEGIN
        FOR name IN SELECT oid FROM pg_class WHERE relnamespace = 'awa'::regnamespace
                       AND relkind = 'r' LOOP
            EXECUTE format('ALTER TABLE %s SET (autovacuum_enabled = off)', name);
        END LOOP;
    END $$
"""


@pytest.mark.parametrize("known", [0, 20])
async def test_other_jobs_are_not_read(conn, database_url, known):
    await conn.execute(NO_AUTOVACUUM)
    await add_jobs(conn, known, queue="other")
    await add_scheduled(conn, known, queue="other")
    await conn.execute("ANALYZE")
    async with make_pool(database_url, max_size=1) as pool:
        runner = await new_runner(conn, pool)

        async def read():
            async with connection(pool) as own:
                for session in (conn, own):
                    await session.execute("SELECT pg_stat_force_next_flush()")
            return await value(conn, READ)

        async def work_of_steps(queue):
            await add_jobs(conn, JOBS, queue=queue)
            work, ended = [], None
            for kind, spec in STEPS:
                before = await read()
                if kind == "undo":
                    ended = await undone(conn, runner, ended)
                else:
                    named = {"state": "cancelled"} if kind == "retry" else {}
                    ended = await operate(conn, runner, kind, spec, {"queue": queue, **named})
                assert ended["processed"] == JOBS
                work.append(await read() - before)
            return work

        alone = await work_of_steps("first")
        await add_jobs(conn, OTHERS, queue="other")
        await add_scheduled(conn, OTHERS, queue="other")
        await conn.execute(DEAD_LETTERS, [OTHERS])
        among = await work_of_steps("second")
    steps = zip(STEPS, alone, among, strict=True)
    assert [(kind, few, many) for (kind, _), few, many in steps if many > 2.5 * few] == []
