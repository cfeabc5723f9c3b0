"""`awa worker list` shows the processes of the console's Workers page."""

import asyncio
from uuid import uuid4

from awa.core.engine.working import runtimes


async def test_worker_list_shows_queues_running_jobs_and_problems(awa, world):
    await world.enqueue(3)
    await world.claim()
    await world.conn.execute(
        """UPDATE awa.runtimes SET host = 'web-1', pid = 41007, queues = '{"default": 8}',
           release = 'v7', heartbeat_at = now() - interval '1 hour', lost_slots = 2,
           lost_kinds = '{render}', blocked_s = 20, blocked_by = 'resize'"""
    )
    ran = await asyncio.to_thread(awa, "worker", "list")
    _, line, stale, lost, blocked = ran.out.splitlines()
    assert line.split()[:7] == ["web-1", "41007", "stale", "default=8", "3", "v7", "worker"]
    assert "no heartbeat" in stale
    assert "render" in lost
    assert "resize" in blocked


async def test_worker_list_pages_and_adds_ended_processes_on_request(awa, world):
    async def listed(*options):
        return (await asyncio.to_thread(awa, "--json", "worker", "list", *options)).document

    await world.conn.execute("UPDATE awa.runtimes SET state = 'dead', ended_at = now()")
    await runtimes.register(world.conn, uuid4(), ["maintenance"], {})
    assert [row["roles"] for row in (await listed())["items"]] == [["maintenance"]]
    first = await listed("--ended", "--limit", "1")
    second = await listed("--ended", "--cursor", first["next_cursor"])
    assert [row["state"] for row in first["items"] + second["items"]] == ["alive", "dead"]


async def test_worker_list_names_the_database_in_a_fleet(bare, two, world):
    ran = await asyncio.to_thread(bare, "worker", "list")
    assert [line.split()[0] for line in ran.out.splitlines()] == ["DATABASE", "eu"]
