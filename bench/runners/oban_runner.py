"""Oban for Python as its own command line runs it: psycopg 3 and uvloop."""

import asyncio
from typing import Any

import uvloop
import words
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


async def install(order: words.Order) -> dict[str, Any]:
    """Create its schema."""
    async with _pool(order) as pool:
        await install_schema(pool)
    return {}


async def attend(order: words.Order) -> dict[str, Any]:
    """Run one worker until standard input is closed."""
    async with _pool(order) as pool, Oban(pool=pool, queues={QUEUE: SLOTS}):
        await asyncio.sleep(1)
        words.say("ready")
        await words.until_input_ends()
    return {}


async def cancel(order: words.Order) -> dict[str, Any]:
    """Measure the one call that cancels jobs by id. Enqueueing all of them would take long."""
    async with _pool(order) as pool:
        oban = Oban(pool=pool)
        first = await oban.enqueue(Noop.new(words.SMALL))  # type: ignore[attr-defined]
        async with pool.connection() as conn:
            copies = await conn.execute(words.statement("oban_copies"), {"copies": order.count - 1})
            ids = [first.id, *(job_id for (job_id,) in await copies.fetchall())]
            await conn.execute(words.statement("analyze"))
        watch = words.Stopwatch()
        assert await oban.cancel_many_jobs(ids) == order.count
        return watch.read()


def _pool(order: words.Order) -> AsyncConnectionPool[Any]:
    return AsyncConnectionPool(order.url, min_size=1, max_size=POOL_SIZE, open=False)


if __name__ == "__main__":
    uvloop.install()
    words.run({f.__name__: f for f in (install, attend, cancel)})
