"""Drain jobs that run in order for each key, with Awa or with Procrastinate's `lock`.

`concurrency` is the number of keys. Both workers have the same number of slots.
"""

import asyncio
from collections import Counter
from typing import Any

import protocol

SLOTS = 100


class Ledger:
    """A handler that counts the events, and notices one that is out of order."""

    def __init__(self, request: protocol.Request) -> None:
        self.counter = protocol.JobCounter(request.count)
        self.next: Counter[int] = Counter()
        self.misplaced = 0

    async def apply(self, account: int, event: int) -> None:
        """Record one event."""
        self.misplaced += event != self.next[account]
        self.next[account] += 1
        self.counter.record()

    async def result(self, watch: protocol.Stopwatch) -> dict[str, Any]:
        """Wait until the last handler has run."""
        await self.counter.wait()
        return watch.read() | {"misplaced": self.misplaced}


def _events(request: protocol.Request) -> list[dict[str, Any]]:
    keys = request.concurrency
    return [{"account": n % keys, "event": n // keys} for n in range(request.count)]


async def drain_awa(request: protocol.Request) -> dict[str, Any]:
    """Enqueue and drain sequential jobs."""
    import awa

    ledger = Ledger(request)
    client = awa.AsyncClient(request.url, prepare=True)

    @client.task(kind="apply", concurrency_key="account-{account}", sequential=True)
    async def apply(account: int, event: int) -> None:
        await ledger.apply(account, event)

    async with client:
        for batch in protocol.batches(_events(request), request.batch):
            await client.insert_many(batch, kind="apply")
        async with client.connection() as conn:
            await conn.execute("ANALYZE")
        watch = protocol.Stopwatch()
        await client.start([("default", SLOTS)])
        return await ledger.result(watch)


async def drain_procrastinate(request: protocol.Request) -> dict[str, Any]:
    """Enqueue and drain jobs with a lock."""
    import procrastinate

    ledger = Ledger(request)
    connector = procrastinate.PsycopgConnector(conninfo=request.url, min_size=20, max_size=20)
    app = procrastinate.App(connector=connector)
    task = app.task(name="apply")(ledger.apply)
    async with app.open_async():
        jobs = [
            task.configure(lock=f"account-{event['account']}").make_new_job(**event)
            for event in _events(request)
        ]
        await app.job_manager.batch_defer_jobs_async(jobs)
        await connector.execute_query_async("ANALYZE")
        watch = protocol.Stopwatch()
        running = app.run_worker_async(concurrency=SLOTS, install_signal_handlers=False)
        worker = asyncio.create_task(running)
        seen = await ledger.result(watch)
        worker.cancel()
    return seen


if __name__ == "__main__":
    protocol.run({"awa": drain_awa, "procrastinate": drain_procrastinate})
