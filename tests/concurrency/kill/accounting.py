"""Queries that must hold at every moment of a chaos test, and queries that must hold at its end."""

from typing import Any
from uuid import UUID

from psycopg import AsyncConnection

from tests.conftest import STORAGE
from tests.fixtures.engine import World

Connection = AsyncConnection[Any]
NO_RUNTIME = UUID(int=0)

EFFECTS = """
    CREATE TABLE effects (job_id bigint, attempt int, times int NOT NULL DEFAULT 1,
        PRIMARY KEY (job_id, attempt))
"""
# An operation's counters and totals by reason must match its item rows.
WRONG_SUMS = """
    WITH items AS (
        SELECT operation_id AS id, count(*) AS listed,
            count(*) FILTER (WHERE state = 'pending') AS pending,
               count(*) FILTER (WHERE state = 'processed') AS processed,
               count(*) FILTER (WHERE state = 'skipped') AS skipped,
                   count(*) FILTER (WHERE state = 'errored') AS errored
          FROM awa.batch_operation_items GROUP BY 1
    ), totals AS (
        SELECT operation_id AS id, sum(items) AS accounted FROM awa.batch_operation_totals
            GROUP BY 1
    )
    SELECT o.id, o.state, o.total_matched, o.processed, o.skipped, o.errored, i.listed, i.pending,
        i.processed,
           i.skipped, i.errored, t.accounted
      FROM awa.batch_operations o LEFT JOIN items i ON i.id = o.id LEFT JOIN totals t ON t.id = o.id
     WHERE (coalesce(o.total_matched, 0), o.processed, o.skipped, o.errored)
           IS DISTINCT FROM (coalesce(i.listed, 0), coalesce(i.processed, 0),
               coalesce(i.skipped, 0), coalesce(i.errored, 0))
        OR o.processed + o.skipped + o.errored <> coalesce(t.accounted, 0)
        OR coalesce(i.listed, 0) <> coalesce(i.pending, 0) + o.processed + o.skipped + o.errored
"""
# These operations change available jobs only, so each change leaves one tombstoned position.
CHANGES = """
    SELECT (SELECT coalesce(sum(last_seq - first_seq + 1), 0) FROM awa.ready_tombstones
        WHERE reason = 'moved'),
           (SELECT coalesce(sum(processed), 0) FROM awa.batch_operations)
"""
STARTED_TWICE = "SELECT job_id, attempt, times FROM effects WHERE times > 1"
# A job that completed in its nth attempt recorded its work in that attempt, and has no later one.
WITHOUT_EFFECT = """
    SELECT j.id, j.state, j.attempt, max(e.attempt)
      FROM awa.jobs j LEFT JOIN effects e ON e.job_id = j.id
     GROUP BY 1, 2, 3 HAVING j.state <> 'completed' OR max(e.attempt) IS DISTINCT FROM j.attempt
"""
# Each event continues from the one before. Only a pause leads back to the previous state.
WRONG_EVENTS = """
    SELECT o.id, o.state, array_agg(e.to_state ORDER BY e.id)
      FROM awa.batch_operations o
      JOIN (SELECT *, lag(to_state) OVER (PARTITION BY operation_id ORDER BY id) AS before,
                   lag(to_state, 2) OVER (PARTITION BY operation_id ORDER BY id) AS before_that
              FROM awa.batch_operation_events) e ON e.operation_id = o.id
     GROUP BY 1, 2
    HAVING count(*) FILTER (WHERE 'paused' NOT IN (e.to_state, coalesce(e.from_state, '')))
           <> count(DISTINCT e.to_state) FILTER (WHERE 'paused' NOT IN (e.to_state,
               coalesce(e.from_state, '')))
        OR bool_or(e.from_state IS DISTINCT FROM e.before)
        OR bool_or(e.before = 'paused' AND e.to_state NOT IN (e.before_that, 'cancelled'))
        OR (array_agg(e.to_state ORDER BY e.id DESC))[1] <> o.state
"""


async def check_sums(conn: Connection) -> None:
    """Check the accounting.

    It holds at every commit, because an item is recorded in the transaction that changes its job.
    """
    await nothing(conn, WRONG_SUMS, "operations whose sums are wrong")
    if STORAGE == "lanes":  # the canonical storage keeps no trace of a change
        changed, accounted = await World(conn, NO_RUNTIME).fetch(CHANGES)
        assert changed == accounted, f"{changed} changes, {accounted} accounted as processed"


async def check_end(conn: Connection, enqueued: set[int]) -> None:
    """Check that no job was lost, and that none was run or counted twice."""
    await check_sums(conn)
    await nothing(conn, STARTED_TWICE, "attempts that started twice")
    await nothing(conn, WRONG_EVENTS, "operations with invalid state changes")
    places = await World(conn, NO_RUNTIME).audit()
    assert places.keys() == enqueued, f"lost {sorted(enqueued - places.keys())[:10]}"
    await nothing(conn, WITHOUT_EFFECT, "jobs that did not complete, or completed without running")


async def nothing(conn: Connection, query: str, what: str) -> None:
    """Assert that the query returns no rows."""
    cursor = await conn.execute(query.encode())
    found = await cursor.fetchmany(5)
    assert not found, f"{what}: {found}"
