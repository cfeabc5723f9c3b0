"""Awa's programs for the measurements of fairness and circuit breakers."""

import asyncio
import json
import random
import time
from collections import Counter
from typing import Any

import awa_runner
import protocol

import awa

TENANTS = 10_000
JOB_S = 0.05
ATTEMPTS = 3


async def work(request: protocol.Request) -> dict[str, Any]:
    """Run one worker until standard input is closed. Returns the tenant, start and end of each job,
    and when it was sent. A job fails within the period `down` of its arguments, and asks to be
    retried if more than `quota` jobs start in one second.
    """
    runs: list[tuple[int, float, float, float | None]] = []
    failures = 0
    calls = Counter[int]()
    client = awa.AsyncClient(request.url, prepare=True)

    @client.task(dict, kind="sleep", queue=request.queue)
    async def sleep(job: awa.Job[dict[str, Any]]) -> awa.RetryAfter | None:
        nonlocal failures
        began_s, down = time.monotonic(), job.args.get("down")
        if "quota" in job.args:
            calls[int(began_s)] += 1
            if calls[int(began_s)] > job.args["quota"]:
                return awa.RetryAfter(1)
        await asyncio.sleep(job.args["seconds"])
        if down and down[0] <= began_s < down[1]:
            failures += 1
            raise ConnectionError("the service is down")
        runs.append((job.args["tenant"], began_s, time.monotonic(), job.args.get("sent")))
        return None

    await client.start([(request.queue, request.concurrency)])
    protocol.emit("ready")
    await protocol.until_input_ends()
    return {"runs": runs, "failures": failures}


async def produce(request: protocol.Request) -> dict[str, Any]:
    """Enqueue jobs of random tenants at a constant rate. `target` is JSON with more arguments."""
    more = json.loads(request.target)
    async with awa.AsyncClient(request.url, prepare=True) as client:

        async def one(sent_s: float) -> None:
            tenant = random.randrange(TENANTS)
            args = {"tenant": tenant, "seconds": JOB_S, "sent": sent_s, **more}
            tags = [f"tenant:{tenant}"]
            await client.insert(
                args, kind="sleep", queue=request.queue, tags=tags, max_attempts=ATTEMPTS
            )

        await client.list_rules()  # connect
        protocol.emit("ready")
        await protocol.at_rate(request, one)
    return {}


if __name__ == "__main__":
    protocol.run(awa_runner.COMMANDS | {"work": work, "produce": produce})
