"""DBOS with async workflows, and the commands of `awa_workflows.py`.

Workflows start directly in this process, which is faster than through a queue. Children use a
queue, because that makes them jobs that any worker can run.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import words
from dbos import DBOS

CONNECTIONS = 20
QUEUE_POLL_S = 0.02
RESULT_POLL_S = 0.1
QUEUE = "children"


@DBOS.step()
async def nothing(n: int) -> int:
    """An inline step."""
    return n


@DBOS.workflow()
async def child(n: int) -> int:
    """A step as a job."""
    return n


@DBOS.workflow()
async def inline_steps(steps: int) -> None:
    """Run steps in the workflow."""
    for n in range(steps):
        await nothing(n)


@DBOS.workflow()
async def child_steps(steps: int) -> None:
    """Run children one after the other."""
    for n in range(steps):
        handle = await DBOS.enqueue_workflow_async(QUEUE, child, n)
        await handle.get_result(polling_interval_sec=RESULT_POLL_S)


@DBOS.workflow()
async def fan_out(steps: int) -> None:
    """Start all children, then wait for each."""
    handles = [await DBOS.enqueue_workflow_async(QUEUE, child, n) for n in range(steps)]
    results = [await handle.get_result(polling_interval_sec=RESULT_POLL_S) for handle in handles]
    assert results == list(range(steps))


async def install(order: words.Order) -> dict[str, Any]:
    """Create the schema, and start."""
    config = {"name": "bench", "system_database_url": order.url, "log_level": "ERROR"}
    DBOS(config=config | {"sys_db_pool_size": CONNECTIONS})
    DBOS.launch()
    return {}


async def _run(workflow: Callable[[int], Awaitable[None]], order: words.Order) -> dict[str, Any]:
    await install(order)
    if workflow is not inline_steps:  # polling would only slow it down
        await DBOS.register_queue_async(QUEUE, polling_interval_sec=QUEUE_POLL_S)
        await asyncio.sleep(1)  # until the queue is polled
    await asyncio.sleep(words.WARM_UP_S)
    watch = words.Stopwatch()
    await words.concurrently(order.count, order.concurrency, lambda: workflow(order.batch))
    return watch.read()


async def single_chain(order: words.Order) -> dict[str, Any]:
    """Run one workflow at a time."""
    await install(order)
    return await words.one_by_one(order.count, lambda: inline_steps(order.batch))


if __name__ == "__main__":
    words.run(
        {
            "install": install,
            "single_chain": single_chain,
            "inline_steps": partial(_run, inline_steps),
            "child_steps": partial(_run, child_steps),
            "fan_out": partial(_run, fan_out),
        }
    )
