"""Procrastinate 3 with its fastest settings: psycopg 3, a pool, batches, one worker with many jobs.

Completed jobs are kept, which is its default and faster.
"""

import asyncio
import os
from typing import Any

import procrastinate
import words

POOL_SIZE = 20
CONCURRENCY = 100
"""Jobs per second for 6,000 jobs on a quiet machine with a concurrency of 10: 424, 20: 448, 50:
433, 100: 444, 500: 440. Larger backlogs are slower.
"""


def _app(order: words.Order) -> procrastinate.App:
    connector = procrastinate.PsycopgConnector(
        conninfo=order.url, min_size=POOL_SIZE, max_size=POOL_SIZE
    )
    return procrastinate.App(connector=connector)


async def install(order: words.Order) -> dict[str, Any]:
    """Create its schema."""
    app = _app(order)
    async with app.open_async():
        await app.schema_manager.apply_schema_async()
    return {}


async def enqueue(order: words.Order) -> dict[str, Any]:
    """Enqueue in bulk, one statement per batch."""
    app = _app(order)
    task = app.task(name="noop", queue=order.queue)(_nothing)
    arguments = words.arguments(order)
    async with app.open_async():
        watch = words.Stopwatch()
        for batch in words.batches(arguments, order.batch):
            await task.batch_defer_async(*batch)
        return watch.read()


async def drain(order: words.Order) -> dict[str, Any]:
    """Run one worker until no job is waiting or running."""
    tally = words.Tally(order.count)
    app = _app(order)

    async def handle(**arguments: Any) -> None:
        assert arguments
        tally.one()

    app.task(name="noop", queue=order.queue)(handle)
    async with app.open_async():
        watch = words.Stopwatch()
        worker = asyncio.create_task(
            app.run_worker_async(
                queues=[order.queue], concurrency=CONCURRENCY, install_signal_handlers=False
            )
        )
        await tally.wait()
        await words.until_none_left(lambda: _unfinished(app))
        seen = watch.read()
        worker.cancel()
    return seen


async def attend_defaults(order: words.Order) -> dict[str, Any]:
    """Run a worker with default settings and `count` queues until standard input is closed."""
    app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=order.url))
    queues = [f"queue{number}" for number in range(order.count)]
    app.task(name="noop", queue=queues[0])(_nothing)
    async with app.open_async():
        running = app.run_worker_async(queues=queues, install_signal_handlers=False)
        worker = asyncio.create_task(running)
        words.say("ready", pid=os.getpid())
        await words.until_input_ends()
        worker.cancel()
    return {}


async def _nothing(**arguments: Any) -> None:
    assert arguments


async def _unfinished(app: procrastinate.App) -> int:
    found = await app.connector.execute_query_one_async(words.statement("procrastinate_unfinished"))
    return int(found["unfinished"])


if __name__ == "__main__":
    words.run(
        {"install": install, "enqueue": enqueue, "drain": drain, "attend_defaults": attend_defaults}
    )
