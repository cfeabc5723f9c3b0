"""A process of the pool rolls back the sessions that its job leaves open."""

from tests.fixtures import session_app


async def test_locks_end_with_their_job(client, conn, database_url):
    handlers = session_app.in_def, session_app.in_to_thread, session_app.on_loop
    tasks = [client.task(handler, executor="process", max_attempts=1) for handler in handlers]
    await client.start(["default"], roles=["worker"])
    for task in tasks:
        await client.result(await task.enqueue(database_url), 60)
        cursor = await conn.execute("SELECT pg_try_advisory_xact_lock(7)")
        assert await cursor.fetchone() == (True,), task
