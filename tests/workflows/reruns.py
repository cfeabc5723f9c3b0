"""A shop with the steps of an order, for the tests of reruns from a step."""

from contextlib import asynccontextmanager

import awa
from awa.testing import drain
from tests.workflows.shop import open_shop

FLOW = {"kind": "flow"}
FAILED = FLOW | {"state": "failed"}
SPEC = {"from_step": "invoice"}


@asynccontextmanager
async def open_orders(database_url, conn):
    async with open_shop(database_url, conn) as shop:

        def task(name, queue="work"):
            async def handler(n: int = 0) -> str:
                shop.ran.append(name)
                return f"{name} {n}"

            return shop.client.task(kind=name, queue=queue)(handler)

        def inline(name):
            async def run() -> None:
                shop.ran.append(name)

            return awa.step.options(name=name)(run)

        shop.pay, shop.invoice, shop.mail = map(task, ("pay", "invoice", "mail"))
        shop.slow, shop.inline = task("slow", "slow"), inline
        yield shop


async def complete(shop, body, signals=(), before=()):
    """Run a workflow to its end. The queues in `before` run first, until nothing else can."""

    async def flow() -> object:
        return await body()

    job = await shop.client.workflow(kind="flow")(flow).enqueue()
    for name in signals:
        await shop.client.signal(job, name, {"by": "ada@example.org"})
    for _ in range(5):
        for queue in before:
            await drain(shop.client, queue)
    await shop.result(job.id)
    shop.ran.clear()
    return job.id


async def rerun(shop, step="invoice"):
    """Return the operation and the newest copy."""
    operation = await shop.operate("rerun", FLOW, from_step=step)
    assert operation["totals"] == {"processed": {"changed": 1}}
    return operation, (await shop.ids("flow"))[-1]


async def repeated(shop, step="invoice"):
    await shop.result((await rerun(shop, step))[1])
    return sorted(shop.ran)


async def fail(shop, body, queues=("default", "work")):
    """Run a workflow while charges are declined, and then repair them."""

    async def flow() -> None:
        await body()

    shop.broken, shop.flow = {0}, shop.client.workflow(kind="flow", max_attempts=1)(flow)
    job = await shop.flow.enqueue()
    for queue in queues * 6:
        await drain(shop.client, queue)
        await shop.lead()
    assert await shop.state(job.id) == "failed"
    shop.broken, shop.ran = set(), []
    return job.id


async def order(shop):
    await shop.pay.run(awa.current_job().id)
    await shop.invoice.run()
    await shop.charge.run(0)
