"""Claims pass tombstones and locked jobs cheaply, and still serve each job once and in order."""

import random

import pytest

from tests.concurrency.scenes import make_late, make_pending
from tests.concurrency.stage import Actor, Stage
from tests.core.engine.work import counted

TOMBSTONE_LOOKUPS = """
    SELECT sum(pg_stat_get_xact_numscans(oid)) FROM pg_class
     WHERE starts_with(relname, 'ready_tombstones')
"""


async def rows_for_claim(claimer: Actor, expected: list[int]) -> int:
    async with counted(claimer.conn) as work:
        assert await claimer.claim_ids(len(expected)) == expected
    return work.rows


async def pending_ranges(actor: Actor) -> int:
    return (await actor.fetch("SELECT count(*) FROM awa.lane_heads, unnest(owed)"))[0]


@pytest.mark.parametrize("cancelled", [slice(-1, None), slice(5, None, 100), slice(1, None, 2)])
async def test_claim_reads_little_of_a_backlog_with_cancelled_jobs(
    stage: Stage, cancelled: slice
) -> None:
    claimer = await stage.actor()
    jobs = await claimer.enqueue(2_000)
    await claimer.cancel(jobs[cancelled])
    del jobs[cancelled]
    assert await rows_for_claim(claimer, jobs[:10]) < 1_000


@pytest.mark.lanes
async def test_claim_reads_few_tombstones_of_a_pending_backlog(stage: Stage) -> None:
    claimer, mover = await stage.actors(2)
    jobs = await make_pending(claimer, mover, jobs=2_000)
    await mover.cancel(jobs[1::2])
    assert await rows_for_claim(claimer, jobs[:20:2]) < 1_000
    assert await pending_ranges(claimer) == 1


@pytest.mark.lanes
async def test_claim_drops_a_moved_chunk_without_reading_its_rows(stage: Stage) -> None:
    claimer, mover = await stage.actors(2)
    chunk = await make_pending(claimer, mover, jobs=1_000)
    await mover.move(chunk, "other")
    assert await rows_for_claim(claimer, await claimer.enqueue()) < 500
    assert await pending_ranges(claimer) == 0


@pytest.mark.lanes
async def test_claims_look_up_no_tombstone_for_each_locked_job(stage: Stage) -> None:
    claimer, mover = await stage.actors(2)
    cancelled, *chunk, first, second = await claimer.enqueue(1_000)
    await mover.cancel([cancelled])
    async with mover.rolled_back(), claimer.conn.transaction():
        await mover.lock(chunk)
        (before,) = await claimer.fetch(TOMBSTONE_LOOKUPS)
        assert await claimer.claim_ids(1) == [first]
        assert await claimer.claim_ids(1) == [second]
        (after,) = await claimer.fetch(TOMBSTONE_LOOKUPS)
    assert 0 < after - before < 500


@pytest.mark.lanes
async def test_claim_passes_single_tombstones_in_bulk_and_keeps_a_late_job(stage: Stage) -> None:
    claimer, producer = await stage.actors(2)
    cancelled = await claimer.enqueue(300)
    async with producer.conn.transaction():
        late = await producer.enqueue()
        cancelled += await claimer.enqueue(300)
        behind = await claimer.enqueue()
        await claimer.cancel(cancelled[::2])
        await claimer.cancel(cancelled[1::2])
        async with claimer.conn.transaction():
            (before,) = await claimer.fetch(TOMBSTONE_LOOKUPS)
            assert await claimer.claim_ids() == behind
            (after,) = await claimer.fetch(TOMBSTONE_LOOKUPS)
    assert 0 < after - before < 600
    assert await claimer.claim_ids() == late
    await stage.audit()


async def test_claim_continues_behind_locked_jobs_in_a_lane_with_tombstones(stage: Stage) -> None:
    claimer, mover = await stage.actors(2)
    jobs = await claimer.enqueue(100)
    await mover.cancel(jobs[-1:])
    async with mover.rolled_back():
        await mover.lock(jobs[:80])
        assert await claimer.claim_ids(2) == jobs[80:82]
    assert await claimer.claim_ids() == jobs[:80] + jobs[82:-1]
    await stage.audit()


async def test_claim_is_full_although_most_jobs_have_left(stage: Stage) -> None:
    claimer = await stage.actor()
    jobs = await claimer.enqueue(600)
    await claimer.cancel(set(jobs) - set(jobs[::100]))
    assert await claimer.claim_ids(5) == jobs[:500:100]


@pytest.mark.lanes
async def test_claim_that_loses_some_jobs_asks_for_another_claim(stage: Stage) -> None:
    claimer, mover = await stage.actors(2)
    kept, moved, behind = await claimer.enqueue(3)
    await stage.open_inner_point("claim.in_window")
    async with claimer.stopped_at("claim.in_window", claimer.claim_call(2)) as claiming:
        await mover.move([moved], "other")
    assert [job.job_id for job in claiming.result().jobs] == [kept]
    assert claiming.result().locked
    assert await claimer.claim_ids() == [behind]
    await stage.audit()


async def test_locked_jobs_of_every_page_of_tombstones_stay_pending(stage: Stage) -> None:
    claimer, mover = await stage.actors(2)
    jobs = await make_pending(claimer, mover, jobs=100)
    await mover.cancel(jobs[1::2])
    waiting = jobs[::2]
    async with mover.rolled_back():
        await mover.lock(waiting[1:40])
        assert await claimer.claim_ids(2) == [waiting[0], waiting[40]]
    assert await claimer.claim_ids() == waiting[1:40] + waiting[41:]
    await stage.audit()


@pytest.mark.lanes
async def test_pending_job_that_moves_after_the_locks_of_a_claim_is_dropped(stage: Stage) -> None:
    claimer, mover = await stage.actors(2)
    moved, kept = await make_pending(claimer, mover, jobs=2)
    async with stage.until_end() as later, mover.conn.transaction():
        await mover.lock([kept])
        await mover.relocate(await mover.lock([moved]), "other")
        claiming = await later.enter_async_context(
            claimer.stopped_at("claim.after_due_locks", claimer.claim_ids())
        )
    assert claiming.result() == []
    assert await claimer.claim_ids() == [kept]
    assert await pending_ranges(claimer) == 0
    await stage.audit()


@pytest.mark.parametrize("seed", range(4))
async def test_jobs_among_random_tombstones_and_locks_are_claimed_once(
    stage: Stage, seed: int
) -> None:
    chance = random.Random(seed)
    claimer, mover = await stage.actors(2)
    waiting = set(await make_late(claimer, mover, jobs=400))
    for _ in range(3):
        await claimer.rotate()
        await claimer.enqueue(chance.randint(1, 50), "other")
        waiting |= set(await claimer.enqueue(200))
    while waiting:
        near = sorted(waiting)[: chance.choice([10, 100, 300])]
        waiting -= set(await mover.cancel(chance.sample(near, len(near) // 3)))
        locked = chance.sample(near, chance.randrange(len(near)))
        limit = chance.choice([1, 5, 40])
        async with mover.rolled_back():
            await mover.lock(locked)
            claimed = await claimer.claim_ids(limit)
        assert claimed == sorted(waiting - set(locked))[:limit][: len(claimed)]
        waiting -= set(claimed)
    assert await claimer.claim_ids() == []
    assert await pending_ranges(claimer) == 0
    await stage.audit()
