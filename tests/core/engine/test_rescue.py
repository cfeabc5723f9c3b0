"""Rescue: the running jobs of a dead runtime become available again, once."""

import pytest

from awa.core.engine.maintaining import maintenance_tasks
from awa.core.engine.working import runtimes
from awa.core.errors import AwaError
from tests.conftest import Connect
from tests.fixtures.engine import World

HOUR_S = 3600.0
GONE_S = -1.0


async def test_runtime_with_a_recent_heartbeat_is_not_declared_dead(world: World) -> None:
    (job,) = await world.enqueue()
    await world.claim()
    assert await world.rescue(stale_after_s=30.0) == (0, 0, 0)
    assert await world.state(job) == "running"


async def test_attempts_of_a_runtime_without_heartbeat_are_retried(world: World) -> None:
    done, lost = await world.enqueue(2)
    await world.finish(await world.claim(limit=1))
    await world.claim(limit=1)
    assert await world.rescue(now=await world.now(later_s=31)) == (1, 1, 0)
    assert await world.states([done, lost]) == ["completed", "retryable"]
    row = await world.job(lost)
    assert (row["attempt"], row["errors"][0]["kind"]) == (1, "RuntimeLost")
    assert (await world.fetch("SELECT state FROM awa.runtimes"))[0] == "dead"


async def test_only_the_runtime_without_heartbeat_is_declared_dead(
    world: World, connect: Connect
) -> None:
    alive = await World.on(await connect())
    ours, theirs = await world.enqueue(2)
    await world.claim(limit=1)
    await alive.claim(limit=1)
    await world.conn.execute(
        "UPDATE awa.runtimes SET heartbeat_at = heartbeat_at - interval '1 min' WHERE id = %s",
        [world.runtime_id],
    )
    assert await alive.rescue() == (1, 1, 0)
    assert await world.states([ours, theirs]) == ["retryable", "running"]


async def test_rescue_fails_a_job_after_its_last_attempt(world: World) -> None:
    (job,) = await world.enqueue(max_attempts=1)
    await world.claim()
    await world.rescue(stale_after_s=GONE_S)
    assert await world.state(job) == "failed"


async def test_finish_after_a_rescue_changes_nothing(world: World) -> None:
    (job,) = await world.enqueue()
    claimed = await world.claim()
    await world.rescue(stale_after_s=GONE_S)
    for outcome in ("completed", "failed", "returned"):
        assert await world.finish(claimed, outcome) == {}
    row = await world.job(job)
    assert (row["state"], len(row["errors"])) == ("retryable", 1)


async def test_rescue_does_not_read_running_attempts_while_all_runtimes_are_alive(
    world: World,
) -> None:
    """Reading them would cost milliseconds every second, and delay claims."""
    await world.enqueue(2)
    await world.claim(limit=1, deadline_s=60)
    await world.claim(limit=1)
    await world.conn.execute("""
        CREATE OR REPLACE FUNCTION awa.rescue_attempts(p_limit int, p_now timestamptz,
            p_by_deadline boolean) RETURNS int
        LANGUAGE plpgsql AS $$ BEGIN RAISE EXCEPTION 'looked'; END $$""")
    assert await world.rescue() == (0, 0, 0)
    with pytest.raises(AwaError, match="looked"):
        await world.rescue(stale_after_s=1e6, now=await world.now(later_s=61))
    with pytest.raises(AwaError, match="looked"):
        await world.rescue(stale_after_s=0.0, now=await world.now(later_s=30))


async def test_second_rescue_changes_nothing(world: World) -> None:
    await world.enqueue()
    await world.claim()
    assert await world.rescue(stale_after_s=GONE_S) == (1, 1, 0)
    assert await world.rescue(stale_after_s=GONE_S) == (0, 0, 0)


async def test_attempts_recorded_by_a_heartbeat_are_rescued(world: World) -> None:
    """The runtime has reported that all its other attempts before a certain time have ended."""
    (old,) = await world.enqueue()
    long_one = await world.claim()
    later = await world.now(later_s=10)
    await world.heartbeat(long_one, open_since=later)
    assert (await world.rescue(stale_after_s=GONE_S)).attempts_rescued == 1
    assert await world.state(old) == "retryable"
    assert await world.fetch("SELECT count(*) FROM awa.attempts") == (0,)


async def test_rescue_does_not_read_claims_reported_as_ended(world: World) -> None:
    await world.enqueue(2)
    await world.finish(await world.claim())
    await world.heartbeat((), open_since=await world.now(later_s=10))
    assert await world.rescue(stale_after_s=GONE_S) == (1, 0, 0)


async def test_attempts_of_a_stopped_runtime_are_rescued(world: World) -> None:
    (job,) = await world.enqueue()
    await world.claim()
    await runtimes.stop(world.conn, world.runtime_id)
    assert await world.rescue(stale_after_s=HOUR_S) == (0, 1, 0)
    assert await world.state(job) == "retryable"


async def test_rescue_after_days_without_a_leader_finds_all_attempts(world: World) -> None:
    """Without this, a job could stay in the state running for ever."""
    (job,) = await world.enqueue()
    await world.claim()
    await runtimes.stop(world.conn, world.runtime_id)
    rescued = await world.rescue(stale_after_s=HOUR_S, now=await world.now(later_s=72 * HOUR_S))
    assert rescued.attempts_rescued == 1
    assert await world.state(job) == "retryable"


async def test_rescue_continues_in_the_next_run_after_its_limit(world: World) -> None:
    ids = await world.enqueue(5)
    await world.claim()
    counts = [
        (
            await maintenance_tasks.rescue(world.conn, stale_after_s=GONE_S, max_attempts=2)
        ).attempts_rescued
        for _ in range(4)
    ]
    assert counts == [2, 2, 1, 0]
    assert await world.states(ids) == ["retryable"] * 5


async def test_attempts_of_many_lanes_are_rescued_in_one_call(world: World) -> None:
    ids = [(await world.enqueue(queue=q, priority=p))[0] for q in "ab" for p in (1, 2, 3)]
    for queue in "ab":
        await world.claim(queue=queue)
    assert (await world.rescue(stale_after_s=GONE_S)).attempts_rescued == 6
    assert await world.states(ids) == ["retryable"] * 6
