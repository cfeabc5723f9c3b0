"""An operation doesn't wait for the disk, unless another session has to wait because of it."""

from collections import Counter
from collections.abc import AsyncIterator
from typing import Any

import pytest
from psycopg import AsyncConnection

from awa.batch.submitting.submit import submit
from awa.core.db import run
from awa.core.support.pace import Pace
from tests.batch.kit import Conn, add_jobs, check_sums, new_runner, pool_of, value

# Shadows the server's own view in the search path of the sessions that read it.
SHADOW = """
    CREATE SCHEMA shadow;
    CREATE TABLE shadow.pg_stat_activity AS SELECT pid, backend_type, wait_event
        FROM pg_catalog.pg_stat_activity LIMIT 0;
    DO $$ BEGIN
        EXECUTE format('ALTER DATABASE %I SET search_path = shadow, pg_catalog',
            current_database());
    END $$
"""
WAITS = "INSERT INTO shadow.pg_stat_activity VALUES (0, %s, %s)"


@pytest.fixture
async def runner_conn(conn: Conn, database_url: str) -> AsyncIterator[AsyncConnection[Any]]:
    """A session that sees the states of other sessions that the test has set."""
    await conn.execute(SHADOW)
    async with await AsyncConnection.connect(database_url, autocommit=True) as session:
        yield session


@pytest.mark.parametrize(
    ("kind", "event", "waits"),
    [
        ("client backend", "WalSync", True),
        ("client backend", "WALSync", True),  # until PostgreSQL 16
        ("client backend", "WALWrite", True),
        ("client backend", "WalInitSync", True),
        ("client backend", "ClientRead", False),
        ("client backend", None, False),
        ("walwriter", "WalSync", False),
    ],
)
async def test_runner_waits_for_the_disk_if_another_session_waits(
    conn: Conn, runner_conn: AsyncConnection[Any], kind: str, event: str | None, waits: bool
) -> None:
    await conn.execute(WAITS, [kind, event])
    async with runner_conn.transaction():
        assert (await run.value(runner_conn, "running/give_way")) is waits
        # A transaction with an id has written to the log, so its commit waits.
        assert (
            await value(runner_conn, "SELECT pg_current_xact_id_if_assigned() IS NOT NULL")
        ) is waits
        assert await value(runner_conn, "SHOW synchronous_commit") == "on"


async def test_runner_checks_for_waiting_sessions_after_each_page_and_chunk_but_the_last(
    conn: Conn,
    runner_conn: AsyncConnection[Any],
    database_url: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    await conn.execute("""
        CREATE TABLE shadow.given (at timestamptz DEFAULT clock_timestamp());
        CREATE FUNCTION shadow.pg_logical_emit_message(boolean, text, text) RETURNS pg_lsn
            LANGUAGE sql AS $$
            INSERT INTO shadow.given DEFAULT VALUES;
            SELECT '0/1'::pg_lsn $$""")
    await conn.execute(WAITS, ["client backend", "WalSync"])
    await add_jobs(conn, 250)
    submitted = await submit(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    # With no time budget, each transaction of the scan ends after one page of 100.
    monkeypatch.setattr("awa.batch.running.runner.page_pace", lambda _: Pace(0.0, 100, 100, 100))
    async with pool_of(database_url) as pool:
        runner = await new_runner(conn, pool)
        gave: Counter[str] = Counter()
        state, yields = "pending", 0
        while state in {"pending", "scanning", "running"}:
            await runner.step()
            after = (await check_sums(conn, submitted["id"]))["state"]
            before, yields = yields, await value(conn, "SELECT count(*) FROM shadow.given")
            # The commit that changes the operation's state waits for the disk itself.
            assert yields - before == (after == state != "pending")
            gave[after] += yields - before
            state = after
    assert state == "completed"
    assert gave["scanning"] > 1
    assert gave["running"]  # the first chunk has 100 jobs
