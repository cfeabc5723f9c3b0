"""Windows that an older release leaves open, cancelled or rescheduled."""

import asyncio
import sys

import awa
from awa.testing import drain

WAYS = ("open", "cancelled", "undone", "rescheduled")


def define(client, ran):
    @client.task(queue="work", concurrency_key="{way}", sequential=True, expires=600)
    async def index(way: str, n: int) -> None:
        ran.append((way, n))

    @client.workflow
    async def reindex(way: str) -> None:
        await awa.gather((index.run(way, n) for n in range(4)), limit=1)

    return index, reindex


async def operate(client):
    await client.submit_batch_operation("cancel", {}, "kind:reindex arg:way=undone")
    waiting = "kind:index state:scheduled arg:way=rescheduled is:sequential is:expiring"
    await client.submit_batch_operation("reschedule", {"shift_seconds": 300}, waiting)
    await drain(client, "default")
    assert len(await client.list_jobs("kind:index state:cancelled")) == 8


async def start():
    async with awa.AsyncClient() as client:
        if "migrate" in sys.argv:
            await client.migrate()
        _, reindex = define(client, [])
        jobs = {way: await reindex.enqueue(way) for way in WAYS}
        await drain(client, "default")
        await client.cancel(jobs["cancelled"])
        await drain(client, "default")
        if "migrate" in sys.argv:  # on a newer schema, operations wait for a newer leader
            await operate(client)


if __name__ == "__main__":
    asyncio.run(start())
