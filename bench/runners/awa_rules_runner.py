"""Awa's programs for the measurements of rules."""

import asyncio
import time
from typing import Any

import awa_runner
import protocol

import awa

FLOODER = "customer:flood"
FLOOD_CALLS_A_SECOND = 50
SLOTS = 10
WORK_S = 0.05
"""With these, one worker runs at most 200 jobs per second."""


async def work(request: protocol.Request) -> dict[str, Any]:
    """Run one worker until standard input is closed. Returns when each `noop` job started, and how
    long the `stamped` jobs waited.
    """
    starts_s: list[float] = []
    counter = protocol.JobCounter(0)
    client = awa.AsyncClient(request.url)

    @client.task(dict, kind="noop", queue=request.queue)
    async def matching(job: awa.Job[dict[str, Any]]) -> None:
        starts_s.append(time.monotonic())
        await asyncio.sleep(WORK_S)

    @client.task(dict, kind="stamped", queue=request.queue)
    async def other(job: awa.Job[dict[str, Any]]) -> None:
        counter.picked_up(job.args["sent"])
        await asyncio.sleep(WORK_S)

    await client.start([(request.queue, SLOTS)])
    await asyncio.sleep(1)
    protocol.emit("ready")
    await protocol.until_input_ends()
    return {"starts_s": starts_s, "latencies_ms": counter.latencies_ms}


async def spend(request: protocol.Request) -> dict[str, Any]:
    """Run one worker until standard input is closed. Returns when each job was claimed, by the
    database's clock, and its `tokens`.
    """
    starts: list[tuple[float, int]] = []
    client = awa.AsyncClient(request.url)

    @client.task(kind="embed", queue=request.queue)
    async def embed(job: awa.Job[Any], tokens: int) -> None:
        assert job.attempted_at is not None
        starts.append((job.attempted_at.timestamp(), tokens))
        await asyncio.sleep(WORK_S)

    await client.start([(request.queue, SLOTS)])
    protocol.emit("ready")
    await protocol.until_input_ends()
    return {"starts": starts}


async def flood(request: protocol.Request) -> dict[str, Any]:
    """Enqueue one tenant's jobs at a constant rate until standard input is closed."""
    batch = [protocol.SMALL] * max(1, round(request.rate / FLOOD_CALLS_A_SECOND))
    calls, began = 0, time.monotonic()
    ended = asyncio.create_task(protocol.until_input_ends())
    async with awa.AsyncClient(request.url) as client:
        while not ended.done():
            await client.insert_many(batch, kind="noop", queue=request.queue, tags=[FLOODER])
            calls += 1
            await asyncio.sleep(began + calls / FLOOD_CALLS_A_SECOND - time.monotonic())
    return {"rate": calls * len(batch) / (time.monotonic() - began)}


if __name__ == "__main__":
    protocol.run(awa_runner.COMMANDS | {"work": work, "spend": spend, "flood": flood})
