"""Prune: a slot is emptied when its jobs have ended.

A few remaining jobs are carried into the current slot.
"""

import json
import random
from typing import Any

import pytest

from tests.core.engine.work import counted
from tests.fixtures.engine import World

pytestmark = pytest.mark.lanes

HEAD = "SELECT claim_no, cursor, owed::text, seen::text FROM awa.lane_heads WHERE queue = 'default'"
LARGE_SLOT_JOBS = 60_000
PRUNE_MAX_ROWS = 50  # rows per job: it reads 15; comparing each job with each claim would read 500
PAIRS_CLAIMED = """
    INSERT INTO awa.lane_claims (claim_no, cursor, claimed_at, runtime_id, lane_id, jobs, slot,
        seqs, seen, owed)
    SELECT row_number() OVER (ORDER BY r.lane_seq), r.lane_seq + 2, clock_timestamp(), %s,
        r.lane_id, 2, r.slot,
           int8multirange(int8range(r.lane_seq, r.lane_seq + 2)), pg_current_snapshot(), '{}'
      FROM awa.ready_entries r WHERE r.lane_seq %% 2 = 1
"""
ALL_BUT_SOME_CLOSED = """
    INSERT INTO awa.attempt_closures (claim_no, lane_id, jobs, slot, outcome, seqs)
    SELECT c.claim_no, c.lane_id, 2, c.slot, 'completed', c.seqs FROM awa.lane_claims c
        WHERE c.claim_no % 60 <> 0
"""


async def close_slot(world: World) -> None:
    """Rotate the ring, so that slot 0 is no longer the current one."""
    assert await world.rotate() == "rotated"


async def rows_in(world: World, slot: int) -> int:
    """Count the rows in the four tables of a slot."""
    (rows,) = await world.fetch(
        "SELECT (SELECT count(*) FROM awa.ready_entries WHERE slot = %(s)s)"
        "     + (SELECT count(*) FROM awa.lane_claims WHERE slot = %(s)s)"
        "     + (SELECT count(*) FROM awa.ready_tombstones WHERE slot = %(s)s)"
        "     + (SELECT count(*) FROM awa.attempt_closures WHERE slot = %(s)s)".replace(
            "%(s)s", str(slot)
        )
    )
    return int(rows)


async def test_slot_with_only_ended_jobs_is_emptied(world: World) -> None:
    ids = await world.enqueue(6)
    await world.cancel(ids[:1])
    await world.move(ids[1:2], "other")
    await world.finish(await world.claim(queue="other"))
    jobs = await world.claim()
    await world.finish(jobs[:1], "failed")
    await world.finish(jobs[1:2], "retried", delay_s=60.0)
    await world.finish(jobs[2:])
    await close_slot(world)
    assert await world.prune() == "pruned"
    assert await rows_in(world, 0) == 0
    assert sorted(place.state for place in (await world.audit()).values()) == [
        "cancelled",
        "failed",
        "retryable",
    ]
    assert await world.claim_ids() == []


async def test_empty_slots_and_the_current_slot_are_not_pruned(world: World) -> None:
    assert await world.prune(3) == "empty"
    await world.enqueue()
    assert await world.prune(0) == "current"


async def test_slot_is_not_pruned_during_the_retention_of_its_completed_jobs(world: World) -> None:
    (job,) = await world.enqueue()
    await world.finish(await world.claim())
    await close_slot(world)
    assert await world.prune(keep_s=60.0) == "young"
    assert await world.state(job) == "completed"
    assert await world.prune(keep_s=0.0) == "pruned"
    assert await world.audit() == {}


async def test_slot_with_many_remaining_jobs_is_not_pruned(world: World) -> None:
    await world.enqueue(3)
    await close_slot(world)
    assert await world.prune(carry_limit=2) == "live"
    assert await world.prune(carry_limit=3) == "pruned"
    assert len(await world.audit()) == 3


async def test_carried_waiting_jobs_keep_all_their_values(world: World) -> None:
    (job,) = await world.enqueue(
        priority=3, tags=["t"], metadata={"m": 1}, max_attempts=4, args_json='{"n": 1}'
    )
    before = await world.job(job)
    await close_slot(world)
    assert await world.prune() == "pruned"
    assert await rows_in(world, 0) == 0
    assert await world.job(job) == before
    assert await world.claim_ids() == [job]
    assert await world.claim_ids() == []


async def test_carried_jobs_keep_their_order(world: World) -> None:
    done, *old = await world.enqueue(4)
    await world.finish(await world.claim(limit=1))
    await close_slot(world)
    new = await world.enqueue(2)
    assert await world.prune() == "pruned"
    assert await world.claim_ids() == [*old, *new]
    assert done not in await world.audit()


async def test_running_job_is_carried_with_its_claim(world: World) -> None:
    await world.enqueue(3)
    claimed = await world.claim(limit=2, deadline_s=60)
    await world.finish(claimed[:1])
    running = claimed[1]
    before = await world.job(running.job_id)
    await close_slot(world)
    assert await world.prune() == "pruned"
    assert await world.job(running.job_id) == before
    assert (await world.heartbeat([running])).lost == []
    assert await world.finish([running]) == {running.job_id: "completed"}
    assert await world.finish([running]) == {}


@pytest.mark.parametrize("outcome", ["completed", "retried", "failed", "returned"])
async def test_carried_running_job_can_end_with_every_outcome(world: World, outcome: str) -> None:
    await world.enqueue()
    claimed = await world.claim()
    await world.heartbeat(claimed, progress=[{"percent": 1}])
    await close_slot(world)
    assert await world.prune() == "pruned"
    assert len(await world.finish(claimed, outcome)) == 1
    assert await world.fetch("SELECT count(*) FROM awa.attempts") == (0,)
    await world.audit()


async def test_carried_running_job_can_be_rescued(world: World) -> None:
    (job,) = await world.enqueue()
    await world.claim()
    await close_slot(world)
    assert await world.prune() == "pruned"
    assert (await world.rescue(stale_after_s=-1.0)).attempts_rescued == 1
    assert await world.state(job) == "retryable"


async def test_carried_running_job_can_be_cancelled(world: World) -> None:
    (job,) = await world.enqueue()
    claimed = await world.claim()
    await close_slot(world)
    assert await world.prune() == "pruned"
    assert await world.cancel_running([job]) == [job]
    assert await world.finish(claimed) == {}


async def test_carried_waiting_job_can_be_moved_and_cancelled(world: World) -> None:
    moved, cancelled = await world.enqueue(2)
    await close_slot(world)
    assert await world.prune() == "pruned"
    assert await world.move([moved], "other") == {moved: "moved"}
    assert await world.cancel([cancelled]) == [cancelled]
    assert await world.claim_ids() == []
    assert await world.claim_ids(queue="other") == [moved]


async def test_job_carried_twice_exists_once(world: World) -> None:
    waiting, running = await world.enqueue(2)
    await world.move([waiting], priority=4)
    claimed = await world.claim(limit=1)
    assert claimed[0].job_id == running
    for slot in range(3):
        assert await world.rotate() == "rotated"
        assert await world.prune(slot) == "pruned"
        await world.audit()
    assert await world.finish(claimed) == {running: "completed"}
    assert await world.claim_ids() == [waiting]


async def test_head_of_a_lane_is_carried_unchanged(world: World) -> None:
    await world.enqueue(3)
    await world.finish(await world.claim())
    before = await world.fetch(HEAD)
    await close_slot(world)
    assert await world.prune() == "pruned"
    assert await world.fetch(HEAD) == before
    (job,) = await world.enqueue()
    (claimed,) = await world.claim()
    assert (claimed.job_id, claimed.claim_no) == (job, before[0] + 1)


async def test_heads_of_many_lanes_are_carried_in_one_prune(world: World) -> None:
    ids = [(await world.enqueue(queue=q, priority=p))[0] for q in "ab" for p in (1, 4)]
    for queue in "ab":
        await world.finish(await world.claim(queue=queue))
    before = await all_heads(world)
    await close_slot(world)
    assert await world.prune() == "pruned"
    assert await all_heads(world) == before
    assert len(ids) == len(before)


async def test_claim_with_jobs_of_two_slots_can_finish_after_one_slot_is_pruned(
    world: World,
) -> None:
    (old,) = await world.enqueue()
    await close_slot(world)
    (new,) = await world.enqueue()
    claimed = await world.claim()
    await world.finish(claimed[:1])
    assert await world.prune() == "pruned"
    assert await world.state(new) == "running"
    assert await world.finish(claimed) == {new: "completed"}
    assert old not in await world.audit()


async def test_rolled_back_prune_changes_nothing(world: World) -> None:
    ids = await world.enqueue(2)
    await world.finish(await world.claim(limit=1))
    await close_slot(world)
    async with world.rolled_back():
        assert await world.prune_step() == "more"
    assert await world.states(ids) == ["completed", "available"]


async def all_heads(world: World) -> list[tuple[Any, ...]]:
    """Return the head of each lane."""
    cursor = await world.conn.execute(
        "SELECT lane_id, claim_no, cursor, owed::text, seen::text FROM awa.lane_heads ORDER BY 1"
    )
    return await cursor.fetchall()


async def test_cost_of_carrying_a_few_jobs_does_not_grow_with_the_slot(world: World) -> None:
    """All claims wait during this step, so it must be short."""
    await world.enqueue(LARGE_SLOT_JOBS)
    await world.conn.execute(PAIRS_CLAIMED, [world.runtime_id])
    await world.conn.execute(ALL_BUT_SOME_CLOSED)
    assert await world.rotate() == "rotated"
    async with counted(world.conn) as work:
        assert await world.prune() == "pruned"
    assert work.rows < PRUNE_MAX_ROWS * LARGE_SLOT_JOBS
    carried = await world.fetch("SELECT count(*), sum(jobs) FROM awa.lane_claims WHERE jobs > 0")
    assert carried == (LARGE_SLOT_JOBS // 2 // 60, LARGE_SLOT_JOBS // 60)


async def close_with_backlog(world: World, completed: int, waiting: int, **details: Any) -> None:
    """Close a slot in which jobs completed five hours ago, and others still wait."""
    await world.enqueue(completed)
    await world.finish(await world.claim(completed))
    await world.conn.execute("UPDATE awa.attempt_closures SET closed_at = now() - interval '5 h'")
    await world.enqueue(waiting, "slow", **details)
    await close_slot(world)


@pytest.mark.parametrize(
    ("completed", "waiting", "keep_hours", "carried"),
    [(1, 10, 24, 10), (35, 35, 24, 35), (34, 35, 24, 0), (35, 35, 48, 0)],
    ids=["few", "frees enough", "frees too little", "may still drain"],
)
async def test_waiting_jobs_leave_a_young_slot_if_that_is_worth_it(
    world: World, completed: int, waiting: int, keep_hours: int, carried: int
) -> None:
    await close_with_backlog(world, completed, waiting)
    before = await world.audit()
    assert await world.prune(keep_s=keep_hours * 3600, carry_limit=10) == "young"
    assert await rows_in(world, 1) == carried
    assert await world.audit() == before


async def test_few_jobs_that_fill_most_of_a_young_slot_are_not_copied(world: World) -> None:
    args = json.dumps({"text": random.Random(1).randbytes(250_000).hex()})
    await close_with_backlog(world, 100, 20, args_json=args)
    assert await world.prune(keep_s=86_400) == "young"
    assert await rows_in(world, 1) == 0


@pytest.mark.parametrize("keep_s", [86_400, 3600], ids=["young", "expired"])
async def test_backlog_that_stays_is_not_counted_in_every_round(world: World, keep_s: int) -> None:
    await close_with_backlog(world, 1, 5000)
    await world.prune(keep_s=keep_s, carry_limit=10)
    async with counted(world.conn) as work:
        await world.prune(keep_s=keep_s, carry_limit=10)
    assert work.rows < 500
