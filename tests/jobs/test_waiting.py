"""Waiting for jobs: notifications, their races, and polling without them."""

import asyncio
from functools import partial
from typing import Any

import pytest

import awa
from awa.jobs.waiting import BUCKETS
from tests.conftest import Connect
from tests.fixtures.engine import World
from tests.fixtures.waiting import eventually

LOCKS = """FROM pg_locks l JOIN pg_database d ON d.oid = l.database
            WHERE l.classid = 4721 AND d.datname = current_database()"""


@pytest.fixture(autouse=True)
def _no_periodic_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("awa.jobs.waiting.ANNOUNCED_SLEEP_S", 3600.0)
    monkeypatch.setattr("awa.jobs.waiting.RECONNECT_S", 0.01)


async def asleep(client: awa.AsyncClient, *ids: int) -> asyncio.Future[list[awa.Job[Any]]]:
    """Start waiting, and return when only a notification can end the wait."""
    waiting = asyncio.gather(*map(client.wait_job, ids))
    watches = client._waiters._watches
    await eventually(lambda: all(i in watches and watches[i].announced for i in ids))
    with pytest.raises(awa.NotFound):  # so that the reads of the others have ended
        await client.wait_job(2**40)
    return waiting


async def test_thousand_waiters_share_one_listener(client: awa.AsyncClient, world: World) -> None:
    ids = await world.enqueue(1_000)
    waiting = await asleep(client, *ids)
    assert await world.fetch(f"SELECT count(DISTINCT pid), count(*) {LOCKS}") == (1, BUCKETS + 1)
    assert client.pool.get_stats()["pool_size"] <= 3
    await world.finish(await world.claim(1_000), "completed")
    assert [(job.id, job.state) for job in await waiting] == [(i, "completed") for i in ids]


async def test_each_kind_of_end_wakes_the_waiter(client: awa.AsyncClient, world: World) -> None:
    called_back, callback = await world.waiting()
    failed, retried, cancelled = await world.enqueue(3)
    waiting = await asleep(client, called_back, failed, retried, cancelled)
    await world.respond(callback, "complete")
    await world.cancel([cancelled], "not needed")
    await world.finish(await world.claim(1), "failed", error={"kind": "OSError", "error": "full"})
    await world.finish(await world.claim(1), "retried")
    await world.retry([retried])
    await world.finish(await world.claim(1), "completed")
    assert [job.state for job in await waiting] == ["completed", "failed", "completed", "cancelled"]
    with pytest.raises(awa.JobFailed, match="failed: OSError: full"):
        await client.result(failed)
    with pytest.raises(awa.JobFailed, match=r"was cancelled.*not needed"):
        await client.result(cancelled)


async def test_ends_are_announced_only_while_somebody_waits(
    client: awa.AsyncClient, world: World, connect: Connect
) -> None:
    spy = await connect()
    await spy.execute("LISTEN awa_ended")
    ids = await world.enqueue(2 * BUCKETS)
    await world.finish(await world.claim(1), "completed")
    waiting = await asleep(client, ids[2])
    await world.finish(await world.claim(3), "completed")
    await waiting
    await eventually(lambda: not client._waiters._locked)
    await world.finish(await world.claim(), "failed")
    await world.conn.execute("NOTIFY awa_ended, 'last'")
    _, *heard = [one.payload async for one in spy.notifies(stop_after=3)]  # without the test
    assert heard == [str(ids[2]), "last"]


async def test_end_that_found_no_waiter_and_commits_late_is_seen(
    client: awa.AsyncClient, world: World
) -> None:
    (job_id,) = await world.enqueue()
    claimed = await world.claim()
    async with world.conn.transaction():
        await world.finish(claimed, "completed")
        waiting = asyncio.create_task(client.wait_job(job_id))
        await eventually(lambda: client._waiters._locked)
        with pytest.raises(awa.NotFound):
            await client.wait_job(2**40)
    assert (await waiting).state == "completed"


async def test_waiting_survives_lost_connections(client: awa.AsyncClient, world: World) -> None:
    waiting = await asleep(client, *await world.enqueue())
    await world.conn.execute(
        """SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity
            WHERE datname = current_database() AND pid <> pg_backend_pid()"""
    )
    await world.finish(await world.claim(), "completed")
    assert [job.state for job in await waiting] == ["completed"]


async def test_listener_closes_without_waiters_and_opens_again(
    client: awa.AsyncClient, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("awa.core.db.own_pool.UNUSED_MAX_S", 0.01)

    async def has_closed(pid: int) -> bool:
        sessions = f"SELECT count(*) FROM pg_stat_activity WHERE pid = {pid}"
        return await world.fetch(sessions) == (0,)

    for job_id in await world.enqueue(2):
        waiting = await asleep(client, job_id)
        (pid,) = await world.fetch(f"SELECT min(pid) {LOCKS}")
        await world.finish(await world.claim(1), "completed")
        assert [job.state for job in await waiting] == ["completed"]
        await eventually(partial(has_closed, pid))


async def test_timeout_leaves_a_polling_waiter_alone(database_url: str, world: World) -> None:
    (job_id,) = await world.enqueue()
    async with awa.AsyncClient(database_url, listen=False) as client:
        patient = asyncio.create_task(client.wait_job(job_id))
        with pytest.raises(TimeoutError, match="still available"):
            await client.result(job_id, timeout=0)
        await world.cancel([job_id])
        assert (await patient).state == "cancelled"


async def test_closing_the_client_ends_its_waits(client: awa.AsyncClient, world: World) -> None:
    waiting = await asleep(client, *await world.enqueue())
    await client.close()
    with pytest.raises(awa.Conflict, match="closed"):
        await waiting


async def test_errors_reach_the_caller(empty_database_url: str) -> None:
    async with awa.AsyncClient(empty_database_url) as client:
        with pytest.raises(awa.SchemaNotMigrated):
            await client.result(1)
        with pytest.raises(awa.ValidationError, match="timeout"):
            await client.result(1, timeout=float("nan"))
