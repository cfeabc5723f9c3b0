"""Releases and Workers show when a killed worker was really seen last."""

from awa.core.db import run
from tests.fixtures.deploys import worker_of


async def killed_worker(conn):
    """Return a worker that has been silent for an hour, and the time of its last heartbeat."""
    worker = await worker_of(conn, "1.5")
    (seen_at,) = await worker.fetch(
        "UPDATE awa.runtimes SET heartbeat_at = now() - interval '1 hour' RETURNING heartbeat_at"
    )
    return worker, seen_at


async def status(client):
    (release,) = await client.list_releases()
    return release["workers"], release["last_seen_at"]


async def test_killed_worker_keeps_its_last_heartbeat_and_does_not_count(conn, client):
    worker, seen_at = await killed_worker(conn)
    assert await status(client) == (0, seen_at)
    for age_s in (5.0, 0.0):  # as each new leader does
        await run.count(conn, "maintenance/extend_heartbeats", {"age_s": age_s})
        assert await status(client) == (0, seen_at)
    await worker.rescue(now=await worker.now(later_s=60))
    assert await status(client) == (0, seen_at)
    await conn.execute("DELETE FROM awa.runtimes")
    assert await status(client) == (0, seen_at)


async def test_worker_counts_again_after_its_next_heartbeat(conn, client):
    worker, seen_at = await killed_worker(conn)
    await run.count(conn, "maintenance/extend_heartbeats", {"age_s": 0.0})
    await worker.heartbeat([])
    workers, last_seen_at = await status(client)
    assert (workers, last_seen_at > seen_at) == (1, True)


async def test_workers_page_shows_a_crash_and_a_paused_release(conn, client, console):
    worker, _ = await killed_worker(conn)
    assert not (await console.get("/runtimes")).says("crashed or stopped responding")
    await worker.rescue()
    await worker_of(conn, "bad-release")
    await worker_of(conn, "good-release")
    await client.pause_release("bad-release")
    page = await console.get("/runtimes")
    assert page.says("1 process crashed or stopped responding")
    assert "paused" in page.row("bad-release").text
    assert "paused" not in page.row("good-release").text


async def test_pause_and_resume_do_not_count_a_silent_worker(conn, client):
    await killed_worker(conn)
    assert (await client.pause_release("1.5"))["workers"] == 0
    assert (await client.resume_release("1.5"))["workers"] == 0


async def test_pause_warns_if_the_only_other_worker_is_silent(conn, client):
    await killed_worker(conn)
    await worker_of(conn, "1.6")
    (warning,) = (await client.pause_release("1.6"))["warnings"]
    assert "default has no other worker" in warning
