"""Give a database the history of an installation that has run for months."""

from pathlib import Path
from uuid import UUID

from psycopg import AsyncClientCursor, AsyncConnection

from awa.apps.maintenance.maintenance import maintenance_tasks
from awa.core.db.run import Connection
from awa.core.engine.working import runtimes
from awa.core.settings import Settings
from tests.conftest import STORAGE

WORKER = UUID(int=1)
# At a scale of 10, each table has fewer rows than the 30,000 that ANALYZE samples. So the
# statistics, and with them the plans, are the same in each run.
COMPLETED_JOBS = 2_400
RECORDS = 300
UNUSED_LANES = 30
EXPIRED_RECORDS = 3


async def write_history(url: str, scale: int) -> None:
    """Write the history, of which only a few records are due for deletion, and analyse it."""
    async with await AsyncConnection.connect(url, autocommit=True) as conn:
        await runtimes.register(conn, WORKER, ["worker"], {"default": 4})
        await _write(conn, "records", rows=RECORDS * scale, oldest=0.9, newest=0.1)
        sizes = {"jobs": COMPLETED_JOBS * scale, "unused_lanes": UNUSED_LANES * scale}
        await _write(conn, STORAGE, runtime=WORKER, **sizes)
        await _catch_up(conn)
        await _write(conn, "records", rows=EXPIRED_RECORDS, oldest=1.2, newest=1.1)
        await conn.execute("VACUUM awa.finished_jobs")
        await conn.execute("ANALYZE")


async def _write(conn: Connection, script: str, **params: object) -> None:
    async with conn.transaction(), AsyncClientCursor(conn) as cursor:
        # Triggers would add events of today.
        await cursor.execute("SET LOCAL session_replication_role = replica")
        await cursor.execute(Path(__file__).with_name(f"{script}.sql").read_text(), params)


async def _catch_up(conn: Connection) -> None:
    """Do the work that a leader would have done while the history was written."""
    for maintenance_task in maintenance_tasks(Settings(runtime_stale_s=3600)):
        count = maintenance_task.bound
        while count >= maintenance_task.bound:
            async with conn.transaction():
                count = await maintenance_task.run_once(conn, now=None)
