"""Awa through its public client."""

import asyncio
import os
import time
from statistics import median
from typing import Any

import awa_workflows
import protocol

import awa
from awa.batch import metrics
from awa.core.db.catalog import Storage

MAX_WORKERS = 2_000
# The statement that counts unfinished jobs. The runner for the canonical storage replaces it.
unfinished = "awa_unfinished"
storage: Storage | None = None
CONNECTIONS = 10


def _client(request: protocol.Request, connections: int = CONNECTIONS) -> awa.AsyncClient:
    return awa.AsyncClient(request.url, pool_max_size=connections, prepare=True)


async def install(request: protocol.Request) -> dict[str, Any]:
    """Create the schema."""
    async with _client(request) as client:
        await client.migrate(storage=storage)
    return {}


async def enqueue(request: protocol.Request) -> dict[str, Any]:
    """Enqueue in bulk, one statement per batch."""
    arguments = protocol.arguments(request)
    async with _client(request) as client:
        watch = protocol.Stopwatch()
        for batch in protocol.batches(arguments, request.batch):
            await client.insert_many(batch, kind="noop", queue=request.queue)
        return watch.read()


async def drain(request: protocol.Request) -> dict[str, Any]:
    """Run one worker with all features until every attempt is recorded as ended."""
    counter = protocol.JobCounter(request.count)
    client = _client(request)

    @client.task(dict, kind="noop", queue=request.queue)
    async def handle(job: awa.Job[dict[str, Any]]) -> None:
        assert job.args  # parse the arguments, as the other queues do
        counter.record()

    await client.open()
    watch = protocol.Stopwatch()
    await client.start([(request.queue, MAX_WORKERS)])
    await counter.wait()
    await protocol.until_none_left(lambda: _unfinished(client))
    return watch.read()


async def enqueue_calls(request: protocol.Request) -> dict[str, Any]:
    """Enqueue the jobs for `drain_defaults`."""
    calls = [{"payload": payload} for payload in protocol.arguments(request)]
    async with _client(request) as client:
        for batch in protocol.batches(calls, request.batch):
            await client.insert_many(batch, kind="noop", queue=request.queue)
    return {}


async def drain_defaults(request: protocol.Request) -> dict[str, Any]:
    """Drain with a function task and the default settings, as in the README."""
    counter = protocol.JobCounter(request.count)
    client = awa.AsyncClient(request.url)

    def on_thread(payload: dict[str, Any]) -> None:
        counter.record()

    async def on_loop(payload: dict[str, Any]) -> None:
        counter.record()

    client.task(kind="noop", queue=request.queue)(on_thread if request.sync else on_loop)
    await client.open()
    watch = protocol.Stopwatch()
    await client.start([request.queue])
    await counter.wait()
    await protocol.until_none_left(lambda: _unfinished(client))
    return watch.read()


async def listen(request: protocol.Request) -> dict[str, Any]:
    """Run one worker and record the latency of each job."""
    counter = protocol.JobCounter(request.count)
    client = _client(request)

    @client.task(dict, kind="stamped", queue=request.queue)
    async def handle(job: awa.Job[dict[str, Any]]) -> None:
        counter.picked_up(job.args["sent"])

    await client.start([(request.queue, 50)], roles={"worker"} if request.worker_only else None)
    await asyncio.sleep(1)
    watch = protocol.Stopwatch()
    protocol.emit("ready")
    await counter.wait()
    return watch.read() | {"latencies_ms": counter.latencies_ms}


async def produce(request: protocol.Request) -> dict[str, Any]:
    """Enqueue single jobs at a constant rate."""
    async with _client(request, 4) as client:

        async def one(sent: float) -> None:
            await client.insert({"sent": sent}, kind="stamped", queue=request.queue)

        await protocol.at_rate(request, one)
    return {}


async def run_worker(request: protocol.Request) -> dict[str, Any]:
    """Run one worker until standard input is closed."""
    client = _client(request)

    @client.task(dict, kind="noop", queue=request.queue)
    async def handle(job: awa.Job[dict[str, Any]]) -> None: ...

    await client.start([(request.queue, 50)])
    await asyncio.sleep(1)
    protocol.emit("ready", pid=os.getpid())
    await protocol.until_input_ends()
    return {}


async def maintain(request: protocol.Request) -> dict[str, Any]:
    """Run only the maintenance leader until standard input is closed. Returns when chunks ended and
    how long they took.
    """
    ends_s: list[float] = []
    chunks_ms: list[float] = []

    def chunk_took(seconds: float, op_kind: str) -> None:
        ends_s.append(time.monotonic())
        chunks_ms.append(seconds * 1000)

    # Record exact durations here, because a histogram is too coarse.
    metrics.CHUNK_S.observe = chunk_took
    async with _client(request) as client:
        await client.start([], roles={"maintenance"})
        protocol.emit("ready")
        await protocol.until_input_ends()
    return {"ends_s": ends_s, "chunks_ms": chunks_ms}


async def move(request: protocol.Request) -> dict[str, Any]:
    """Move all waiting jobs of the queue with a batch operation, and wait for its end."""
    async with _client(request) as client:
        operation = await client.move_queue(request.target, filter={"queue": request.queue})
        protocol.emit("submitted")
        ended = await client.wait_batch_operation(operation["id"], timeout=protocol.DRAIN_TIMEOUT_S)
    took = ended["finalized_at"] - ended["started_at"]
    names = ("state", "total_matched", "processed", "skipped", "errored", "last_error")
    return {"seconds": took.total_seconds()} | {name: ended[name] for name in names}


async def cancel(request: protocol.Request) -> dict[str, Any]:
    """Cancel all jobs of the queue with a batch operation."""
    async with _client(request) as client:
        await client.start([], roles={"maintenance"})
        watch = protocol.Stopwatch()
        operation = await client.submit_batch_operation("cancel", {}, {"queue": request.queue})
        await client.wait_batch_operation(operation["id"], timeout=protocol.DRAIN_TIMEOUT_S)
        return watch.read()


async def operate(request: protocol.Request) -> dict[str, Any]:
    """Preview and run operations. Returns the seconds of both, and the changed jobs, by kind."""
    results = {}
    async with _client(request) as client:
        await client.start([], roles={"maintenance"})
        # Waits for the election, and loads the runner's statements.
        begun = await client.submit_batch_operation("cancel", {}, {"queue": "none"})
        await client.wait_batch_operation(begun["id"], timeout=protocol.DRAIN_TIMEOUT_S)
        for operation in request.operations:
            previews_s = []
            for _ in range(request.previews):
                began_s = time.monotonic()
                await client.preview_batch_operation(**operation)
                previews_s.append(time.monotonic() - began_s)
            if operation["op_kind"] == "undo":
                begun = await client.undo_batch_operation(begun["id"])
            else:
                begun = await client.submit_batch_operation(**operation)
            ended = await client.wait_batch_operation(begun["id"], timeout=protocol.DRAIN_TIMEOUT_S)
            results[operation["op_kind"]] = {
                "preview_s": median(previews_s or [0]),
                "operation_s": (ended["finalized_at"] - ended["submitted_at"]).total_seconds(),
                "processed": ended["processed"],
            }
    return results


async def repeat_operations(request: protocol.Request) -> dict[str, Any]:
    """Run one operation after another on all waiting jobs, except those of the busy queue, until
    standard input is closed.
    """
    operations = 0
    async with _client(request) as client:
        ended = asyncio.create_task(protocol.until_input_ends())
        while not ended.done():
            wanted = {"state": "available", "kind_prefix": "kind_"}
            operation = await client.set_priority(1 + operations % 4, filter=wanted)
            protocol.emit("submitted")
            while not ended.done():
                seen = await client.get_batch_operation(operation["id"])
                if seen["finalized_at"] is not None:
                    operations += 1
                    break
                await asyncio.sleep(0.1)
    return {"operations": operations}


async def _unfinished(client: awa.AsyncClient) -> int:
    async with client.transaction() as tx:
        found = await tx.fetch_one(protocol.statement(unfinished))
    return int(found["unfinished"]) if found else 0


COMMANDS = {
    "install": install,
    "enqueue": enqueue,
    "drain": drain,
    "enqueue_calls": enqueue_calls,
    "drain_defaults": drain_defaults,
    "listen": listen,
    "produce": produce,
    "run_worker": run_worker,
    "run_worker_defaults": run_worker,
    "maintain": maintain,
    "move": move,
    "cancel": cancel,
    "operate": operate,
    "repeat_operations": repeat_operations,
    **awa_workflows.COMMANDS,
}

if __name__ == "__main__":
    protocol.run(COMMANDS)
