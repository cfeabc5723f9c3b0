"""The kinds of a queue are exact, whatever the leader has recorded, and decide who serves it."""

import random
from uuid import uuid4

import pytest

from awa.core.db import run
from awa.core.engine.maintaining import lane_kinds
from awa.core.engine.maintaining.lane_kinds import LaneKinds
from awa.core.engine.working.claim import OwnKinds, claim

WORKER = """INSERT INTO awa.runtimes (id, host, pid, version, roles, queues, kinds,
                                      all_queues_slots, except_queues, common_kinds)
            VALUES (%s, 'host', 1, '', '{worker}', %s::jsonb, %s, %s, %s, '{common}')"""
AVAILABLE = "SELECT DISTINCT queue::text, kind::text FROM awa.jobs WHERE state = 'available'"
UNREAD = """SELECT sum(walked)::int
              FROM awa.read_lane_kinds(ARRAY(SELECT lane_id FROM awa.lanes), NULL, NULL)"""


async def rows(conn, query, *params):
    return set(await (await conn.execute(query, params or None)).fetchall())


async def add_worker(conn, named="{}", kinds=("own", "common"), slots=5, exceptions=None):
    runtime_id = uuid4()
    await conn.execute(WORKER, (runtime_id, named, list(kinds), slots, exceptions))
    return runtime_id


async def kinds(conn, *queues):
    return await rows(conn, "SELECT * FROM awa.queue_kinds(%s)", list(queues))


async def served(conn):
    return {queue for _, queue in await rows(conn, "SELECT * FROM awa.served_queues()")}


async def record(conn):
    position = "SELECT awa.record_lane_kinds(pg_sequence_last_value('awa.job_positions'), 100000)"
    await conn.execute(position)


@pytest.mark.parametrize("seed", range(4))
async def test_kinds_are_exact_after_any_change(world, seed):
    conn, choose = world.conn, random.Random(seed)
    await add_worker(conn)
    ids = await world.enqueue(queue="a")
    for _ in range(80):
        queue, kind = choose.choice("ab"), choose.choice("wxyz")
        some = choose.sample(ids, min(len(ids), 6))
        match choose.randrange(10):
            case 0 | 1:
                ids += await world.enqueue(choose.randint(1, 5), queue, kind=kind)
            case 2:
                await world.enqueue_keyed(2, queue=queue, kind=kind.upper())
            case 3:
                await world.claim(choose.randint(1, 4), queue)
            case 4:
                await claim(conn, queue, 3, world.runtime_id, only=OwnKinds([kind], {}))
            case 5:
                await world.cancel(some)
            case 6:
                await world.move(some, queue)
            case 7:
                await world.advance()
            case _:
                settled = choose.choice([max(ids), choose.choice(ids)])
                params = {"settled": settled, "limit": choose.choice([1, 3, 1000])}
                await run.value(conn, "awa.record_lane_kinds", params)
        assert await kinds(conn, "a", "b") == await rows(conn, AVAILABLE)


async def test_recorded_jobs_are_not_read_again(world, monkeypatch):
    monkeypatch.setattr(lane_kinds, "KINDS_READ_MAX_JOBS", 100)
    await add_worker(world.conn)
    await world.enqueue(250, kind="other")
    await world.cancel(await world.enqueue(250, kind="gone"))
    await world.enqueue(2, kind="own")
    task = LaneKinds()

    for _ in range(1000):  # transactions of other databases delay it
        if not await task(world.conn):
            break

    assert await rows(world.conn, UNREAD) == {(0,)}
    assert await kinds(world.conn, "default") == {("default", "other"), ("default", "own")}


async def test_record_does_not_pass_an_open_enqueue(world, connect):
    await add_worker(world.conn)
    await world.enqueue(kind="first")
    producer, task = await connect(), LaneKinds()
    async with producer.transaction():
        await producer.execute("SELECT awa.enqueue('late')")
        await world.enqueue(kind="first")
        for _ in range(5):
            await task(world.conn)

    assert ("default", "late") in await kinds(world.conn, "default")


async def test_kind_that_an_operation_sets_is_found(world, client):
    await add_worker(world.conn)
    ids = await world.enqueue(3, kind="other")
    await record(world.conn)
    await client.start(roles=["maintenance"])

    operation = await client.bulk.set_kind({"ids": [ids[1]]}, kind="own")
    await client.wait_batch_operation(operation["id"])

    assert await kinds(world.conn, "default") == {("default", "other"), ("default", "own")}


async def test_records_are_deleted_without_a_worker_that_needs_them(world):
    await add_worker(world.conn)
    await world.enqueue()
    await record(world.conn)
    assert await rows(world.conn, "SELECT kinds::text FROM awa.lane_kinds") == {("{k}",)}

    await world.conn.execute("UPDATE awa.runtimes SET except_queues = '{*}'")
    await record(world.conn)

    assert not await rows(world.conn, "SELECT lane_id FROM awa.lane_kinds")


async def test_queue_is_served_however_deep_its_known_kinds_are(world):
    await add_worker(world.conn)
    await world.enqueue(300, "deep", kind="removed")
    await world.enqueue(1, "deep", kind="own")
    await world.enqueue_keyed(300, queue="parked", kind="other")
    await world.enqueue_keyed(1, queue="parked", kind="own")
    await world.enqueue(1, "theirs", kind="common")

    assert await served(world.conn) == {"deep", "parked"}
    assert await rows(world.conn, "SELECT * FROM awa.unclaimed_kinds(NULL)") == {
        ("deep", "removed"),
        ("parked", "other"),
        ("theirs", "common"),
    }


async def test_queue_is_served_while_its_last_known_job_runs(world):
    runtime_id = await add_worker(world.conn)
    await world.enqueue(kind="own")
    await world.enqueue(kind="other")

    await claim(world.conn, "default", 1, runtime_id)

    assert await served(world.conn) == {"default"}


@pytest.mark.parametrize(
    ("pattern", "excepted", "others"),
    [
        ("sms", ["sms"], ["sms2", "SMS", "asms"]),
        ("t-*", ["t-", "t-1"], ["t", "at-1"]),
        ("*a*b", ["ab", "1a2b"], ["ba"]),
        ("a_b", ["a_b"], ["a-b"]),
        ("a%", ["a%"], ["ab"]),
        ("a?[b].", ["a?[b]."], ["axb.", "a?[b]x"]),
        ("a\\*", ["a\\", "a\\b"], ["a*"]),
        ("!*!", ["!a!"], ["%!"]),
    ],
)
async def test_only_the_star_is_special_in_an_exception(world, pattern, excepted, others):
    await add_worker(world.conn, exceptions=["unused", pattern])
    for queue in excepted + others:
        await world.enqueue(queue=queue, kind="own")

    claimed = """SELECT lane.queue FROM awa.runtimes r, awa.lanes lane
                  WHERE awa.would_claim(r, lane.queue, 'own')"""
    assert await served(world.conn) == set(others)
    assert await rows(world.conn, claimed) == {(queue,) for queue in others}
    assert not await rows(world.conn, "SELECT * FROM awa.unclaimed_kinds(NULL)")


async def test_exception_does_not_affect_a_named_queue(world):
    await add_worker(world.conn, named='{"sms": 1}', exceptions=["*"])

    assert await served(world.conn) == {"sms"}
