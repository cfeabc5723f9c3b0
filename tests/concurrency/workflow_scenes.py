"""Setups that the tests of workflows share."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from awa.core.engine.change import retry_jobs
from awa.core.engine.working.claim import ClaimedJob
from tests.concurrency.stage import Actor, Stage
from tests.workflows.shop import Shop, open_shop


@asynccontextmanager
async def scene(stage: Stage) -> AsyncIterator[tuple[Shop, Actor]]:
    """Return the shop, and a second session."""
    async with open_shop(stage.url, await stage.connect()) as shop:
        yield shop, await stage.actor()


async def outcome(other: Actor, job_id: int) -> str:
    (retried,) = await retry_jobs(other.conn, [job_id])
    return retried.outcome


async def running(worker: Actor) -> ClaimedJob:
    await worker.enqueue(queue="flows")
    (flow,) = await worker.claim(queue="flows")
    return flow
