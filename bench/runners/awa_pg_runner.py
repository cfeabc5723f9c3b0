"""awa-pg 0.6.9 with its fastest settings: COPY, several claimers, large batches, queue storage."""

from importlib import import_module
from typing import Any

import words

# This package is also named `awa`. The environment contains only one of them.
awa_pg: Any = import_module("awa")

# The fastest of 64 to 2,000 workers, 1 to 4 claimers, and batches of 128 and 512.
MAX_WORKERS = 2_000
CLAIMERS = 2
CLAIM_BATCH = 512
CONNECTIONS = 20


def _client(order: words.Order) -> Any:
    return awa_pg.AsyncClient(order.url, CONNECTIONS)


async def install(order: words.Order) -> dict[str, Any]:
    """Run its migrations, and activate its queue storage."""
    client = _client(order)
    await client.migrate()
    await client.install_queue_storage()
    return {}


async def enqueue(order: words.Order) -> dict[str, Any]:
    """Enqueue in bulk with COPY into the queue storage."""
    client = _client(order)
    arguments = words.arguments(order)
    watch = words.Stopwatch()
    for batch in words.batches(arguments, order.batch):
        await client.enqueue_many_copy(batch, kind="noop", queue=order.queue)
    return watch.read()


async def drain(order: words.Order) -> dict[str, Any]:
    """Run one worker until no job is available or running."""
    tally = words.Tally(order.count)
    client = _client(order)

    async def handle(job: Any) -> None:
        assert job.args
        tally.one()

    client.task(dict, kind="noop", queue=order.queue)(handle)
    watch = words.Stopwatch()
    await client.start([_queue(order)])
    await tally.wait()
    await words.until_none_left(lambda: _unfinished(client, order))
    return watch.read()


def _queue(order: words.Order) -> dict[str, Any]:
    return {
        "name": order.queue,
        "max_workers": MAX_WORKERS,
        "claimers": CLAIMERS,
        "claim_batch_size": CLAIM_BATCH,
    }


async def _unfinished(client: Any, order: words.Order) -> int:
    """Return the number of jobs that are neither completed nor failed."""
    states = ("available", "running")
    return sum([len(await client.list_jobs(state=s, queue=order.queue, limit=1)) for s in states])


if __name__ == "__main__":
    words.run(
        {
            "install": install,
            "enqueue": enqueue,
            "drain": drain,
        }
    )
