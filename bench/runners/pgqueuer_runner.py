"""PgQueuer with its fastest settings: asyncpg, uvloop, a pool, large batches, tuned autovacuum.

Durability has its default ("durable"). Unlogged tables would be faster but lose the queue in a
crash.
"""

import asyncio
import json
import os
from typing import Any

import asyncpg
import protocol
import uvloop
from pgqueuer import PgQueuer, Queries
from pgqueuer.models import Job

ENTRYPOINT = "noop"
POOL_SIZE = 8
DEQUEUE_BATCH = 2_000
"""The fastest of 500, 1,000, 2,000 and 4,000. Try them again with each new version of PgQueuer."""


async def install(request: protocol.Request) -> dict[str, Any]:
    """Create its schema with the recommended autovacuum settings."""
    connection = await asyncpg.connect(request.url)
    queries = Queries.from_asyncpg_connection(connection)
    await queries.install()
    await queries.optimize_autovacuum()
    await connection.close()
    return {}


async def enqueue(request: protocol.Request) -> dict[str, Any]:
    """Enqueue in bulk, one statement per batch."""
    connection = await asyncpg.connect(request.url)
    queries = Queries.from_asyncpg_connection(connection)
    arguments = protocol.arguments(request)
    watch = protocol.Stopwatch()
    for batch in protocol.batches(arguments, request.batch):
        size = len(batch)
        payloads: list[bytes | None] = [json.dumps(args).encode() for args in batch]
        await queries.enqueue([ENTRYPOINT] * size, payloads, [0] * size)
    return watch.read()


async def drain(request: protocol.Request) -> dict[str, Any]:
    """Run one worker until the queue's table is empty."""
    return await _drain(request, batch_size=DEQUEUE_BATCH)


async def _drain(request: protocol.Request, **settings: Any) -> dict[str, Any]:
    counter = protocol.JobCounter(request.count)
    pool = await _pool(request, POOL_SIZE)
    pgq = PgQueuer.from_asyncpg_pool(pool)

    async def handle(job: Job) -> None:
        json.loads(job.payload or b"{}")
        counter.record()

    async def in_thread(job: Job) -> None:
        """PgQueuer accepts only async functions, and recommends this for synchronous ones."""
        json.loads(job.payload or b"{}")
        await asyncio.to_thread(counter.record)

    pgq.entrypoint(ENTRYPOINT)(in_thread if request.sync else handle)
    watch = protocol.Stopwatch()
    worker = asyncio.create_task(pgq.run(**settings))
    await counter.wait()
    await protocol.until_none_left(lambda: pool.fetchval(protocol.statement("pgqueuer_unfinished")))
    seen = watch.read()
    worker.cancel()
    return seen


async def run_worker(request: protocol.Request) -> dict[str, Any]:
    """Run one worker until standard input is closed."""
    pgq = PgQueuer.from_asyncpg_pool(await _pool(request, POOL_SIZE))

    @pgq.entrypoint(ENTRYPOINT)
    async def handle(job: Job) -> None: ...

    worker = asyncio.create_task(pgq.run())
    await asyncio.sleep(1)
    protocol.emit("ready")
    await protocol.until_input_ends()
    worker.cancel()
    return {}


async def run_worker_defaults(request: protocol.Request) -> dict[str, Any]:
    """Run a worker with one connection and `count` entrypoints until standard input is closed."""
    pgq = PgQueuer.from_asyncpg_connection(await asyncpg.connect(request.url))

    async def handle(job: Job) -> None: ...

    for number in range(request.count):
        pgq.entrypoint(f"queue{number}")(handle)
    worker = asyncio.create_task(pgq.run())
    protocol.emit("ready", pid=os.getpid())
    await protocol.until_input_ends()
    worker.cancel()
    return {}


async def _pool(request: protocol.Request, size: int) -> Any:
    return await asyncpg.create_pool(request.url, min_size=size, max_size=size)


if __name__ == "__main__":
    uvloop.install()
    protocol.run(
        {
            "install": install,
            "enqueue": enqueue,
            "drain": drain,
            "enqueue_calls": enqueue,
            "drain_defaults": _drain,
            "run_worker": run_worker,
            "run_worker_defaults": run_worker_defaults,
        }
    )
