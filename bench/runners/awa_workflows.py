"""The commands of Awa's program for workflows. `count` is the number of workflows, and `batch` that
of the steps or children of each.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import protocol

import awa

MAX_WORKERS = 2_000
CONTINUE_AFTER_STEPS = 100
WINDOW_CALLS = 50
WARM_UP_S = 0.5
SLEEP_S = 7 * 86_400


async def nothing(n: int) -> int:
    """The step of all workflows."""
    return n


async def _branch(child: Any, n: int) -> Any:
    return await child.run(n)


def _client(
    request: protocol.Request, counter: protocol.JobCounter
) -> tuple[awa.AsyncClient, dict[str, Any]]:
    client = awa.AsyncClient(request.url, prepare=True)
    child = client.task(queue=request.queue)(nothing)
    workflow = client.workflow(queue=request.queue)

    @client.task(queue=request.queue)
    async def plain(n: int) -> int:
        counter.record()
        return n

    @workflow
    async def child_steps(steps: int) -> None:
        for n in range(steps):
            await child.run(n)
        counter.record()

    @workflow
    async def fan_out(steps: int) -> None:
        assert await awa.gather(child.run(n) for n in range(steps)) == list(range(steps))
        counter.record()

    @workflow
    async def window(steps: int) -> None:
        calls = (child.run(n) for n in range(steps))
        assert await awa.gather(calls, limit=WINDOW_CALLS) == list(range(steps))
        counter.record()

    @workflow
    async def branches(steps: int) -> None:
        assert await awa.gather(_branch(child, n) for n in range(steps)) == list(range(steps))
        counter.record()

    @workflow
    async def loop(steps: int) -> None:
        for n in range(min(steps, CONTINUE_AFTER_STEPS)):
            await child.run(n)
        if steps > CONTINUE_AFTER_STEPS:
            await awa.continue_as_new(steps - CONTINUE_AFTER_STEPS)
        counter.record()

    @workflow
    async def sleepers(steps: int) -> None:
        counter.record()
        await awa.sleep(SLEEP_S)

    tasks = (plain, child_steps, fan_out, window, branches, loop, sleepers)
    return client, {task.kind: task for task in tasks}


async def _run(kind: str, slots: int | None, request: protocol.Request) -> dict[str, Any]:
    """Enqueue jobs for a running worker, and wait until their ends are recorded.

    Without `slots`, the request's concurrency counts.
    """
    counter = protocol.JobCounter(request.count)
    client, tasks = _client(request, counter)
    await client.start([(request.queue, slots or request.concurrency)])
    await asyncio.sleep(WARM_UP_S)
    watch = protocol.Stopwatch()
    calls = [(n if kind == "plain" else request.batch,) for n in range(request.count)]
    await tasks[kind].enqueue_many(calls)
    await counter.wait()

    async def unfinished() -> int:
        async with client.transaction() as tx:
            found = await tx.fetch_one(protocol.statement("awa_unfinished"))
        return int(found["unfinished"]) if found else 0

    await protocol.until_none_left(unfinished)
    seen = watch.read()
    await client.close()
    return seen


COMMANDS: dict[str, Callable[[protocol.Request], Awaitable[dict[str, Any]]]] = {
    kind: partial(_run, kind, MAX_WORKERS)
    for kind in ("plain", "child_steps", "fan_out", "branches", "loop", "sleepers")
} | {
    "with_limit": partial(_run, "window", None),
    "without_limit": partial(_run, "fan_out", None),
}
