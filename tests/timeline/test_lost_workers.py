"""The timeline dates a lost worker by its last heartbeat."""

from uuid import uuid4

from awa.core.engine.working import runtimes


async def test_lost_worker_comes_before_what_happened_until_a_leader_noticed(client, conn):
    await runtimes.register(conn, uuid4(), ("worker",), {"mail": 1})
    beat = "UPDATE awa.runtimes SET heartbeat_at = now() - interval '5 min' RETURNING heartbeat_at"
    (heartbeat_at,) = await (await conn.execute(beat)).fetchone()
    await client.pause_queue("mail")
    await conn.execute("UPDATE awa.runtimes SET state = 'dead', ended_at = now()")
    paused, lost = await client.list_events()
    assert (paused["action"], lost["action"]) == ("queue.paused", "worker.lost")
    assert lost["at"] == heartbeat_at
