"""Follow-ups of jobs that a rescue fails: they are recorded in its transaction and inserted by one worker."""

from datetime import UTC, datetime, timedelta
from typing import Any
from uuid import UUID

import pytest

from awa.core.engine.maintaining import maintenance_tasks
from awa.core.engine.maintaining.maintenance_tasks import record_on_failed_kinds, take_pending_hooks
from awa.core.engine.working import runtimes
from awa.dead_letters import service as dead_letters
from tests.conftest import Connect
from tests.fixtures.engine import World

GONE_S = -1.0  # negative, so that every runtime counts as dead at once
LATER = datetime(2040, 1, 2, 3, 4, 5, tzinfo=UTC)
ARGS = '{"n": 123456789012345678901234567890, "a": [1.50]}'
LATER_ID = UUID(int=7)


async def dying(world: World, **details: Any) -> int:
    """Add a job in its last attempt, whose worker has an `on_failed` task and is silent."""
    await record_on_failed_kinds(world.conn, world.runtime_id, ["k", "other"])
    (job,) = await world.enqueue(**{"max_attempts": 1, "args_json": ARGS, **details})
    await world.claim()
    return job


async def recorded(world: World, *kinds: str) -> list[dict[str, Any]]:
    """Return the recorded follow-ups without taking them."""
    async with world.rolled_back():
        return await take_pending_hooks(world.conn, kinds or ["k"], max_rows=100)


async def test_rescue_records_a_follow_up_for_the_job_that_it_fails(world: World) -> None:
    job = await dying(world, tags=["t"], metadata={"m": 1}, priority=3)
    assert await recorded(world) == []
    await world.rescue(stale_after_s=GONE_S)
    (row,) = await recorded(world)
    assert (row["id"], row["kind"], row["queue"], row["state"]) == (job, "k", "default", "failed")
    assert (row["args"], row["tags"], row["metadata"]) == (ARGS, ["t"], {"m": 1})
    assert (row["priority"], row["attempt"], row["max_attempts"]) == (3, 1, 1)
    assert row["errors"][-1]["kind"] == "RuntimeLost"
    failed = await world.job(job)
    assert (failed["state"], failed["finalized_at"]) == ("failed", row["finalized_at"])
    await world.audit()


async def test_deadline_of_the_last_attempt_records_a_follow_up(world: World) -> None:
    await record_on_failed_kinds(world.conn, world.runtime_id, ["k"])
    await world.enqueue(max_attempts=1)
    await world.claim(deadline_s=60)
    assert (await world.rescue(now=LATER, stale_after_s=1e9)).deadlines_passed == 1
    assert [row["errors"][-1]["kind"] for row in await recorded(world)] == ["DeadlineExceeded"]


async def test_recorded_follow_up_contains_the_progress_and_metadata_of_the_attempt(
    world: World,
) -> None:
    await record_on_failed_kinds(world.conn, world.runtime_id, ["k"])
    await world.enqueue(max_attempts=1)
    claimed = await world.claim()
    await world.heartbeat(claimed, progress=[{"percent": 40}], metadata=[{"step": 3}])
    await world.rescue(stale_after_s=GONE_S)
    (row,) = await recorded(world)
    assert (row["progress"], row["metadata"]) == ({"percent": 40}, {"step": 3})


@pytest.mark.parametrize(
    ("kinds", "details"),
    [
        (["other"], {}),  # the program has no on_failed for this kind
        ([], {}),
        (None, {}),  # the program does not report its on_failed tasks
        (["k"], {"max_attempts": 2}),  # the job has attempts left
    ],
)
async def test_rescue_records_no_follow_up_without_on_failed_or_with_attempts_left(
    world: World, kinds: list[str] | None, details: dict[str, Any]
) -> None:
    if kinds is not None:
        await record_on_failed_kinds(world.conn, world.runtime_id, kinds)
    await world.enqueue(**{"max_attempts": 1, **details})
    await world.claim()
    assert (await world.rescue(stale_after_s=GONE_S)).attempts_rescued == 1
    assert await recorded(world, "k", "other") == []


async def test_rescue_records_follow_ups_only_for_the_jobs_that_it_fails(world: World) -> None:
    last = [await dying(world) for _ in range(3)]
    await dying(world, max_attempts=2)
    await dying(world, kind="unasked")
    assert (await world.rescue(stale_after_s=GONE_S)).attempts_rescued == 5
    assert [row["id"] for row in await recorded(world, "k", "unasked")] == last


async def test_cancelled_job_has_no_follow_up(world: World) -> None:
    job = await dying(world)
    assert await world.cancel_running([job]) == [job]
    await world.rescue(stale_after_s=GONE_S)
    assert await recorded(world) == []


async def test_rolled_back_rescue_records_no_follow_up(world: World) -> None:
    await dying(world)
    async with world.rolled_back():
        await world.rescue(stale_after_s=GONE_S)
        assert len(await recorded(world)) == 1
    assert await recorded(world) == []


async def test_recorded_follow_up_does_not_depend_on_later_changes_of_the_job(world: World) -> None:
    await dead_letters.enable(world.conn, "default", True)
    tried_again, purged = await dying(world), await dying(world)
    await world.rescue(stale_after_s=GONE_S)
    before = await recorded(world)
    await world.retry([tried_again])
    await world.conn.execute("DELETE FROM awa.finished_jobs WHERE job_id = %s", [purged])
    assert await recorded(world) == before
    assert [row["args"] for row in before] == [ARGS, ARGS]


async def test_recorded_follow_up_is_taken_by_one_worker(world: World, connect: Connect) -> None:
    jobs = [await dying(world) for _ in range(3)]
    await world.rescue(stale_after_s=GONE_S)
    other = await connect()
    async with world.rolled_back():
        assert [
            row["id"] for row in await take_pending_hooks(world.conn, ["k"], max_rows=2)
        ] == jobs[:2]
        assert [row["id"] for row in await take_pending_hooks(other, ["k"], max_rows=9)] == jobs[2:]
        assert await take_pending_hooks(other, ["k"], max_rows=9) == []
    assert [row["id"] for row in await take_pending_hooks(other, ["k"], max_rows=9)] == jobs[:2]
    assert await recorded(world) == []


async def test_recorded_follow_up_is_deleted_after_its_retention(world: World) -> None:
    await dying(world)
    await world.rescue(stale_after_s=GONE_S)
    assert await maintenance_tasks.count_pending_hooks(world.conn) == 1
    now = datetime.now(UTC)
    assert (
        await maintenance_tasks.delete_expired_hooks(
            world.conn, keep_s=3600, now=now + timedelta(minutes=50)
        )
        == 0
    )
    assert (
        await maintenance_tasks.delete_expired_hooks(
            world.conn, keep_s=3600, now=now + timedelta(hours=2)
        )
        == 1
    )
    assert await maintenance_tasks.count_pending_hooks(world.conn) == 0


async def test_runtime_registers_the_kinds_with_an_on_failed_task(world: World) -> None:
    await runtimes.register(world.conn, LATER_ID, ["worker"], {}, on_failed=["a", "b"])
    found = await world.fetch("SELECT on_failed FROM awa.runtimes WHERE id = %s", LATER_ID)
    assert found == (["a", "b"],)
