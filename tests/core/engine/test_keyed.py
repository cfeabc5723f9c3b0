"""A claim records the positions of jobs whose end needs more than a closure, such as unique
jobs.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from awa.core.engine.working.claim import ClaimedJob
from awa.core.engine.working.finish import complete
from tests.fixtures.engine import Connection, World

KEYED = "SELECT keyed::text FROM awa.lane_claims WHERE jobs > 0 AND seqs @> %s::bigint"
# Held in every state but the last one: a mask, no flags, and a digest.
HELD = bytes([0b10011111, 0]) + bytes(32)
WITH_RECIPE = "UPDATE awa.ready_entries SET unique_key = %s WHERE job_id = ANY (%s)"
OUTCOMES = (
    "SELECT array_agg(DISTINCT outcome::text ORDER BY outcome::text) FROM awa.attempt_closures"
)


async def claimed(world: World, jobs: int, *keyed: int) -> list[ClaimedJob]:
    """Return running jobs, of which those at the given indexes have a unique key."""
    ids = await world.enqueue(jobs)
    await world.conn.execute(WITH_RECIPE, [HELD, [ids[place] for place in keyed]])
    return await world.claim()


async def keyed_of(world: World, job: ClaimedJob) -> str | None:
    """Return the recorded positions of the claim."""
    (found,) = await world.fetch(KEYED, job.lane_seq)
    assert found is None or isinstance(found, str)
    return found


@pytest.mark.lanes
async def test_claim_without_unique_jobs_records_no_positions(world: World) -> None:
    jobs = await claimed(world, 3)
    assert await keyed_of(world, jobs[0]) is None


@pytest.mark.lanes
async def test_claim_records_the_positions_of_unique_jobs(world: World) -> None:
    jobs = await claimed(world, 4, 1, 2)
    at = jobs[1].lane_seq
    assert await keyed_of(world, jobs[0]) == f"{{[{at},{at + 2})}}"


@pytest.mark.lanes
async def test_fast_completion_ends_unique_jobs_with_the_general_function(world: World) -> None:
    """The test uses a key that outlives completion, because its job gets a visible row."""
    jobs = await claimed(world, 3, 1)
    await world.conn.execute(
        "INSERT INTO awa.unique_keys VALUES (%s, %s)", [HELD[2:], jobs[1].job_id]
    )
    assert await world.finish(jobs) == dict.fromkeys((job.job_id for job in jobs), "completed")
    assert await world.fetch(OUTCOMES) == (["completed", "recorded"],)
    assert await world.fetch("SELECT job_id FROM awa.finished_jobs") == (jobs[1].job_id,)
    assert await world.states(job.job_id for job in jobs) == ["completed"] * 3


async def test_fast_completion_reports_lost_attempts_of_unique_jobs(world: World) -> None:
    jobs = await claimed(world, 4, 0, 1)
    await world.cancel_running([jobs[0].job_id, jobs[2].job_id])
    attempts = [(job.lane_id, job.claim_no, job.lane_seq) for job in jobs]
    lost = await complete(world.conn, world.runtime_id, *zip(*attempts, strict=True))
    assert lost == {jobs[0].lane_seq, jobs[2].lane_seq}


@pytest.mark.parametrize("keyed", [(), (0,), (0, 2)])
@pytest.mark.lanes
async def test_carried_claim_keeps_the_recorded_positions_of_its_jobs(
    world: World, keyed: tuple[int, ...]
) -> None:
    """A carried claim contains only the carried positions."""
    jobs = await claimed(world, 3, *keyed)
    assert await world.rotate() == "rotated"
    await world.finish(jobs[:2])
    assert await world.prune() == "pruned"
    at = jobs[2].lane_seq
    assert await keyed_of(world, jobs[2]) == (f"{{[{at},{at + 1})}}" if 2 in keyed else None)
    assert await world.finish(jobs[2:]) == {jobs[2].job_id: "completed"}
    (rows,) = await world.fetch("SELECT count(*) FROM awa.finished_jobs")
    assert rows == len(keyed)


@asynccontextmanager
async def called_functions(conn: Connection) -> AsyncIterator[set[str]]:
    """Run the block in a transaction, and then fill the set with the functions that it called."""
    names: set[str] = set()
    async with conn.transaction():
        await conn.execute("SET LOCAL track_functions = 'pl'")
        yield names
        calls = await conn.execute("SELECT funcname FROM pg_stat_xact_user_functions")
        names.update(name for (name,) in await calls.fetchall())


@pytest.mark.parametrize("option", ["unique_opts => '{}'", "concurrency_key => 'k'"])
async def test_job_with_a_free_key_skips_the_steps_that_it_does_not_need(
    world: World, option: str
) -> None:
    async with called_functions(world.conn) as called:
        await world.conn.execute(f"SELECT awa.enqueue('a', {option})")
    assert "enqueue_one" in called
    assert not called & {"admit", "wake_leader"}
    async with called_functions(world.conn) as called:
        await world.finish(await world.claim())
    assert "complete" in called
    assert not called & {"append_heads", "next_parked", "store_deferred", "announce_finished"}


@pytest.mark.lanes
@pytest.mark.parametrize("keys", [("unique",), ("concurrency",), ("unique", "concurrency")])
async def test_single_job_with_keys_completes_without_the_general_function(
    world: World, keys: tuple[str, ...]
) -> None:
    options = {"unique": "unique_opts => '{}'", "concurrency": "concurrency_key => 'k'"}
    await world.conn.execute(f"SELECT awa.enqueue('a', {', '.join(options[k] for k in keys)})")
    attempts = await world.claim()
    async with called_functions(world.conn) as called:
        await world.finish(attempts)
    assert "complete_one" in called
    assert "finish_with_outcomes" not in called
    held = "SELECT job_id FROM awa.unique_keys UNION SELECT job_id FROM awa.concurrency_admissions"
    assert await (await world.conn.execute(held)).fetchall() == []


async def test_set_of_completions_probes_each_concurrency_key_once(world: World) -> None:
    await world.conn.execute("SELECT awa.enqueue('a', queue => 'other', concurrency_key => 'k')")
    await world.conn.execute("ANALYZE awa.concurrency_admissions")  # the planner expects one row
    await world.conn.execute(
        "SELECT awa.enqueue('a', concurrency_key => n::text) FROM generate_series(1, 100) n"
    )
    attempts = await world.claim(20)
    probes = "SELECT pg_stat_get_xact_numscans('awa.deferred_jobs_parked'::regclass)"
    async with world.conn.transaction():
        (before,) = await world.fetch(probes)
        await world.finish(attempts)
        (after,) = await world.fetch(probes)
    assert after - before < 2 * len(attempts)
