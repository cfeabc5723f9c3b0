"""Behind a transaction-mode pooler, unusual defaults do no harm, and no setting reaches others."""

from contextlib import ExitStack

import psycopg

import awa
from awa.monitoring.diagnosing import installation
from tests.fixtures.pools import TERMINATE
from tests.fixtures.server_defaults import DEFAULTS, run_jobs, set_defaults
from tests.pooler.conftest import SERVER_CONNECTIONS

UNTRACKED = {
    "client_min_messages": "error",
    "default_transaction_isolation": "serializable",
    "idle_session_timeout": "10min",
    "IntervalStyle": "sql_standard",
}


async def test_jobs_run_behind_a_pooler_with_unusual_defaults(
    database_url: str, pooled_url: str
) -> None:
    set_defaults(database_url, {**DEFAULTS, **UNTRACKED})
    with psycopg.connect(database_url) as admin:
        admin.execute(TERMINATE)  # the pooler opened sessions with the old defaults
    async with awa.AsyncClient(pooled_url) as client:
        await run_jobs(client)
        async with client.transaction() as tx:
            (row,) = await tx.fetch_all("SHOW transaction_isolation")
            assert row == {"transaction_isolation": "read committed"}
        async with client.connection() as own:
            found = {finding.code for finding in await installation.examine(own)}
            assert {"isolation_level", "hidden_warnings"} <= found
    with ExitStack() as stack:
        for _ in range(SERVER_CONNECTIONS):
            conn = stack.enter_context(psycopg.connect(pooled_url))
            for name, default in UNTRACKED.items():
                assert conn.execute(f"SHOW {name}".encode()).fetchone() == (default,)
