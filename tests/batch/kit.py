"""Helpers for tests of operations: jobs, a runner with the lease, and the accounting check."""

from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from typing import Any
from uuid import UUID, uuid4

import orjson
from psycopg import AsyncConnection
from psycopg.rows import dict_row

from awa.batch.request.records import read as batch
from awa.batch.run.runner import Runner
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import undo
from awa.core.db.pool import Pool, make_pool
from awa.core.engine.inserting.enqueue import enqueue_many
from awa.core.engine.maintaining import leases
from awa.core.engine.maintaining.leases import LEASE_NAME, LeaseGuard
from awa.core.engine.maintaining.maintenance_tasks import promote as promote_due
from awa.core.engine.working.claim import ClaimedJob, claim
from awa.core.settings import Settings
from tests.fixtures.engine import new_job

Conn = AsyncConnection[Any]
Row = dict[str, Any]

# Everything about a job except its position in its lane.
EXACT = (
    "id, kind, queue, state, priority, attempt, max_attempts, args::text AS args, tags, metadata, "
    "errors, run_at, created_at,"
    " enqueue_shard"
)
# Longer than any wait between passes, so that no test has to sleep.
LATER = timedelta(minutes=5)
WORK = {"kind": "work"}


@asynccontextmanager
async def pool_of(database_url: str) -> AsyncIterator[Pool]:
    """Open a small pool, as in a maintenance process."""
    pool = make_pool(database_url, max_size=3)
    await pool.open()
    try:
        yield pool
    finally:
        await pool.close()


async def rows(conn: Conn, query: Any, *params: Any) -> list[Row]:
    """Return all rows of a query as dictionaries."""
    async with conn.cursor(row_factory=dict_row) as cursor:
        await cursor.execute(query, params)
        return await cursor.fetchall()


async def value(conn: Conn, query: Any, *params: Any) -> Any:
    """Return the first column of the first row."""
    result_rows = await rows(conn, query, *params)
    return next(iter(result_rows[0].values())) if result_rows else None


async def add_jobs(
    conn: Conn,
    count: int,
    *,
    queue: str = "default",
    kind: str = "work",
    args: Any = None,
    **more: Any,
) -> list[int]:
    """Enqueue jobs and return their ids in order."""
    text = orjson.dumps(args or {}).decode()
    jobs = [new_job(kind, text, queue, **more) for _ in range(count)]
    return [job.job_id for job in await enqueue_many(conn, jobs)]


async def add_scheduled(conn: Conn, count: int, **more: Any) -> list[int]:
    """Enqueue jobs that are due tomorrow."""
    return await add_jobs(conn, count, run_at=datetime.now(UTC) + timedelta(days=1), **more)


async def promote(conn: Conn, ids: Sequence[int]) -> None:
    """Make these scheduled jobs available."""
    await conn.execute(
        "UPDATE awa.deferred_jobs SET run_at = now() - interval '1 s' WHERE job_id = ANY (%s)",
        [list(ids)],
    )
    await promote_due(conn)


async def a_runtime(conn: Conn) -> UUID:
    """Register a worker that may claim."""
    runtime = uuid4()
    await conn.execute(
        "INSERT INTO awa.runtimes (id, host, pid, version, roles) VALUES (%s, 'h', 1, '0', "
        "'{worker}')",
        [runtime],
    )
    return runtime


async def claim_jobs(
    conn: Conn, queue: str, count: int, runtime: UUID | None = None
) -> list[ClaimedJob]:
    """Claim jobs as a worker does."""
    return (await claim(conn, queue, count, runtime or await a_runtime(conn))).jobs


async def lead(conn: Conn, holder: UUID | None = None) -> LeaseGuard:
    """Take the maintenance lease from its holder."""
    holder = holder or uuid4()
    await conn.execute(
        "UPDATE awa.leases SET expires_at = '-infinity' WHERE name = %s", [LEASE_NAME]
    )
    lease = await leases.take(conn, LEASE_NAME, holder, ttl_s=600)
    return LeaseGuard(holder, lease.fence)


async def new_runner(conn: Conn, pool: Pool, **settings: Any) -> Runner:
    """Return a runner that has just taken the lease and has no state, as after a crash.

    Its steps have so much time that their number doesn't depend on the speed of the machine.
    """
    settings.setdefault("batch_chunk_ms", 10_000)
    return Runner(pool, await lead(conn), Settings(**settings), first_rows=100)


async def run_to_end(runner: Runner, *, steps: int = 2_000) -> int:
    """Run steps until nothing is left to do, without waiting between passes.

    Returns the number of steps.
    """
    for taken in range(steps):
        if not await runner.step(now=datetime.now(UTC) + LATER):
            return taken
    raise AssertionError(f"still busy after {steps} steps")


async def operate(conn: Conn, runner: Runner, kind: str, spec: Any, where: Any, **more: Any) -> Row:
    """Submit an operation, run it to its end, check the accounting, and return it."""
    submitted = await submit(conn, kind, where, spec, actor="operator", **more)
    await run_to_end(runner)
    await check_sums(conn, submitted["id"])
    return await batch.get(conn, submitted["id"])


async def undone(conn: Conn, runner: Runner, operation: Row, **more: Any) -> Row:
    """Undo an operation and run the undo to its end."""
    begun = await undo(conn, operation["id"], actor="ada", **more)
    await run_to_end(runner)
    return await check_sums(conn, begun["id"])


async def check_sums(conn: Conn, operation_id: UUID) -> Row:
    """Check that item rows, counters and totals agree, and return the operation."""
    operation = await batch.get(conn, operation_id)
    items = await rows(
        conn,
        "SELECT state, reason FROM awa.batch_operation_items WHERE operation_id = %s",
        operation_id,
    )
    states = Counter(item["state"] for item in items)
    assert (operation["total_matched"] or 0) == len(items)
    for state in ("processed", "skipped", "errored"):
        assert operation[state] == states[state], state
    assert (operation["pending"] or 0) == states["pending"]
    seen: dict[str, Counter[str]] = {}
    for item in items:
        if item["state"] != "pending":
            seen.setdefault(item["state"], Counter())[item["reason"] or "changed"] += 1
    assert operation["totals"] == {state: dict(reasons) for state, reasons in seen.items()}
    return operation


async def jobs_by(conn: Conn, column: str) -> dict[Any, int]:
    """Count the jobs for each value of a column of awa.jobs."""
    result_rows = await rows(conn, "SELECT to_jsonb(j) AS job FROM awa.jobs j")
    return dict(Counter(row["job"][column] for row in result_rows))


async def pictures(conn: Conn) -> list[Row]:
    """Return everything about each job except its position in its lane."""
    return await rows(conn, f"SELECT {EXACT} FROM awa.jobs ORDER BY id")


async def letter_ids(conn: Conn) -> list[int]:
    """Return the ids of all dead letters."""
    return list(await value(conn, "SELECT ARRAY(SELECT job_id FROM awa.dlq_entries ORDER BY 1)"))


async def delete_ended(conn: Conn, ids: list[int]) -> int:
    """Delete ended jobs as a purge does. Returns how many existed."""
    return len(await rows(conn, "SELECT * FROM awa.delete_ended(%s::bigint[])", ids))
