"""Workers and producers of ordinary traffic, for every system with its default settings.

Each system imports its packages when it is chosen, because it has an environment of its own.
"""

import asyncio
import json
import random
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, NamedTuple

import protocol

JOB_MEAN_S = 0.1
BACKLOG_JOB_MEAN_S = 0.2
LAST_JOBS_S = 1.0
RETRY_DELAY_S = 1
LAST_RETRIES_S = 6.0  # Procrastinate polls for due jobs every five seconds

pickups: list[tuple[float, float]] = []  # when each job was sent, and when it started
failed: set[float] = set()  # when the jobs that have failed once were sent


class Queue(NamedTuple):
    """The calls of one system."""

    install: Callable[[], Awaitable[Any]]
    enqueue: Callable[[float, float], Awaitable[Any]]
    work: Callable[[], Awaitable[Any]]


async def handle(sent: float, takes: float) -> None:
    """Run a job."""
    pickups.append((sent, time.monotonic()))
    await asyncio.sleep(takes)


async def fail_once(sent: float, takes: float) -> None:
    """Run a job whose first attempt fails at once."""
    if sent not in failed:
        failed.add(sent)
        raise ConnectionError("refused")
    await handle(sent, takes)


async def _awa(request: protocol.Request) -> Queue:
    import awa

    client = awa.AsyncClient(request.url, listen_url=request.listen_url)
    if request.variant == "retried":
        task = client.task(queue="bench", backoff=RETRY_DELAY_S)(fail_once)
    else:
        task = client.task(queue="bench")(handle)

    def enqueue(sent: float, takes: float) -> Awaitable[Any]:
        if request.variant == "unique":
            return task.options(unique_opts={"by_args": ["sent"]}).enqueue(sent, takes)
        if request.variant == "keyed":
            return task.options(concurrency_key=str(sent)).enqueue(sent, takes)
        return task.enqueue(sent, takes)

    queues = [(name, request.slots) for name in request.queues]
    return Queue(client.migrate, enqueue, partial(client.start, queues))


async def _pgqueuer(request: protocol.Request) -> Queue:
    import asyncpg
    from pgqueuer import PgQueuer, Queries
    from pgqueuer.db import AsyncpgDriver

    driver = AsyncpgDriver(await asyncpg.connect(request.url))
    queries, app = Queries(driver), PgQueuer(driver)

    async def decode(job: Any) -> None:
        await handle(*json.loads(job.payload))

    for name in request.queues if request.variant == "checkout" else ["handle"]:
        app.entrypoint(name)(decode)

    async def enqueue(sent: float, takes: float) -> None:
        await queries.enqueue("handle", json.dumps([sent, takes]).encode())

    if request.variant == "backlog":  # by default, it would start all jobs at once
        work = partial(app.run, batch_size=request.slots // 2, max_concurrent_tasks=request.slots)
        return Queue(queries.install, enqueue, work)
    return Queue(queries.install, enqueue, app.run)


async def _procrastinate(request: protocol.Request) -> Queue:
    import procrastinate

    app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=request.url))
    if request.variant == "retried":
        retry = procrastinate.RetryStrategy(wait=RETRY_DELAY_S)
        task = app.task(name="handle", retry=retry)(fail_once)
    else:
        task = app.task(name="handle")(handle)
    await app.open_async()

    async def enqueue(sent: float, takes: float) -> None:
        if request.variant == "unique":
            await task.configure(queueing_lock=str(sent)).defer_async(sent=sent, takes=takes)
        elif request.variant == "keyed":
            await task.configure(lock=str(sent)).defer_async(sent=sent, takes=takes)
        else:
            await task.defer_async(sent=sent, takes=takes)

    work = partial(app.run_worker_async, concurrency=request.slots)
    return Queue(app.schema_manager.apply_schema_async, enqueue, work)


async def _bare_table(request: protocol.Request) -> Queue:
    """Return the floor: one table, and three prepared statements for each job."""
    import psycopg

    conn = await psycopg.AsyncConnection.connect(request.url, autocommit=True)
    create, insert, claim, complete = (
        protocol.statement(f"bare_{name}").encode()
        for name in ("table", "enqueue", "claim", "complete")
    )

    async def run(job_id: int, sent: float, takes: float) -> None:
        await handle(sent, takes)
        await conn.execute(complete, [job_id])

    async def work() -> None:
        listener = await psycopg.AsyncConnection.connect(request.url, autocommit=True)
        await listener.execute("listen jobs")
        async with asyncio.TaskGroup() as jobs:
            async for _ in listener.notifies():
                async for job in await conn.execute(claim):
                    jobs.create_task(run(*job))

    return Queue(partial(conn.execute, create), lambda *job: conn.execute(insert, job), work)


SYSTEMS = {
    "awa": _awa,
    "PgQueuer": _pgqueuer,
    "procrastinate": _procrastinate,
    "bare table": _bare_table,
}


async def install(request: protocol.Request) -> dict[str, Any]:
    """Create the schema, if the request names a system."""
    if request.library:
        await (await SYSTEMS[request.library](request)).install()
    return {}


async def fill(request: protocol.Request) -> dict[str, Any]:
    """Enqueue a backlog. Its pickups have each job's duration instead of the time it was sent."""
    queue = await SYSTEMS[request.library](request)
    generator = random.Random(1)
    for _ in range(request.count):
        takes = generator.expovariate(1 / BACKLOG_JOB_MEAN_S)
        await queue.enqueue(takes, takes)
    return {}


async def run_worker(request: protocol.Request) -> dict[str, Any]:
    """Run one worker until standard input is closed."""
    worker = asyncio.ensure_future((await SYSTEMS[request.library](request)).work())
    if request.library == "awa":  # only its call returns once the worker has started
        await worker
    protocol.emit("ready")
    await protocol.until_input_ends()
    if worker.done():
        worker.result()
    protocol.emit("result", pickups=pickups)  # now, because a shutdown would only take time
    return {}


async def produce(request: protocol.Request) -> dict[str, Any]:
    """Enqueue jobs at random moments, and report the end of each period."""
    queue = await SYSTEMS[request.library](request)
    for period_s in request.periods_s:
        generator, jobs = random.Random(request.seed), 0
        due = began = time.monotonic()
        while (due := due + generator.expovariate(request.rate)) < began + period_s:
            await asyncio.sleep(max(0.0, due - time.monotonic()))
            await queue.enqueue(time.monotonic(), generator.expovariate(1 / JOB_MEAN_S))
            jobs += 1
        await asyncio.sleep(LAST_RETRIES_S if request.variant == "retried" else LAST_JOBS_S)
        protocol.emit("sent", jobs=jobs, began=began)
    await protocol.until_input_ends()
    return {}


if __name__ == "__main__":
    protocol.run({"install": install, "fill": fill, "run_worker": run_worker, "produce": produce})
