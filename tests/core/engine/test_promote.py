"""Promote: due jobs become available, the most overdue first."""

from awa.core.engine.maintaining import maintenance_tasks
from awa.queues import service as queues
from tests.fixtures.engine import World

HOUR_S = 3600.0


async def test_job_is_not_promoted_before_it_is_due(world: World) -> None:
    (job,) = await world.enqueue(run_at=await world.now(later_s=60))
    assert await world.promote() == 0
    assert await world.promote(now=await world.now(later_s=50)) == 0
    assert await world.state(job) == "scheduled"


async def test_promoted_job_keeps_all_its_values(world: World) -> None:
    moment = await world.now(later_s=60)
    (job,) = await world.enqueue(
        run_at=moment, priority=3, queue="q", tags=["t"], metadata={"m": 1}, max_attempts=4
    )
    before = await world.job(job)
    assert await world.promote(now=moment) == 1
    after = await world.job(job)
    same = ("kind", "queue", "priority", "args", "tags", "metadata", "max_attempts", "created_at")
    assert {name: after[name] for name in same} == {name: before[name] for name in same}
    assert (after["state"], after["attempt"], after["run_at"]) == ("available", 0, moment)
    assert await world.claim_ids(queue="q") == [job]


async def test_most_overdue_jobs_are_promoted_first_up_to_the_limit(world: World) -> None:
    late = [(await world.enqueue(run_at=await world.now(later_s=s)))[0] for s in (30, 10, 20)]
    now = await world.now(later_s=HOUR_S)
    assert await maintenance_tasks.promote(world.conn, max_jobs=2, now=now) == 2
    assert await world.states(late) == ["scheduled", "available", "available"]
    assert await maintenance_tasks.promote(world.conn, max_jobs=2, now=now) == 1
    assert await maintenance_tasks.promote(world.conn, max_jobs=2, now=now) == 0
    assert await world.claim_ids() == [late[1], late[2], late[0]]


async def test_promoted_retryable_job_runs_its_next_attempt(world: World) -> None:
    (job,) = await world.enqueue()
    await world.finish(await world.claim(), "retried", delay_s=30.0, error={"error": "x"})
    assert await world.promote() == 0
    assert await world.promote(now=await world.now(later_s=31)) == 1
    (again,) = await world.claim()
    assert (again.job_id, again.attempt) == (job, 2)


async def test_job_is_promoted_only_once(world: World) -> None:
    (job,) = await world.enqueue(run_at=await world.now(later_s=10))
    now = await world.now(later_s=HOUR_S)
    assert [await world.promote(now=now), await world.promote(now=now)] == [1, 0]
    assert await world.claim_ids() == [job]
    assert await world.claim_ids() == []


async def test_job_of_a_paused_queue_is_promoted_and_waits(world: World) -> None:
    (job,) = await world.enqueue(run_at=await world.now(later_s=10))
    await world.pause()
    assert await world.promote(now=await world.now(later_s=HOUR_S)) == 1
    assert await world.claim_ids() == []
    assert await world.state(job) == "available"
    await queues.resume(world.conn, "default")
    assert await world.claim_ids() == [job]


async def test_promoted_jobs_without_an_ordering_key_are_spread_over_the_shards(
    world: World,
) -> None:
    await queues.set_enqueue_shards(world.conn, "q", 4)
    moment = await world.now(later_s=10)
    await world.enqueue(200, queue="q", run_at=moment)
    assert await world.promote(now=moment) == 200
    assert len({job.lane_id for job in await world.claim(limit=200, queue="q")}) == 4


async def test_enqueued_and_promoted_jobs_with_the_same_ordering_key_share_a_lane(
    world: World,
) -> None:
    await world.force_shards("q", 8)
    moment = await world.now(later_s=10)
    await world.enqueue(queue="q", ordering_key="k")
    await world.enqueue(queue="q", ordering_key="k", run_at=moment)
    await world.promote(now=moment)
    first, second = await world.claim(queue="q")
    assert first.lane_id == second.lane_id
