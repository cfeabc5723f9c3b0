"""awa-pg 0.6.9 with its fastest settings: COPY, several claimers, large batches, queue storage."""

from importlib import import_module
from typing import Any

import protocol

# This package is also named `awa`. The environment contains only one of them.
awa_pg: Any = import_module("awa")

# The fastest of 64 to 2,000 workers, 1 to 4 claimers, and batches of 128 and 512.
MAX_WORKERS = 2_000
CLAIMERS = 2
CLAIM_BATCH = 512
CONNECTIONS = 20


def _client(request: protocol.Request) -> Any:
    return awa_pg.AsyncClient(request.url, CONNECTIONS)


async def install(request: protocol.Request) -> dict[str, Any]:
    """Run its migrations, and activate its queue storage."""
    client = _client(request)
    await client.migrate()
    await client.install_queue_storage()
    return {}


async def enqueue(request: protocol.Request) -> dict[str, Any]:
    """Enqueue in bulk with COPY into the queue storage."""
    client = _client(request)
    arguments = protocol.arguments(request)
    watch = protocol.Stopwatch()
    for batch in protocol.batches(arguments, request.batch):
        await client.enqueue_many_copy(batch, kind="noop", queue=request.queue)
    return watch.read()


async def drain(request: protocol.Request) -> dict[str, Any]:
    """Run one worker until no job is available or running."""
    counter = protocol.JobCounter(request.count)
    client = _client(request)

    async def handle(job: Any) -> None:
        assert job.args
        counter.record()

    client.task(dict, kind="noop", queue=request.queue)(handle)
    watch = protocol.Stopwatch()
    await client.start([_queue(request)])
    await counter.wait()
    await protocol.until_none_left(lambda: _unfinished(client, request))
    return watch.read()


def _queue(request: protocol.Request) -> dict[str, Any]:
    return {
        "name": request.queue,
        "max_workers": MAX_WORKERS,
        "claimers": CLAIMERS,
        "claim_batch_size": CLAIM_BATCH,
    }


async def _unfinished(client: Any, request: protocol.Request) -> int:
    """Return the number of jobs that are neither completed nor failed."""
    states = ("available", "running")
    return sum([len(await client.list_jobs(state=s, queue=request.queue, limit=1)) for s in states])


if __name__ == "__main__":
    protocol.run(
        {
            "install": install,
            "enqueue": enqueue,
            "drain": drain,
        }
    )
