"""Workflows as applications write them. Each release runs them in a worker, and prints the results.

Most wait for a child at their end, so that they replay.
"""

import asyncio
import json
import logging
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from enum import StrEnum

import awa

client = awa.AsyncClient()
EXPECTED, WORKFLOWS, calls = {}, {}, Counter()
# The workflows that a release has refused by mistake. No later release may add one.
_OF_VALUES = {"text", "counts", "empty_cart", "sizes", "converted", "ignored", "slow", "inserted"}
BROKEN_IN = {"ecda541f": _OF_VALUES, "4b4719a6": _OF_VALUES | {"literal", "returned", "follow_up"}}


class Html(str):
    __slots__ = ()


class Status(StrEnum):
    PAID = "paid"


@dataclass
class Line:
    item: str
    price: Decimal


@client.task
async def echo(value):
    return value


def returns(expected):
    def register(function):
        EXPECTED[function.__name__] = expected
        WORKFLOWS[function.__name__] = client.workflow(max_attempts=2)(function)

    return register


@returns([[0, 1, 2], "book", True])
async def fan_out():
    def line() -> Line:
        return Line("book", Decimal("9.90"))

    first = await awa.step(line)
    return await awa.gather(map(echo.run, range(3))), first.item, first.price == Decimal("9.9")


@returns("refunded")
async def compensated():
    try:
        await awa.receive("approved", timeout=0)
    except awa.SignalTimedOut:
        return await echo.run("refunded")


@returns(["<p>", "paid"])
async def text():
    def render() -> str:
        return Html("<p>")

    def pay() -> str:
        return Status.PAID

    return await echo.run([await awa.step(render), await awa.step(pay)])


@client.task
async def count_items() -> dict[str, int]:
    return defaultdict(int, lamp=1)


@returns({"lamp": 1})
async def counts():
    return await count_items.run()


@returns(True)
async def empty_cart():
    def total(prices: list[str]) -> Decimal:
        return sum(map(Decimal, prices))

    return await echo.run(await awa.step(total, []) == 0)


@returns([1, 2])
async def sizes():
    def load() -> Sequence[int]:
        return 1, 2

    return await echo.run(list(await awa.step(load)))


@returns("lamp")
async def converted():
    def load() -> Line:
        return {"item": "lamp", "price": 5}

    return await echo.run((await awa.step(load)).item)


@client.task
async def report():
    return {"sent_at": datetime.now(UTC)}


@returns("reported")
async def ignored():
    await report.run()
    return "reported"


@returns(1)
async def literal():
    def post(payload: dict) -> int:
        payload.setdefault("source", "shop")
        calls["post"] += 1
        return calls["post"]

    return await echo.run(await awa.step(post, {"id": 1}))


@returns({"id": 1, "tax": 2})
async def returned():
    def with_tax(order: dict) -> dict:
        order["tax"] = 2
        return order

    return await echo.run(await awa.step(with_tax, {"id": 1}))


@returns(2)
async def slow():
    async def ask() -> int:
        calls["ask"] += 1
        if calls["ask"] == 1:
            limit.reschedule(0)
            await asyncio.Event().wait()
        return calls["ask"]

    async with asyncio.timeout(3600) as limit:
        return await awa.step(ask)


@returns("mailed")
async def follow_up(job: awa.Job):
    await awa.step(lambda: job.follow_up(echo.draft("mail")))
    return "mailed"


@returns("inserted")
async def inserted():
    await echo.run("first")
    await client.insert(echo.draft("last"))
    return "inserted"


async def result_of(job):
    try:
        return await client.result(job, timeout=200)
    except awa.JobFailed as failure:
        return str(failure)


async def main():
    async with client:
        await client.migrate()
        jobs = {name: await workflow.enqueue() for name, workflow in WORKFLOWS.items()}
        await client.start(["default"])
        print(json.dumps({name: await result_of(job) for name, job in jobs.items()}))


if __name__ == "__main__":
    logging.disable()
    asyncio.run(main())
