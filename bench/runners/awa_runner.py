"""Awa through its public client."""

import asyncio
import os
import time
from statistics import median
from typing import Any

import awa_workflows
import words

import awa
from awa.batch import metrics
from awa.core.db.catalog import Storage

MAX_WORKERS = 2_000
# The statement that counts unfinished jobs. The runner for the canonical storage replaces it.
unfinished = "awa_unfinished"
storage: Storage | None = None
CONNECTIONS = 10


def _client(order: words.Order, connections: int = CONNECTIONS) -> awa.AsyncClient:
    return awa.AsyncClient(order.url, pool_max_size=connections, prepare=True)


async def install(order: words.Order) -> dict[str, Any]:
    """Create the schema."""
    async with _client(order) as client:
        await client.migrate(storage=storage)
    return {}


async def enqueue(order: words.Order) -> dict[str, Any]:
    """Enqueue in bulk, one statement per batch."""
    arguments = words.arguments(order)
    async with _client(order) as client:
        watch = words.Stopwatch()
        for batch in words.batches(arguments, order.batch):
            await client.insert_many(batch, kind="noop", queue=order.queue)
        return watch.read()


async def drain(order: words.Order) -> dict[str, Any]:
    """Run one worker with all features until every attempt is recorded as ended."""
    tally = words.Tally(order.count)
    client = _client(order)

    @client.task(dict, kind="noop", queue=order.queue)
    async def handle(job: awa.Job[dict[str, Any]]) -> None:
        assert job.args  # parse the arguments, as the other queues do
        tally.one()

    await client.open()
    watch = words.Stopwatch()
    await client.start([(order.queue, MAX_WORKERS)])
    await tally.wait()
    await words.until_none_left(lambda: _unfinished(client))
    return watch.read()


async def enqueue_calls(order: words.Order) -> dict[str, Any]:
    """Enqueue the jobs for `drain_defaults`."""
    calls = [{"payload": payload} for payload in words.arguments(order)]
    async with _client(order) as client:
        for batch in words.batches(calls, order.batch):
            await client.insert_many(batch, kind="noop", queue=order.queue)
    return {}


async def drain_defaults(order: words.Order) -> dict[str, Any]:
    """Drain with a function task and the default settings, as in the README."""
    tally = words.Tally(order.count)
    client = awa.AsyncClient(order.url)

    def on_thread(payload: dict[str, Any]) -> None:
        tally.one()

    async def on_loop(payload: dict[str, Any]) -> None:
        tally.one()

    client.task(kind="noop", queue=order.queue)(on_thread if order.sync else on_loop)
    await client.open()
    watch = words.Stopwatch()
    await client.start([order.queue])
    await tally.wait()
    await words.until_none_left(lambda: _unfinished(client))
    return watch.read()


async def listen(order: words.Order) -> dict[str, Any]:
    """Run one worker and record the latency of each job."""
    tally = words.Tally(order.count)
    client = _client(order)

    @client.task(dict, kind="stamped", queue=order.queue)
    async def handle(job: awa.Job[dict[str, Any]]) -> None:
        tally.picked_up(job.args["sent"])

    await client.start([(order.queue, 50)], roles={"worker"} if order.worker_only else None)
    await asyncio.sleep(1)
    watch = words.Stopwatch()
    words.say("ready")
    await tally.wait()
    return watch.read() | {"latencies_ms": tally.latencies_ms}


async def produce(order: words.Order) -> dict[str, Any]:
    """Enqueue single jobs at a constant rate."""
    async with _client(order, 4) as client:

        async def one(sent: float) -> None:
            await client.insert({"sent": sent}, kind="stamped", queue=order.queue)

        await words.at_rate(order, one)
    return {}


async def attend(order: words.Order) -> dict[str, Any]:
    """Run one worker until standard input is closed."""
    client = _client(order)

    @client.task(dict, kind="noop", queue=order.queue)
    async def handle(job: awa.Job[dict[str, Any]]) -> None: ...

    await client.start([(order.queue, 50)])
    await asyncio.sleep(1)
    words.say("ready", pid=os.getpid())
    await words.until_input_ends()
    return {}


async def maintain(order: words.Order) -> dict[str, Any]:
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
    async with _client(order) as client:
        await client.start([], roles={"maintenance"})
        words.say("ready")
        await words.until_input_ends()
    return {"ends_s": ends_s, "chunks_ms": chunks_ms}


async def move(order: words.Order) -> dict[str, Any]:
    """Move all waiting jobs of the queue with a batch operation, and wait for its end."""
    async with _client(order) as client:
        operation = await client.move_queue(order.target, filter={"queue": order.queue})
        words.say("submitted")
        ended = await client.wait_batch_operation(operation["id"], timeout=words.DRAIN_TIMEOUT_S)
    took = ended["finalized_at"] - ended["started_at"]
    names = ("state", "total_matched", "processed", "skipped", "errored", "last_error")
    return {"seconds": took.total_seconds()} | {name: ended[name] for name in names}


async def cancel(order: words.Order) -> dict[str, Any]:
    """Cancel all jobs of the queue with a batch operation."""
    async with _client(order) as client:
        await client.start([], roles={"maintenance"})
        watch = words.Stopwatch()
        operation = await client.submit_batch_operation("cancel", {}, {"queue": order.queue})
        await client.wait_batch_operation(operation["id"], timeout=words.DRAIN_TIMEOUT_S)
        return watch.read()


async def operate(order: words.Order) -> dict[str, Any]:
    """Preview and run operations. Returns the seconds of both, and the changed jobs, by kind."""
    results = {}
    async with _client(order) as client:
        await client.start([], roles={"maintenance"})
        # Waits for the election, and loads the runner's statements.
        begun = await client.submit_batch_operation("cancel", {}, {"queue": "none"})
        await client.wait_batch_operation(begun["id"], timeout=words.DRAIN_TIMEOUT_S)
        for request in order.operations:
            previews_s = []
            for _ in range(order.previews):
                began_s = time.monotonic()
                await client.preview_batch_operation(**request)
                previews_s.append(time.monotonic() - began_s)
            if request["op_kind"] == "undo":
                begun = await client.undo_batch_operation(begun["id"])
            else:
                begun = await client.submit_batch_operation(**request)
            ended = await client.wait_batch_operation(begun["id"], timeout=words.DRAIN_TIMEOUT_S)
            results[request["op_kind"]] = {
                "preview_s": median(previews_s or [0]),
                "operation_s": (ended["finalized_at"] - ended["submitted_at"]).total_seconds(),
                "processed": ended["processed"],
            }
    return results


async def stir(order: words.Order) -> dict[str, Any]:
    """Run one operation after another on all waiting jobs, except those of the busy queue, until
    standard input is closed.
    """
    operations = 0
    async with _client(order) as client:
        ended = asyncio.create_task(words.until_input_ends())
        while not ended.done():
            wanted = {"state": "available", "kind_prefix": "kind_"}
            operation = await client.set_priority(1 + operations % 4, filter=wanted)
            words.say("submitted")
            while not ended.done():
                seen = await client.get_batch_operation(operation["id"])
                if seen["finalized_at"] is not None:
                    operations += 1
                    break
                await asyncio.sleep(0.1)
    return {"operations": operations}


async def _unfinished(client: awa.AsyncClient) -> int:
    async with client.transaction() as tx:
        found = await tx.fetch_one(words.statement(unfinished))
    return int(found["unfinished"]) if found else 0


COMMANDS = {
    "install": install,
    "enqueue": enqueue,
    "drain": drain,
    "enqueue_calls": enqueue_calls,
    "drain_defaults": drain_defaults,
    "listen": listen,
    "produce": produce,
    "attend": attend,
    "attend_defaults": attend,
    "maintain": maintain,
    "move": move,
    "cancel": cancel,
    "operate": operate,
    "stir": stir,
    **awa_workflows.COMMANDS,
}

if __name__ == "__main__":
    words.run(COMMANDS)
