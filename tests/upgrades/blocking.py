"""Find the large tables that migrations read while they block other programs."""

from awa.core.db.migrate import migrate
from awa.core.db.pool import connect

# These tables have one row, or one for each queue, schedule, process or operation. All others may
# be large.
SMALL = [
    "activity_state",
    "batch_operations",
    "cron_jobs",
    "granted_roles",
    "lanes",
    "leases",
    "queue_meta",
    "ring",
    "rule_sweep",
    "runtimes",
    "schema_migrations",
    "schema_objects",
]
SCANS = """
    SELECT relname, seq_scan + coalesce(idx_scan, 0) FROM pg_stat_xact_user_tables
     WHERE schemaname = 'awa' AND relname <> ALL (%s)"""


async def tables_read_by_migrations(url):
    """Run the transaction of the pending migrations, roll it back, and return what it has read."""
    async with await connect(url) as conn, conn.transaction(force_rollback=True):
        before = dict(await (await conn.execute(SCANS, [SMALL])).fetchall())
        await migrate(conn)
        after = dict(await (await conn.execute(SCANS, [SMALL])).fetchall())
    return sorted(name for name in before if after.get(name, 0) > before[name])
