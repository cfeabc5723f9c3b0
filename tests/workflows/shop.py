"""Workflows for the tests of operations, and a leader whose steps the test takes."""

from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from typing import Any

import awa
from awa.batch.preview.preview import preview
from awa.core.settings import Settings
from awa.testing import drain
from awa.workflows.maintenance_tasks import do_chores
from awa.workflows.service import advance_unread
from tests.batch.kit import Row, new_runner, operate, pool_of, rows, undone, value

TABLES = ("steps", "values", "signals", "inbox", "chores")


def later(**span: float) -> datetime:
    return datetime.now(UTC) + timedelta(**span)


class Shop:
    """Workflows run in the queue default, their children in the queue work."""

    def __init__(self, client: awa.AsyncClient, conn: Any, runner: Any) -> None:
        self.client, self.conn, self.runner = client, conn, runner
        self.ran: list[str] = []
        self.broken: set[int] = set()

        @client.task(queue="work", kind="charge")
        async def charge(n: int, name: str = "") -> str:
            self.ran.append(f"charge {n}")
            if n in self.broken:
                raise awa.TerminalError(f"declined {name}")
            return f"paid {n}{name}"

        @client.task(queue="work", kind="refund")
        async def refund() -> None:
            self.ran.append("refund")

        @client.workflow(kind="order")
        async def order(count: int, name: str = "") -> list[str]:
            await awa.step(note, name)
            return await awa.gather(charge.run(n, name) for n in range(count))

        @client.workflow(kind="careful")
        async def careful(nested: bool = False) -> str:
            try:
                await (order.run(1) if nested else charge.run(0))
            except awa.ChildFailed:
                await refund.run()
                return "refunded"
            return "paid"

        @client.workflow(kind="season")
        async def season(count: int) -> list[list[str]]:
            return await awa.gather(order.run(count) for _ in range(2))

        def note(name: str) -> str:
            self.ran.append("note")
            return name

        self.charge, self.order, self.careful, self.season = charge, order, careful, season

    async def started(self, workflow: Any, *args: Any) -> int:
        """Enqueue a workflow, and run it until it waits for its children."""
        job = await workflow.enqueue(*args)
        await drain(self.client, "default")
        return int(job.id)

    async def failed(self, count: int = 1, name: str = "") -> tuple[int, int]:
        """Return an order that has failed, and its first child, which is the cause."""
        self.broken = {0}
        job = await self.order.enqueue(count, name)
        await drain(self.client)
        self.broken, self.ran = set(), []
        assert await self.state(job.id) == "failed"
        return job.id, (await self.ids("charge"))[0]

    async def lead(self, conn: Any = None, now: datetime | None = None) -> None:
        """Do the leader's work for workflows, including chores that wait for another pass."""
        while await do_chores(conn or self.conn, now or later(seconds=5), settings=Settings()):
            pass
        await advance_unread(conn or self.conn, now)

    async def result(self, job_id: int, **options: Any) -> Any:
        await self.lead()
        await drain(self.client, **options)
        assert await self.state(job_id) == "completed"
        return await self.client.result(job_id, timeout=0)

    async def state(self, job_id: int) -> str:
        return str(await value(self.conn, "SELECT state FROM awa.jobs WHERE id = %s", job_id))

    async def ids(self, kind: str) -> list[int]:
        found = await rows(self.conn, "SELECT id FROM awa.jobs WHERE kind = %s ORDER BY id", kind)
        return [row["id"] for row in found]

    async def states(self, kind: str) -> dict[str, int]:
        found = await rows(self.conn, "SELECT state FROM awa.jobs WHERE kind = %s", kind)
        return dict(Counter(row["state"] for row in found))

    async def stored(self) -> int:
        """Count the rows of all tables of workflows."""
        tables = [*(f"workflow_{name}" for name in TABLES), "cancelled_children"]
        return sum([await value(self.conn, f"SELECT count(*) FROM awa.{one}") for one in tables])

    async def operate(self, kind: str, where: Any, **spec: Any) -> Row:
        return await operate(self.conn, self.runner, kind, spec, where)

    async def undo(self, operation: Row) -> Row:
        return await undone(self.conn, self.runner, operation)

    async def warnings(self, kind: str, where: Any, **spec: Any) -> str:
        return " ".join((await preview(self.conn, kind, where, spec))["warnings"])


@asynccontextmanager
async def open_shop(url: str, conn: Any) -> AsyncIterator[Shop]:
    client = awa.AsyncClient(url)
    try:
        async with pool_of(url) as pool:
            yield Shop(client, conn, await new_runner(conn, pool))
    finally:
        await client.close()
