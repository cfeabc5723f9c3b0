"""Absurd with its async SDK, and the commands of `awa_workflows.py`.

A client has one connection, so the process runs several workers. A child emits an event for its
parent, because `await_task_result` polls and holds a slot.
"""

import asyncio
from functools import partial
from typing import Any

import psycopg
import words
from absurd_sdk import AsyncAbsurd, AsyncTaskContext
from absurdctl import BUNDLED_SCHEMA_SQL

WORKERS = 4
POLL_S = 0.01
SINGLE_POLL_S = 0.001


async def install(order: words.Order) -> dict[str, Any]:
    """Create the schema and the queue."""
    async with await psycopg.AsyncConnection.connect(order.url, autocommit=True) as conn:
        await conn.execute(BUNDLED_SCHEMA_SQL)
    await AsyncAbsurd(order.url, order.queue).create_queue()
    return {}


async def _nothing(n: int) -> int:
    return n


async def _client(order: words.Order, ended: asyncio.Queue[None]) -> AsyncAbsurd:
    """Return a client that adds an item to `ended` when a workflow's completion is stored."""
    conn = await psycopg.AsyncConnection.connect(order.url, autocommit=True)
    client = AsyncAbsurd(conn, order.queue)

    def report_end() -> None:
        task = asyncio.current_task()
        assert task is not None
        task.add_done_callback(lambda _: ended.put_nowait(None))

    async def spawn(context: AsyncTaskContext, n: int) -> None:
        event = f"{context.task_id}:{n}"
        await client.spawn("child", {"n": n, "event": event}, idempotency_key=event)

    @client.register_task("child")
    async def child(params: dict[str, Any], context: AsyncTaskContext) -> None:
        await context.emit_event(params["event"], params["n"])

    @client.register_task("inline_steps")
    async def inline_steps(steps: int, context: AsyncTaskContext) -> None:
        for n in range(steps):
            await context.step("step", partial(_nothing, n))
        report_end()

    @client.register_task("child_steps")
    async def child_steps(steps: int, context: AsyncTaskContext) -> None:
        for n in range(steps):
            await context.step("spawn", partial(spawn, context, n))
            await context.await_event(f"{context.task_id}:{n}")
        report_end()

    @client.register_task("fan_out")
    async def fan_out(steps: int, context: AsyncTaskContext) -> None:
        async def spawn_all() -> None:
            for n in range(steps):
                await spawn(context, n)

        await context.step("spawn", spawn_all)
        # The last one first, so that the parent is rarely suspended.
        events = [f"{context.task_id}:{n}" for n in reversed(range(steps))]
        assert [await context.await_event(one) for one in events] == list(range(steps))[::-1]
        report_end()

    return client


async def _run(name: str, order: words.Order) -> dict[str, Any]:
    ended: asyncio.Queue[None] = asyncio.Queue()
    clients = [await _client(order, ended) for _ in range(WORKERS)]
    workers = [
        asyncio.create_task(one.start_worker(concurrency=order.concurrency, poll_interval=POLL_S))
        for one in clients
    ]
    producer = await _client(order, ended)
    await asyncio.sleep(words.WARM_UP_S)
    watch = words.Stopwatch()
    for _ in range(order.count):
        await producer.spawn(name, order.batch)
    for _ in range(order.count):
        await ended.get()
    assert not any(worker.done() for worker in workers)
    return watch.read()


async def single_chain(order: words.Order) -> dict[str, Any]:
    """Run one workflow at a time, from its spawn to its completion."""
    ended: asyncio.Queue[None] = asyncio.Queue()
    client, producer = await _client(order, ended), await _client(order, ended)
    worker = asyncio.create_task(client.start_worker(poll_interval=SINGLE_POLL_S))

    async def one() -> None:
        await producer.spawn("inline_steps", order.batch)
        await ended.get()

    seen = await words.one_by_one(order.count, one)
    assert not worker.done()
    return seen


if __name__ == "__main__":
    runs = {name: partial(_run, name) for name in ("inline_steps", "child_steps", "fan_out")}
    words.run({"install": install, "single_chain": single_chain, **runs})
