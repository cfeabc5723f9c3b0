"""Workflows for mypy and pyright. Both fail if a line with `type: ignore` has no error."""

# mypy: disable-error-code="ignore-without-code"

from dataclasses import dataclass
from datetime import timedelta
from typing import assert_type

import awa

client, blocking = awa.AsyncClient(), awa.Client()


@dataclass
class Approval:
    by: str


@client.task
async def charge(order: int) -> str:
    return "payment"


@blocking.task
def pack(job: awa.Job, item: str) -> int:
    return 1


@client.task
async def label(job: awa.Job, item: str) -> bytes:
    return b""


@client.task
def weigh(item: object) -> float:
    return 1.0


def load(order: int) -> list[str]:
    return []


async def price(item: object, *, net: bool = False) -> int:
    return 1


async def book(tx: awa.Transaction, order: int) -> bool:
    return True


@blocking.workflow
async def ship(order: int) -> bool:
    return True


@client.workflow(queue="orders", max_steps=100)
async def fulfil(order: int) -> str:
    assert_type(await charge.options(step="pay").run(order), str)
    assert_type(await pack.run("a"), int)
    assert_type(await label.run("a"), bytes)
    assert_type(await weigh.run("a"), float)
    assert_type(await ship.run(order), bool)
    await charge.run("7")  # type: ignore
    await pack.run(7)  # type: ignore
    await charge.run()  # type: ignore

    items = assert_type(await awa.step(load, order), list[str])
    assert_type(await awa.step(price, "a", net=True), int)
    assert_type(await awa.step(book, order), bool)
    await awa.step(load, "7")  # type: ignore
    await awa.step(book, "7")  # type: ignore
    await awa.step(price, "a", net=1)  # type: ignore

    assert_type(await awa.gather(pack.run(item) for item in items), list[int])
    assert_type(await awa.gather(pack.run("a"), charge.run(7)), tuple[int, str])
    both = await awa.gather([pack.run("a")], return_exceptions=True)
    assert_type(both, list[int | Exception])
    await awa.gather(items)  # type: ignore

    assert_type(await awa.receive("approved", Approval, timeout=timedelta(days=3)), Approval)
    assert_type(await awa.first(charge.run(7), awa.sleep(60)), tuple[int, str | None])
    assert_type(await awa.first(pack.run(item) for item in items), tuple[int, int])
    assert_type(await awa.step.options(timeout=30, max_attempts=5)(load, order), list[str])
    await awa.step.options(name="load")(load, "7")  # type: ignore
    handle = assert_type(await awa.on_cancel(charge.draft(7)), awa.OnCancel)
    await handle.withdraw()
    if assert_type(await awa.patched("again"), bool):
        await awa.continue_as_new(order)
    await awa.sleep("1h")  # type: ignore
    awa.receive("approved")  # type: ignore
    charge.run(7)  # type: ignore
    return "done"


async def start() -> None:
    job = await fulfil.enqueue(7)
    await fulfil.enqueue("7")  # type: ignore
    assert_type(await client.signal(job, "approved", Approval("ada")), int)
    assert_type(blocking.signal(job, "approved"), int)
