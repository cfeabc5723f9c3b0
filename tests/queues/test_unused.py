"""The table and the console fold the queues that have no jobs, settings or workers."""

import asyncio

import pytest

from awa.queues.unused import unused_queues
from tests.batch.kit import a_runtime

pytestmark = pytest.mark.storage

TENANTS = [f"tenant-{number}" for number in range(5)]


async def emptied(client, *queues):
    for queue in queues:
        await client.move_job(await client.insert({}, kind="k", queue=queue), "used")


@pytest.mark.parametrize(
    "use", ["waiting", "scheduled", "running", "failed", "paused", "limited", "worker"]
)
async def test_any_job_setting_or_worker_keeps_a_queue_in_the_list(client, conn, world, use):
    await emptied(client, "tenant")
    await client.pause_queue("tenant")
    await client.resume_queue("tenant")
    assert await unused_queues(conn) == {"tenant"}
    match use:
        case "scheduled":
            await client.insert({}, kind="k", queue="tenant", run_at="2100-01-01T00:00Z")
        case "paused":
            await client.pause_queue("tenant")
        case "limited":
            await conn.execute("UPDATE awa.queue_meta SET max_running = 1")
        case "worker":
            naming = """UPDATE awa.runtimes SET queues = '{"tenant": 1}' WHERE id = %s"""
            await conn.execute(naming, [await a_runtime(conn)])
        case _:
            await world.enqueue(queue="tenant")
            claimed = [] if use == "waiting" else await world.claim(queue="tenant")
            if use == "failed":
                await world.finish(claimed, "failed", error={"error": "no"})
    assert await unused_queues(conn) == set()


async def test_only_the_table_and_the_console_fold_them(client, world, api, console, awa):
    await emptied(client, *TENANTS)
    await world.enqueue(queue="done")
    await world.finish(await world.claim(queue="done"))
    everything = ["done", *TENANTS, "used"]

    table = (await asyncio.to_thread(awa, "queue", "list")).out.splitlines()
    assert [line.split()[0] for line in table] == ["QUEUE", "done", "used", "5"]
    page = await console.get("/queues")
    assert "tenant" not in page.text
    assert "tenant-4" in (await console.follow(page.link("unused="))).text
    assert "tenant-4" in (await console.get("/queues", search="nt-4")).text

    for rows in (
        await client.queue_stats(),
        (await api.get("/api/queues")).json()["items"],
        (await asyncio.to_thread(awa, "--json", "queue", "list")).document["items"],
    ):
        assert sorted(row["queue"] for row in rows) == everything
