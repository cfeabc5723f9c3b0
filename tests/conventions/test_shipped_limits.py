"""Awa works with its own time limits, which all other tests raise."""

import asyncio
import threading
from pkgutil import resolve_name
from time import monotonic

import pytest

import awa
from tests.conftest import PATIENCE
from tests.fixtures.api import MOVE, error_of
from tests.fixtures.waiting import eventually

pytestmark = pytest.mark.shipped_limits
# Much longer than the shipped limits, and shorter than the raised ones.
GIVE_UP_S = 30


def test_shipped_limits_are_shorter_than_the_raised_ones():
    assert [name for name, raised in PATIENCE.items() if not 0 < resolve_name(name) < raised] == []


async def test_backlog_is_previewed_moved_and_run(client, api, console):
    @client.task(queue="email")
    async def double(n: int) -> int:
        return 2 * n

    jobs = [await double.enqueue(n) for n in range(50)]
    assert (await api.post("/api/batch-ops/preview", json=MOVE)).json()["total_matched"] == 50
    operation = (await api.post("/api/batch-ops", json=MOVE)).json()
    await client.start([("escalations", 10)])

    async def has_completed():
        return (await api.get(f"/api/batch-ops/{operation['id']}")).json()["state"] == "completed"

    await eventually(has_completed)
    assert [await client.result(job.id) for job in jobs] == list(range(0, 100, 2))
    assert await client.shutdown() == 0
    for path in ("/", "/jobs", "/queues", f"/operations/{operation['id']}"):
        await console.get(path)


async def test_changes_of_locked_rows_give_up(client, api, conn):
    job = await client.insert({}, kind="work")
    path = f"/api/batch-ops/{(await api.post('/api/batch-ops', json=MOVE)).json()['id']}"
    async with conn.transaction(), asyncio.timeout(GIVE_UP_S):
        await conn.execute("SELECT FROM awa.batch_operations FOR UPDATE")
        await conn.execute(
            "SELECT awa.lock_waiting(ARRAY[%s]::bigint[], NULL, NULL, NULL)", [job.id]
        )
        response, error = await asyncio.gather(
            api.patch(path, json={"state": "cancelling"}),
            client.cancel(job.id),
            return_exceptions=True,
        )
    error_of(response, 503, "database")
    assert isinstance(error, awa.Conflict)


async def test_shutdown_does_not_wait_for_a_thread_that_hangs(client):
    started, go_on = threading.Event(), threading.Event()

    @client.task()
    def hang() -> None:
        started.set()
        go_on.wait(2 * GIVE_UP_S)

    job = await hang.enqueue()
    await client.start([("default", 1)], roles=["worker"])
    await asyncio.to_thread(started.wait, GIVE_UP_S)
    began_s = monotonic()
    assert await client.shutdown(timeout=0) == 1
    assert monotonic() - began_s < GIVE_UP_S
    assert (await client.get_job(job.id)).state is awa.JobState.AVAILABLE
    go_on.set()
