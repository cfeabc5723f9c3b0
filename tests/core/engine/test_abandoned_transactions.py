"""The leader ends a dead worker's session only if it can see that no commit is waiting."""

from uuid import uuid4

import pytest
from psycopg.conninfo import make_conninfo

from awa.core.db.pool import connect
from tests.fixtures.maintenance_tasks import maintenance_task
from tests.fixtures.waiting import eventually

pytestmark = pytest.mark.server


@pytest.mark.new_sessions
@pytest.mark.parametrize(
    ("rights", "is_ended"),
    [
        ("pg_signal_backend", False),
        ("pg_read_all_stats", False),
        ("pg_signal_backend, pg_read_all_stats", True),
        ("{worker}", True),
    ],
)
async def test_rights_to_end_the_session_of_another_role(
    world, database_url, caplog, rights, is_ended
):
    async def is_idle():
        waits = "SELECT count(*) FROM pg_stat_activity WHERE pid = %s AND wait_event = 'ClientRead'"
        return await world.fetch(waits, frozen.info.backend_pid) == (1,)

    worker, leader = (f"role_{uuid4().hex}" for _ in range(2))
    for role in (worker, leader):
        await world.conn.execute(f"CREATE ROLE {role} LOGIN PASSWORD 'x'")
        await world.fetch("SELECT awa.grant_role(%s, 'runtime')", role)
    await world.conn.execute(f"GRANT {rights.format(worker=worker)} TO {leader}")
    url = make_conninfo(database_url, user=worker, password="x")
    frozen = await connect(url)
    try:
        await frozen.execute("BEGIN")
        await frozen.execute("SELECT awa.mark_transaction(%s)", [world.runtime_id])
        await eventually(is_idle)
        async with world.conn.transaction():
            await world.conn.execute(f"SET LOCAL ROLE {leader}")
            await maintenance_task("rescue")(world.conn, now=await world.now(later_s=3600))
        assert ("ended database session" in caplog.text) is is_ended
        if not is_ended:
            assert await is_idle()
            assert "pg_read_all_stats and pg_signal_backend" in caplog.text
            assert f"session {frozen.info.backend_pid}" in caplog.text
            assert "pg_terminate_backend" not in caplog.text
    finally:
        await frozen.close()
