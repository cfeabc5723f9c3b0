"""Sample code for mypy and pyright. Both fail if a line with `type: ignore` has no error."""

# mypy: disable-error-code="ignore-without-code"

from datetime import date
from typing import Any, assert_type

import awa

client, blocking = awa.AsyncClient(), awa.Client()


@client.task(queue="email", on_failed=lambda job: None)
async def send(to: str, extra: dict[str, Any] | None = None, *, urgent: bool = False) -> str:
    return to


@blocking.task
def report(job: awa.Job, day: date) -> None: ...


@client.task
async def store(value: object, days: int) -> None: ...


@client.task
async def due(job: awa.Job, order: int) -> date | awa.Snooze:
    return date.max


@blocking.task
def paid(order: int) -> date | None:
    return None


@client.workflow
async def deliver(order: int) -> date:
    return date.max


async def results(job: awa.Job) -> None:
    assert_type(await due.result(job), date)
    assert_type(due.options(priority=1).result_sync(7), date)
    assert_type(await paid.result(job), date | None)
    assert_type(paid.result_sync(job), date | None)
    assert_type(report.result_sync(job), None)
    assert_type(await deliver.result(job), date)
    print((await due.result(job)).yaer)  # type: ignore
    print(deliver.result_sync(job).yaer)  # type: ignore
    await client.cancel(job)
    blocking.retry(job)


async def calls() -> None:
    assert_type(await send("ada"), str)
    assert_type((await send.options(priority=1).enqueue("ada", urgent=True)).id, int)
    await send.enqueue(7)  # type: ignore
    await send.enqueue("ada", urgnet=True)  # type: ignore
    await send.options(priority=1).enqueue()  # type: ignore
    await send.enqueue_many([send.draft("ada"), ("bob",), {"to": "eve"}])
    await send.enqueue_many([send.draft(7)])  # type: ignore
    send.options(priority="high")  # type: ignore
    report.enqueue_sync(date.max)
    report.enqueue_sync("today")  # type: ignore
    await store.enqueue(value=1, days=2)
    await store.enqueue(1, "2")  # type: ignore
