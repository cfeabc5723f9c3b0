"""Behaviour that only the canonical storage has. Everything else is covered by the common tests."""

from typing import Any

import pytest

from tests.fixtures.engine import World

pytestmark = pytest.mark.canonical


async def test_moved_job_keeps_its_row(world: World) -> None:
    ids = await world.enqueue(4)
    await world.move(ids[1:3], "other", 4)
    assert await world.fetch("SELECT count(*), count(DISTINCT job_id) FROM awa.ready_entries") == (
        4,
        4,
    )
    assert await world.claim_ids(queue="other") == ids[1:3]


async def test_only_completed_and_running_jobs_keep_their_row_in_the_main_table(
    world: World,
) -> None:
    await world.enqueue(5)
    done, failed, retried, snoozed, running = await world.claim()
    await world.finish([done])
    await world.finish([failed], "failed")
    await world.finish([retried], "retried", delay_s=60.0)
    await world.finish([snoozed], "snoozed", delay_s=60.0)
    kept = await (
        await world.conn.execute("SELECT job_id FROM awa.ready_entries ORDER BY 1")
    ).fetchall()
    assert kept == sorted([(done.job_id,), (running.job_id,)])


async def test_completed_jobs_are_deleted_after_their_retention(world: World) -> None:
    await world.enqueue(5)
    jobs = await world.claim(limit=4)
    await world.finish(jobs[:3])
    assert await prune(world, keep_s=60.0) == "empty"
    assert await prune(world, keep_s=0.0) == "pruned"
    assert await prune(world, keep_s=0.0) == "empty"
    states = sorted(place.state for place in (await world.audit()).values())
    assert states == ["available", "running"]


async def test_records_of_previous_queues_are_deleted_after_the_retention(world: World) -> None:
    (job_id,) = await world.enqueue()
    await world.move([job_id], "other")
    notes = "SELECT count(*) FROM awa.past_places"
    assert await world.fetch(notes) == (1,)
    assert await prune(world, keep_s=60.0) == "empty"
    assert await prune(world, keep_s=0.0) == "pruned"
    assert await world.fetch(notes) == (0,)


async def test_job_completed_in_its_first_attempt_leaves_no_extra_record(world: World) -> None:
    await world.enqueue(3)
    await world.finish(await world.claim())
    assert await world.fetch("SELECT count(*) FROM awa.past_places") == (0,)


async def test_claim_skips_locked_jobs(world: World, connect: Any) -> None:
    ids = await world.enqueue(3)
    other = await connect(autocommit=False)
    await other.execute("SELECT FROM awa.ready_entries WHERE job_id = %s FOR UPDATE", [ids[0]])
    assert await world.claim_ids() == ids[1:]
    await other.rollback()
    assert await world.claim_ids() == ids[:1]


async def test_rate_limit_counts_claimed_jobs_that_did_not_complete(world: World) -> None:
    await world.enqueue(20)
    await world.limit(rate_limit=5, rate_period_seconds=10)
    await world.finish(await world.claim(limit=3), "retried", delay_s=60.0)
    assert len(await world.claim(limit=9)) == 2
    assert await world.claim(limit=9) == []


async def prune(world: World, *, keep_s: float) -> str:
    """Run one step of the maintenance task that deletes old rows."""
    (response,) = await world.fetch(f"SELECT awa.prune_slot(0, {keep_s}, 0)")
    return str(response)


async def test_move_skips_running_jobs(world: World, connect: Any) -> None:
    (running,) = await world.enqueue()
    claimed = await world.claim()
    mover = await connect(autocommit=False)
    await mover.execute("SELECT * FROM awa.lock_waiting(ARRAY[%s::bigint])", [running])
    await world.conn.execute("SET statement_timeout = '20s'")
    await world.finish(claimed)
    assert await world.state(running) == "completed"
    await mover.rollback()
