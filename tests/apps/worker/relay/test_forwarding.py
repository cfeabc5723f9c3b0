"""Under load, Awa's own transactions notify after their commit, without waiting for the relay."""

import json

import pytest

from tests.fixtures.engine import World

pytestmark = [pytest.mark.server, pytest.mark.storage]


@pytest.fixture
async def awaited(stage, world):
    """A running job for whose end a client waits."""
    await world.enqueue()
    await stage.listener.execute(
        "SELECT pg_advisory_lock_shared(awa.awaited_lock(), n) FROM generate_series(-1, 31) n"
    )
    (job,) = await world.claim()
    return job


@pytest.mark.parametrize("outcome", ["completed", "failed"])
async def test_awaited_end_is_announced_after_its_commit(stage, world, client, awaited, outcome):
    await stage.start()
    async with client.connection() as conn:
        await conn.execute("SET client_min_messages = error")
        await World(conn, world.runtime_id).finish([awaited], outcome)
        assert await stage.heard() == []
    assert await stage.heard() == [str(awaited.job_id)]


async def test_cancellation_by_another_program_announces_the_end_itself(stage, world, awaited):
    await stage.start()
    await world.cancel_running([awaited.job_id])
    assert await stage.heard("awa_ended") == [str(awaited.job_id)]


async def test_next_job_of_a_key_is_announced_after_the_commit(stage, world, client):
    await world.enqueue(2, concurrency_key="key")
    first = await world.claim()
    await stage.start()
    async with client.connection() as conn:
        await World(conn, world.runtime_id).finish(first)
        assert await stage.heard() == []
    assert await stage.heard() == ["default"]


@pytest.mark.parametrize("is_pooled", [True, False])
async def test_response_reaches_a_waiting_handler(stage, world, client, awaited, is_pooled):
    callback = await world.register(awaited)
    await stage.start()
    async with client.connection() as conn:
        await World(conn if is_pooled else world.conn, None).respond(callback, "resume")
        at_commit = await stage.heard()
    assert bool(at_commit) != is_pooled
    (message,) = at_commit + await stage.heard()
    assert json.loads(message) == {"callbacks": [str(callback)]}


async def test_failed_notification_does_not_fail_the_call(stage, world, client, awaited, caplog):
    await stage.start()
    await world.conn.execute("DROP FUNCTION awa.send_notifications")
    async with client.connection() as conn:
        await World(conn, world.runtime_id).finish([awaited])
    assert await world.state(awaited.job_id) == "completed"
    assert "notifying failed" in caplog.text
