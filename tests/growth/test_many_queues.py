"""With a queue for each tenant, no statement does the work of all queues for each of them."""

import pytest

from awa.core.engine.maintaining import maintenance_tasks
from awa.queues.unused import unused_queues
from tests.growth.meter import Meter

QUEUES = 400
ENQUEUE = "SELECT awa.enqueue('own', '{}', 't' || n) FROM generate_series(1, %s) n"
WORKERS = """INSERT INTO awa.runtimes (id, host, pid, version, roles, queues, kinds,
                                       all_queues_slots, except_queues)
             SELECT gen_random_uuid(), 'host', n, '', '{worker}', '{}', '{own}', 5, '{t1*,t20}'
               FROM generate_series(1, 10) n"""


async def calls(conn, function, work):
    """Return how often some work calls an SQL function."""
    query = "SELECT coalesce(pg_stat_get_xact_function_calls(%s::regproc), 0)"
    async with conn.transaction():
        await conn.execute("SET LOCAL track_functions = 'all'")
        (before,) = await (await conn.execute(query, [function])).fetchone()
        await work()
        (after,) = await (await conn.execute(query, [function])).fetchone()
    return after - before


@pytest.fixture
async def tenants(world):
    await world.conn.execute(ENQUEUE, [QUEUES])
    return [
        job for (job,) in await (await world.conn.execute("SELECT id FROM awa.jobs")).fetchall()
    ]


async def test_unused_queues_are_found_with_a_few_reads_for_each(world, tenants):
    await world.enqueue(queue="emptied")
    await world.conn.execute("DELETE FROM awa.ready_entries WHERE kind <> 'own'")
    meter = Meter()
    with meter.step("list"):
        assert await unused_queues(world.conn) == {"emptied"}
    assert await calls(world.conn, "awa.lane_stretches", lambda: unused_queues(world.conn)) <= 2
    assert meter.reads["list", "queues/use_of_queues", "buffers"] < 100 * QUEUES


@pytest.mark.lanes
async def test_cursors_of_all_queues_advance_in_a_few_calls(world, tenants):
    await world.cancel(tenants)
    moved = []
    while count := await maintenance_tasks.advance_cursors(world.conn):
        moved.append(count)
    assert sum(moved) == QUEUES
    assert len(moved) < QUEUES / maintenance_tasks.ADVANCE_MAX_LANES / 2


@pytest.mark.parametrize(
    "function", ["served_queues()", "unclaimed_kinds(NULL)", "record_lane_kinds(0, 10)"]
)
async def test_exceptions_are_rewritten_once_for_alike_workers(world, tenants, function):
    conn = world.conn
    await conn.execute(WORKERS)
    # A function with a setting isn't inlined, so its calls are counted.
    async with world.rolled_back():
        await conn.execute("ALTER FUNCTION awa.like_patterns SET jit = off")
        query = f"SELECT * FROM awa.{function}"
        assert await calls(conn, "awa.like_patterns", lambda: conn.execute(query)) == 1
    served = "SELECT count(DISTINCT queue), count(DISTINCT id) FROM awa.served_queues()"
    assert await world.fetch(served) == (QUEUES - 111 - 1, 10)
