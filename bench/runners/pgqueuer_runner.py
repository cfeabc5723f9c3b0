"""PgQueuer 1.x with its fastest settings: asyncpg, uvloop, a pool, large batches, tuned autovacuum.

Durability has its default ("durable"). Unlogged tables would be faster but lose the queue in a
crash.
"""

import asyncio
import json
import os
from datetime import timedelta
from typing import Any

import asyncpg
import uvloop
import words
from pgqueuer import PgQueuer, Queries
from pgqueuer.models import Job

ENTRYPOINT = "noop"
POOL_SIZE = 8
DEQUEUE_BATCH = 2_000
"""Jobs per second on a quiet machine for batches of 100: 8,800, 500: 16,500, 1,000: 22,000, 2,000:
23,500, 4,000: 21,000.
"""
LATENCY_BATCH = 10


async def install(order: words.Order) -> dict[str, Any]:
    """Create its schema with the recommended autovacuum settings."""
    connection = await asyncpg.connect(order.url)
    queries = Queries.from_asyncpg_connection(connection)
    await queries.install()
    await queries.optimize_autovacuum()
    await connection.close()
    return {}


async def enqueue(order: words.Order) -> dict[str, Any]:
    """Enqueue in bulk, one statement per batch."""
    connection = await asyncpg.connect(order.url)
    queries = Queries.from_asyncpg_connection(connection)
    arguments = words.arguments(order)
    watch = words.Stopwatch()
    for batch in words.batches(arguments, order.batch):
        size = len(batch)
        payloads: list[bytes | None] = [json.dumps(args).encode() for args in batch]
        await queries.enqueue([ENTRYPOINT] * size, payloads, [0] * size)
    return watch.read()


async def singles(order: words.Order) -> dict[str, Any]:
    """Enqueue single jobs from several tasks."""
    pool = await _pool(order, order.concurrency)
    queries = Queries.from_asyncpg_pool(pool)
    payload = json.dumps(words.SMALL).encode()
    watch = words.Stopwatch()
    await words.concurrently(
        order.count, order.concurrency, lambda: queries.enqueue(ENTRYPOINT, payload)
    )
    return watch.read()


async def singles_defaults(order: words.Order) -> dict[str, Any]:
    """Enqueue single jobs, with a connection for each task. Its pool would add a round trip."""
    connections = [await asyncpg.connect(order.url) for _ in range(order.concurrency)]
    free = [Queries.from_asyncpg_connection(connection) for connection in connections]

    async def one() -> None:
        queries = free.pop()
        await queries.enqueue(ENTRYPOINT, json.dumps(words.SMALL).encode())
        free.append(queries)

    watch = words.Stopwatch()
    await words.concurrently(order.count, order.concurrency, one)
    return watch.read()


async def drain(order: words.Order) -> dict[str, Any]:
    """Run one worker until the queue's table is empty."""
    return await _drain(order, batch_size=DEQUEUE_BATCH)


async def _drain(order: words.Order, **settings: Any) -> dict[str, Any]:
    tally = words.Tally(order.count)
    pool = await _pool(order, POOL_SIZE)
    pgq = PgQueuer.from_asyncpg_pool(pool)

    async def handle(job: Job) -> None:
        json.loads(job.payload or b"{}")
        tally.one()

    async def in_thread(job: Job) -> None:
        """PgQueuer accepts only async functions, and recommends this for plain ones."""
        json.loads(job.payload or b"{}")
        await asyncio.to_thread(tally.one)

    pgq.entrypoint(ENTRYPOINT)(in_thread if order.plain else handle)
    watch = words.Stopwatch()
    worker = asyncio.create_task(pgq.run(**settings))
    await tally.wait()
    await words.until_none_left(lambda: pool.fetchval(words.statement("pgqueuer_unfinished")))
    seen = watch.read()
    worker.cancel()
    return seen


async def cancel(order: words.Order) -> dict[str, Any]:
    """Cancel all jobs. The ids of one call must fit into a notification."""
    connection = await asyncpg.connect(order.url)
    queries = Queries.from_asyncpg_connection(connection)
    watch = words.Stopwatch()
    ids = await connection.fetchval(words.statement("pgqueuer_ids"))
    for batch in words.batches(ids, order.batch):
        await queries.mark_job_as_cancelled(batch)
    return watch.read()


async def listen(order: words.Order) -> dict[str, Any]:
    """Run one worker and record the latency of each job."""
    tally = words.Tally(order.count)
    pgq = PgQueuer.from_asyncpg_pool(await _pool(order, POOL_SIZE))

    @pgq.entrypoint(ENTRYPOINT)
    async def handle(job: Job) -> None:
        tally.picked_up(json.loads(job.payload or b"{}")["sent"])

    worker = asyncio.create_task(
        pgq.run(batch_size=LATENCY_BATCH, dequeue_timeout=timedelta(seconds=30))
    )
    await asyncio.sleep(1)
    watch = words.Stopwatch()
    words.say("ready")
    await tally.wait()
    seen = watch.read()
    worker.cancel()
    return seen | {"latencies_ms": tally.latencies_ms}


async def attend(order: words.Order) -> dict[str, Any]:
    """Run one worker until standard input is closed."""
    pgq = PgQueuer.from_asyncpg_pool(await _pool(order, POOL_SIZE))

    @pgq.entrypoint(ENTRYPOINT)
    async def handle(job: Job) -> None: ...

    worker = asyncio.create_task(pgq.run())
    await asyncio.sleep(1)
    words.say("ready")
    await words.until_input_ends()
    worker.cancel()
    return {}


async def attend_defaults(order: words.Order) -> dict[str, Any]:
    """Run a worker with one connection and `count` entrypoints until standard input is closed."""
    pgq = PgQueuer.from_asyncpg_connection(await asyncpg.connect(order.url))

    async def handle(job: Job) -> None: ...

    for number in range(order.count):
        pgq.entrypoint(f"queue{number}")(handle)
    worker = asyncio.create_task(pgq.run())
    words.say("ready", pid=os.getpid())
    await words.until_input_ends()
    worker.cancel()
    return {}


async def produce(order: words.Order) -> dict[str, Any]:
    """Enqueue single jobs at a constant rate."""
    queries = Queries.from_asyncpg_pool(await _pool(order, 4))

    async def one(sent: float) -> None:
        await queries.enqueue(ENTRYPOINT, json.dumps({"sent": sent}).encode())

    await words.at_rate(order, one)
    return {}


async def _pool(order: words.Order, size: int) -> Any:
    return await asyncpg.create_pool(order.url, min_size=size, max_size=size)


if __name__ == "__main__":
    uvloop.install()
    words.run(
        {
            "install": install,
            "enqueue": enqueue,
            "singles": singles,
            "drain": drain,
            "enqueue_calls": enqueue,
            "drain_defaults": _drain,
            "singles_defaults": singles_defaults,
            "listen": listen,
            "produce": produce,
            "attend": attend,
            "attend_defaults": attend_defaults,
            "cancel": cancel,
        }
    )
