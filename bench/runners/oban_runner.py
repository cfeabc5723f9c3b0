"""Oban for Python as its own command line runs it: psycopg 3 and uvloop."""

import asyncio
from typing import Any

import protocol
import uvloop
from oban import Job, Oban, worker
from oban.schema import install as install_schema
from psycopg_pool import AsyncConnectionPool

QUEUE = "bench"
SLOTS = 50
POOL_SIZE = 10


@worker(queue=QUEUE)
class Noop:
    """An empty job."""

    async def process(self, job: Job) -> None:
        """Do nothing."""


async def install(request: protocol.Request) -> dict[str, Any]:
    """Create its schema."""
    async with pool_for(request) as pool:
        await install_schema(pool)
    return {}


async def run_worker(request: protocol.Request) -> dict[str, Any]:
    """Run one worker until standard input is closed."""
    async with pool_for(request) as pool, Oban(pool=pool, queues={QUEUE: SLOTS}):
        await asyncio.sleep(1)
        protocol.emit("ready")
        await protocol.until_input_ends()
    return {}


async def cancel(request: protocol.Request) -> dict[str, Any]:
    """Measure the one call that cancels jobs by id. Enqueueing all of them would take long."""
    async with pool_for(request) as pool:
        oban = Oban(pool=pool)
        first = await oban.enqueue(Noop.new(protocol.SMALL))  # type: ignore[attr-defined]
        async with pool.connection() as conn:
            copies = await conn.execute(
                protocol.statement("oban_copies"), {"copies": request.count - 1}
            )
            ids = [first.id, *(job_id for (job_id,) in await copies.fetchall())]
            await conn.execute(protocol.statement("analyze"))
        watch = protocol.Stopwatch()
        assert await oban.cancel_many_jobs(ids) == request.count
        return watch.read()


def pool_for(request: protocol.Request) -> AsyncConnectionPool[Any]:
    """Return a pool that opens with its `async with` block."""
    return AsyncConnectionPool(request.url, min_size=1, max_size=POOL_SIZE, open=False)


if __name__ == "__main__":
    uvloop.install()
    protocol.run({f.__name__: f for f in (install, run_worker, cancel)})
