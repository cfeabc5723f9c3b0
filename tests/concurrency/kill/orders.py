"""The workflow of the torture test, and a fork server whose workers run it."""

import asyncio
from typing import Any

import awa
from awa.core import lazy
from tests.concurrency.kill import fork_server

ATTEMPTS = 1_000  # each killed worker costs its jobs one


def is_declined(n: int) -> bool:
    return n % 5 == 0


def expected(n: int) -> list[Any]:
    """Return the result of an order whose signal is -n."""
    return [[n, 2 * n], -n, "refunded" if is_declined(n) else "paid"]


def define(client: awa.AsyncClient) -> Any:
    """Return the workflow: two branches with a fan-out and a signal. It continues as new,
    and charges.
    """

    @client.task(kind="pack", queue="other", max_attempts=ATTEMPTS)
    async def pack(n: int, factor: int) -> int:
        return n * factor

    @client.task(kind="charge", max_attempts=ATTEMPTS)
    async def charge(n: int) -> str:
        if is_declined(n):
            raise awa.TerminalError("declined")
        return "paid"

    @client.task(kind="refund", max_attempts=ATTEMPTS)
    async def refund(n: int) -> str:
        return "refunded"

    async def book(tx: awa.Transaction, n: int, what: str) -> None:
        await tx.execute("INSERT INTO booked VALUES ($1, $2)", n, what)

    async def packing(n: int) -> list[int]:
        return await awa.gather(pack.run(n, factor) for factor in (1, 2))

    async def approval() -> int:
        return (await awa.first(awa.sleep(86_400), awa.receive("approved", int)))[1]

    @client.workflow(kind="order", max_attempts=ATTEMPTS)
    async def order(n: int, so_far: list[Any] | None = None) -> list[Any]:
        if so_far is None:
            await awa.step.options(name="order", max_attempts=ATTEMPTS)(book, n, "order")
            await awa.on_cancel(refund.draft(-n))  # each cancellation is undone in time
            await awa.continue_as_new(n, await awa.gather([packing(n), approval()]))
        assert await awa.patched("charge")
        packed, approved = so_far
        try:
            return [packed, approved, await charge.run(n)]
        except awa.ChildFailed:
            await awa.step(book, n, "refund")
            return [packed, approved, await refund.run(n)]

    return order


async def _work(url: str) -> None:
    client = awa.AsyncClient(url, settings=fork_server.quick_settings())
    define(client)
    await client.start([(queue, 30) for queue in fork_server.WORKED_QUEUES], roles={"worker"})
    await asyncio.sleep(fork_server.NEVER_S)


if __name__ == "__main__":
    # Imported once, instead of in each new worker.
    lazy.load("awa.workflows.running.attempt", "run_workflow")
    lazy.load("awa.apps.worker.running.workflows", "journals_in")
    fork_server.main(_work)
