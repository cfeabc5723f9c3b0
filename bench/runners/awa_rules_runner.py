"""Awa's programs for the measurements of rules."""

import asyncio
import time
from typing import Any

import awa_runner
import words

import awa

FLOODER = "customer:flood"
FLOOD_CALLS_A_SECOND = 50
SLOTS = 10
WORK_S = 0.05
"""With these, one worker runs at most 200 jobs per second."""


async def work(order: words.Order) -> dict[str, Any]:
    """Run one worker until standard input is closed. Returns when each `noop` job started, and how
    long the `stamped` jobs waited.
    """
    starts_s: list[float] = []
    tally = words.Tally(0)
    client = awa.AsyncClient(order.url)

    @client.task(dict, kind="noop", queue=order.queue)
    async def matching(job: awa.Job[dict[str, Any]]) -> None:
        starts_s.append(time.monotonic())
        await asyncio.sleep(WORK_S)

    @client.task(dict, kind="stamped", queue=order.queue)
    async def other(job: awa.Job[dict[str, Any]]) -> None:
        tally.picked_up(job.args["sent"])
        await asyncio.sleep(WORK_S)

    await client.start([(order.queue, SLOTS)])
    await asyncio.sleep(1)
    words.say("ready")
    await words.until_input_ends()
    return {"starts_s": starts_s, "latencies_ms": tally.latencies_ms}


async def flood(order: words.Order) -> dict[str, Any]:
    """Enqueue one tenant's jobs at a constant rate until standard input is closed."""
    batch = [words.SMALL] * max(1, round(order.rate / FLOOD_CALLS_A_SECOND))
    calls, began = 0, time.monotonic()
    ended = asyncio.create_task(words.until_input_ends())
    async with awa.AsyncClient(order.url) as client:
        while not ended.done():
            await client.insert_many(batch, kind="noop", queue=order.queue, tags=[FLOODER])
            calls += 1
            await asyncio.sleep(began + calls / FLOOD_CALLS_A_SECOND - time.monotonic())
    return {"rate": calls * len(batch) / (time.monotonic() - began)}


if __name__ == "__main__":
    words.run(awa_runner.COMMANDS | {"work": work, "flood": flood})
