"""A worker's connections read what has arrived without waiting for the event loop."""

import asyncio
from selectors import EVENT_READ, EVENT_WRITE

import pytest

from awa.core.db import large_results
from awa.core.db.pool import connect_like


@pytest.mark.parametrize(
    ("has_input", "waits"),
    [
        (True, [EVENT_READ, EVENT_WRITE, EVENT_READ]),
        (False, [EVENT_READ] * 3 + [EVENT_WRITE] + [EVENT_READ] * 40),
    ],
)
def test_only_waits_for_input_that_has_arrived_are_skipped(monkeypatch, has_input, waits):
    monkeypatch.setattr(large_results, "has_input", lambda conn: has_input)
    steps = (wanted for wanted in [EVENT_READ] * 3 + [EVENT_WRITE] + [EVENT_READ] * 40)
    assert list(large_results._reading_on(steps, None)) == waits


@pytest.mark.flaky(reason="on a busy machine, the whole result can arrive before the first read")
async def test_large_result_arrives_whole_and_psycopg_uses_the_wrapper(client, monkeypatch):
    asked, has_input = [], large_results.has_input
    monkeypatch.setattr(
        large_results, "has_input", lambda conn: asked.append(conn) or has_input(conn)
    )
    async with await connect_like(client.pool) as conn:
        cursor = await conn.execute(
            "SELECT repeat('x', n) FROM generate_series(9000, 9299) n"
            " WHERE n < 9299 OR pg_sleep(0.1) IS NOT NULL"  # or one read may get the whole result
        )
        assert [len(text) for (text,) in await cursor.fetchall()] == list(range(9000, 9300))
        assert conn in asked


async def test_connection_works_after_a_cancelled_statement(client):
    async with await connect_like(client.pool) as conn:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.05):
                await conn.execute("SELECT repeat('x', 100000) UNION ALL SELECT pg_sleep(60)::text")
        assert await (await conn.execute("SELECT 1")).fetchone() == (1,)
