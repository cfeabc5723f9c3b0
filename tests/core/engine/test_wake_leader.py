"""Whatever may be due soon wakes the sleeping maintenance leader."""

from typing import Any

import pytest
from psycopg import AsyncConnection

from awa.batch.submit import control as operations
from awa.batch.submit.submit import submit
from awa.core.db import run
from awa.core.engine.inserting.enqueue import enqueue_one
from awa.core.engine.working import runtimes
from awa.cron import service as cron
from awa.cron.schedule import Missed, Schedule
from tests.conftest import Connect
from tests.fixtures.engine import World, new_job

LEADER = ""


@pytest.fixture
async def leader(connect: Connect) -> AsyncConnection[Any]:
    """The session of a sleeping leader."""
    listener = await connect()
    await listener.execute("LISTEN awa_ready")
    assert await _mark_idle(listener) == {"announced": True, "must_poll": False}
    return listener


async def _mark_idle(conn: AsyncConnection[Any]) -> dict[str, Any]:
    marked = await run.row(conn, "engine/mark_idle", {"queue": LEADER})
    assert marked is not None
    assert marked.pop("marked_by") is not None
    return marked


async def _was_woken(listener: AsyncConnection[Any]) -> bool:
    """Return whether a notification has arrived since the last call."""
    await listener.execute("SELECT 1")
    return LEADER in [note.payload async for note in listener.notifies(timeout=0)]


async def test_job_that_runs_soon_wakes_the_leader(
    world: World, leader: AsyncConnection[Any]
) -> None:
    await world.enqueue()
    await world.enqueue(run_at=await world.now(later_s=3600))
    assert not await _was_woken(leader)
    await world.enqueue(run_at=await world.now(later_s=50))
    assert await _was_woken(leader)


async def test_single_insert_wakes_the_leader_after_its_commit(
    world: World, leader: AsyncConnection[Any]
) -> None:
    await enqueue_one(world.conn, new_job(run_at=await world.now(later_s=50)), alone=True)
    assert await _was_woken(leader)


async def test_retried_attempt_wakes_the_leader(world: World, leader: AsyncConnection[Any]) -> None:
    await world.enqueue(2)
    late, soon = await world.claim()
    await world.finish([late], "retried", delay_s=3600)
    assert not await _was_woken(leader)
    await world.finish([soon], "retried", delay_s=50)
    assert await _was_woken(leader)


async def test_job_that_waits_for_its_concurrency_key_wakes_the_leader(
    world: World, leader: AsyncConnection[Any]
) -> None:
    await world.enqueue_keyed(2)
    assert await _was_woken(leader)


async def test_callback_that_times_out_soon_wakes_the_leader(
    world: World, leader: AsyncConnection[Any]
) -> None:
    await world.waiting(timeout_s=3600)
    assert not await _was_woken(leader)
    await world.waiting(timeout_s=50)
    assert await _was_woken(leader)


async def test_schedule_that_runs_soon_wakes_the_leader(
    world: World, leader: AsyncConnection[Any]
) -> None:
    job = new_job()
    await cron.declare(
        world.conn, "app", [Schedule("soon", "* * * * *", "UTC", Missed.COALESCE, job)]
    )
    assert await _was_woken(leader)
    await cron.pause(world.conn, "soon")
    await _was_woken(leader)
    await cron.resume(world.conn, "soon")
    assert await _was_woken(leader)


async def test_batch_operations_wake_the_leader(world: World, leader: AsyncConnection[Any]) -> None:
    operation = await submit(world.conn, "set_priority", {"queue": "a"}, {"priority": 1})
    assert await _was_woken(leader)
    await operations.change(world.conn, operation["id"], {"priority": 1})
    assert await _was_woken(leader)
    await operations.hold_all(world.conn)
    await _was_woken(leader)
    await operations.release_all(world.conn)
    assert await _was_woken(leader)
    await operations.cancel(world.conn, operation["id"])
    assert await _was_woken(leader)


async def test_stopped_runtime_wakes_the_leader(world: World, leader: AsyncConnection[Any]) -> None:
    await runtimes.heartbeat(world.conn, world.runtime_id, None, [])
    assert not await _was_woken(leader)
    await runtimes.stop(world.conn, world.runtime_id)
    assert await _was_woken(leader)


async def test_leader_recognizes_transactions_that_began_before_it_was_idle(
    world: World, leader: AsyncConnection[Any], connect: Connect
) -> None:
    """Such a transaction found no idle leader, so it sends no notification."""
    await leader.execute("SELECT awa.mark_busy('')")
    soon = new_job(run_at=await world.now(later_s=50))
    async with world.conn.transaction():
        await enqueue_one(world.conn, soon)
        marked = await run.row(leader, "engine/mark_idle", {"queue": LEADER})
        assert marked is not None
        assert not marked["announced"]
        ended = {"txid": marked["marked_by"]}
        assert not await run.value(leader, "engine/has_ended", ended)
        # Later transactions don't matter, because they find the sleeping leader.
        other = await connect()
        async with other.transaction():
            await enqueue_one(other, soon)
    assert await run.value(leader, "engine/has_ended", ended)
    assert await _was_woken(leader)
