"""The scan for waiting jobs doesn't read the history of their lane."""

import pytest

from awa.batch.request.plan import ParsedOperation
from awa.batch.request.records import read
from awa.batch.run.scan import Scan
from awa.batch.submit.submit import submit
from awa.core.db import run
from tests.batch.kit import add_jobs, value

pytestmark = [pytest.mark.lanes, pytest.mark.server]

HISTORY_JOBS = 5_000
PAGES_READ = """
    SELECT sum(pg_stat_get_xact_blocks_fetched(indexrelid)) FROM pg_index
     WHERE indrelid = 'awa.ready_entries_0'::regclass
"""
# Open transactions of other tests would otherwise make the history look recent.
MAKE_OLD = "UPDATE awa.ready_entries SET txid = '3'"


@pytest.mark.parametrize("phase", ["late", "since"])
async def test_search_by_transaction_starts_after_the_history(conn, world, phase):
    await add_jobs(conn, HISTORY_JOBS)
    await conn.execute(MAKE_OLD)
    await conn.execute("VACUUM FULL awa.ready_entries_0")
    while claimed := await world.claim(1_000):
        await world.finish(claimed)
    submitted = await submit(conn, "cancel", {"queue": "default"}, {})
    async with conn.transaction():
        await run.row(conn, "run/by_index")
        operation = await read.locked(conn, submitted["id"])
        cursor = {
            "phase": phase,
            "seen": "4:4:",
            "until": await run.value(conn, "run/snapshot"),
        }
        before = await value(conn, PAGES_READ)
        await Scan(conn, operation, ParsedOperation.of(operation)).page(cursor, 100)
        assert await value(conn, PAGES_READ) - before < 15
