"""An order whose invoice is repaired, and a fork server whose workers run it."""

import asyncio
from dataclasses import replace
from typing import Any

import awa
from tests.concurrency.kill import fork_server

# A child runs at least once, so it counts once for each of its jobs.
RECORD = "INSERT INTO handled VALUES ($1, $2, $3) ON CONFLICT DO NOTHING"


def define(client: awa.AsyncClient) -> Any:
    """Return the workflow. It has children, inline steps and a signal on both sides of the cut."""

    async def record(tx: awa.Transaction, n: int, step: str) -> None:
        await tx.execute(RECORD, n, step, awa.current_job().id)

    @client.task(kind="handle")
    async def handle(n: int, step: str) -> str:
        async with client.transaction() as tx:
            await record(tx, n, step)
        return f"{step} {n}"

    @client.workflow(kind="order")
    async def order(n: int) -> list[Any]:
        paid = await handle.options(step="charge").run(n, "charge")
        approval = await awa.receive("approved")
        await awa.step.options(name="book")(record, n, "book")
        await handle.options(step="invoice").run(n, "invoice")
        await awa.step.options(name="send")(record, n, "send")
        return [paid, approval]

    return order


async def _work(url: str) -> None:
    client = awa.AsyncClient(url, settings=fork_server.quick_settings())
    define(client)
    await client.start([("default", 50)], roles={"worker"})
    await asyncio.sleep(fork_server.NEVER_S)


if __name__ == "__main__":
    # No worker is killed, so none may seem dead on a busy machine: that would fail the trial.
    patient = replace(fork_server.quick_settings(), runtime_stale_s=600.0)
    fork_server.quick_settings = lambda: patient
    fork_server.main(_work)
