"""The commands of Awa's program for workflows. `count` is the number of workflows, and `batch` that
of the steps or children of each.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import words

import awa

MAX_WORKERS = 2_000
CONTINUE_AFTER_STEPS = 100
WARM_UP_S = 0.5
SLEEP_S = 7 * 86_400


async def nothing(n: int) -> int:
    """The step of all workflows."""
    return n


async def _branch(child: Any, n: int) -> Any:
    return await child.run(n)


def _client(order: words.Order, tally: words.Tally) -> tuple[awa.AsyncClient, dict[str, Any]]:
    client = awa.AsyncClient(order.url, prepare=True)
    child = client.task(queue=order.queue)(nothing)
    workflow = client.workflow(queue=order.queue)

    @client.task(queue=order.queue)
    async def plain(n: int) -> int:
        tally.one()
        return n

    @workflow
    async def child_steps(steps: int) -> None:
        for n in range(steps):
            await child.run(n)
        tally.one()

    @workflow
    async def fan_out(steps: int) -> None:
        assert await awa.gather(child.run(n) for n in range(steps)) == list(range(steps))
        tally.one()

    @workflow
    async def branches(steps: int) -> None:
        assert await awa.gather(_branch(child, n) for n in range(steps)) == list(range(steps))
        tally.one()

    @workflow
    async def loop(steps: int) -> None:
        for n in range(min(steps, CONTINUE_AFTER_STEPS)):
            await child.run(n)
        if steps > CONTINUE_AFTER_STEPS:
            await awa.continue_as_new(steps - CONTINUE_AFTER_STEPS)
        tally.one()

    @workflow
    async def sleepers(steps: int) -> None:
        tally.one()
        await awa.sleep(SLEEP_S)

    tasks = (plain, child_steps, fan_out, branches, loop, sleepers)
    return client, {task.kind: task for task in tasks}


async def _run(kind: str, order: words.Order) -> dict[str, Any]:
    """Enqueue jobs for a running worker, and wait until their ends are recorded."""
    tally = words.Tally(order.count)
    client, tasks = _client(order, tally)
    await client.start([(order.queue, MAX_WORKERS)])
    await asyncio.sleep(WARM_UP_S)
    watch = words.Stopwatch()
    calls = [(n if kind == "plain" else order.batch,) for n in range(order.count)]
    await tasks[kind].enqueue_many(calls)
    await tally.wait()

    async def unfinished() -> int:
        async with client.transaction() as tx:
            found = await tx.fetch_one(words.statement("awa_unfinished"))
        return int(found["unfinished"]) if found else 0

    await words.until_none_left(unfinished)
    seen = watch.read()
    await client.close()
    return seen


COMMANDS: dict[str, Callable[[words.Order], Awaitable[dict[str, Any]]]] = {
    kind: partial(_run, kind)
    for kind in ("plain", "child_steps", "fan_out", "branches", "loop", "sleepers")
}
