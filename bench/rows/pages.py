"""Response times of the console's queries with a million jobs, while workers and operations run.

A tenth of the jobs waits in ten queues with four kinds each. The others have ended, and one in 20
of them failed. Meanwhile a worker runs 200 jobs per second from another queue, and operations
repeatedly change the priority of all waiting jobs. The planner's statistics aren't updated after
the jobs are inserted.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Any

import psycopg

from awa.core.db.pool import Pool, connection, make_pool
from awa.core.db.run import Connection
from awa.core.engine.working import runtimes
from awa.core.query.filter import JobFilter
from awa.core.query.finding import count
from awa.jobs import read as jobs
from awa.monitoring import service as monitoring
from awa.monitoring.figures import kinds
from awa.queues import read as queues
from bench.figures import median, percentile
from bench.lines import Figure, Line
from bench.peers import AWA, running
from bench.rows.engine import claim, register
from bench.statements import statement
from bench.testbed import Testbed

QUEUES = 10
CHUNK_JOBS = 5_000
CLAIM_JOBS = 100
BUSY = "busy"
BUSY_RATE = 200

Read = Callable[[Connection], Awaitable[Any]]

LINES = (
    Line("pages-median", "pages", "slowest query of the console with a million jobs, median"),
    Line("pages-p99", "pages", "slowest query of the console, 99th percentile"),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Create the jobs, start the load, and run all queries alternately."""
    stored, looks = testbed.scaled(1_000_000, 4_000), testbed.scaled(60, 2)
    with testbed.fresh(AWA) as url:
        fill(testbed, url, stored)
        busy = {"queue": BUSY, "count": 10**7, "rate": BUSY_RATE}
        with (
            running(AWA, "listen", url, **busy) as worker,
            running(AWA, "produce", url, **busy),
            running(AWA, "repeat_operations", url) as operator,
        ):
            worker.event("ready")
            operator.event("submitted")
            seen = asyncio.run(look(url, reads_of(stored), looks))
    for name, took_ms in seen.items():
        at_99 = percentile(took_ms, 0.99)
        testbed.log(f"{name}: median {median(took_ms):.0f}, p99 {at_99:.0f} ms")
    return {
        "pages-median": _slowest({name: median(ms) for name, ms in seen.items()}),
        "pages-p99": _slowest({name: percentile(ms, 0.99) for name, ms in seen.items()}),
    }


def fill(testbed: Testbed, url: str, stored: int) -> None:
    """Complete nine of ten jobs of each queue."""
    each, ended = stored // QUEUES, stored // QUEUES * 9 // 10
    with testbed.connect(url) as session:
        runtime_id = register(session)
        for number in range(QUEUES):
            _enqueue(session, number, ended)
            while claimed := claim(session, f"queue-{number}", CLAIM_JOBS, runtime_id)[0]:
                params = {
                    "runtime_id": runtime_id,
                    "lane_ids": [row[1] for row in claimed],
                    "claim_nos": [row[2] for row in claimed],
                    "lane_seqs": [row[3] for row in claimed],
                }
                session.execute(statement("end_mixed").encode(), params)
        for number in range(QUEUES):
            _enqueue(session, number, each - ended)
        session.execute(statement("runtime_is_done").encode(), {"id": runtime_id})


def _enqueue(session: psycopg.Connection[Any], number: int, jobs_: int) -> None:
    for first in range(0, jobs_, CHUNK_JOBS):
        chunk = min(CHUNK_JOBS, jobs_ - first)
        params = {"queue": f"queue-{number}", "number": number, "jobs": chunk}
        session.execute(statement("enqueue_mixed").encode(), params)


def reads_of(stored: int) -> dict[str, Read]:
    """Return the console's queries by name, for a database with this many jobs."""

    def page(**fields: Any) -> Read:
        return lambda conn: jobs.page(conn, JobFilter.parse(fields))

    def counts(**fields: Any) -> Read:
        return lambda conn: count.counts_by_state(conn, JobFilter.parse(fields))

    def whole(**fields: Any) -> Read:
        async def read(conn: Connection) -> None:
            given = JobFilter.parse(fields)
            shown = await jobs.list_jobs(conn, given)
            await count.counts_by_state(conn, given, waiting=shown.waiting)

        return read

    return {
        "jobs": page(),
        "jobs of a queue": page(queue="queue-3"),
        "jobs of a kind": page(kind="kind_07"),
        "jobs with a tag": page(tag="customer:77"),
        "jobs with an argument": page(args_contains={"amount": 77}),
        "jobs of no kind": page(kind="none"),
        "waiting jobs": page(state="available"),
        "waiting jobs of a kind": page(state="available", kind="kind_00"),
        "running jobs": page(state="running"),
        "completed jobs": page(state="completed"),
        "completed jobs of the oldest queue": page(state="completed", queue="queue-0"),
        "failed jobs of a kind": page(state="failed", kind="kind_04"),
        "counts by state": counts(),
        "counts of a queue": counts(queue="queue-3"),
        "counts of a kind": counts(kind="kind_07"),
        "counts of a tag": counts(tag="customer:77"),
        "jobs with their counts": whole(),
        "jobs of a kind with their counts": whole(kind="kind_07"),
        "an old job": lambda conn: jobs.detail(conn, stored // 3),
        "a waiting job": lambda conn: jobs.detail(conn, stored - 7),
        "queues": queues.page,
        "a queue": lambda conn: queues.detail(conn, "queue-5"),
        "kinds": kinds.listing,
        "runtimes": runtimes.page,
        "overview": monitoring.overview,
    }


async def look(url: str, reads: dict[str, Read], looks: int) -> dict[str, list[float]]:
    """Run the queries alternately, and return their times in milliseconds."""
    seen: dict[str, list[float]] = {name: [] for name in reads}
    pool = make_pool(url, min_size=1, max_size=2)
    await pool.open()
    try:
        for _ in range(looks):
            for name, read in reads.items():
                seen[name].append(await _timed(pool, read))
    finally:
        await pool.close()
    return seen


async def _timed(pool: Pool, read: Read) -> float:
    began = time.monotonic()
    async with connection(pool) as conn, conn.transaction():
        await read(conn)
    return (time.monotonic() - began) * 1000


def _slowest(by_read: dict[str, float]) -> Figure:
    name = max(by_read, key=lambda one: by_read[one])
    return Figure(by_read[name], "ms", note=f"the slowest is: {name}")
