"""An idle worker and leader sleep until they are notified, and miss nothing that began earlier."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

import pytest
from psycopg import AsyncConnection

import awa
from awa.apps.maintenance import rounds
from awa.apps.worker.runtime import Worker
from awa.core.engine.working import idle
from awa.core.engine.working.idle import PollPolicy
from tests.conftest import Connect
from tests.fixtures.waiting import eventually

WorkerOf = Callable[[awa.AsyncClient], Worker]
Asleep = Callable[[], Awaitable[None]]
SOON = timedelta(seconds=0.3)


@dataclass
class Work:
    n: int = 0


@pytest.fixture(autouse=True)
def _only_notifications(monkeypatch: pytest.MonkeyPatch) -> None:
    """An idle worker and leader make no queries without a reason."""
    monkeypatch.setattr(idle, "ANNOUNCED_SLEEP_S", 3600.0)
    monkeypatch.setattr(rounds, "QUIET_INTERVAL_S", 3600.0)
    monkeypatch.setattr(rounds, "POLL_POLICY", PollPolicy(3, 1, 0.01))


@pytest.fixture
def ran(client: awa.AsyncClient) -> asyncio.Queue[int]:
    """The jobs that ran."""
    ran: asyncio.Queue[int] = asyncio.Queue()

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> awa.RetryAfter | None:
        ran.put_nowait(job.args.n)
        return awa.RetryAfter(0.1) if job.args.n == 3 and job.attempt == 1 else None

    return ran


@pytest.fixture
def asleep(client: awa.AsyncClient, worker_of: WorkerOf) -> Asleep:
    """Waits until the queue and the leader sleep."""

    async def fall_asleep() -> None:
        async def all_idle() -> bool:
            sleepers = worker_of(client)._sleepers
            return sleepers["default"].idle and sleepers[rounds.LEADER_QUEUE].idle

        await eventually(all_idle)

    return fall_asleep


async def test_sleeping_leader_starts_jobs_and_operations_when_they_are_due(
    client: awa.AsyncClient, conn: AsyncConnection[Any], ran: asyncio.Queue[int], asleep: Asleep
) -> None:
    await client.start([("default", 1)])
    async with asyncio.timeout(60):
        for n, delay in ((1, SOON), (2, timedelta(0)), (3, SOON)):
            await asleep()
            now = await (await conn.execute("SELECT now()")).fetchone()
            assert now is not None
            await client.insert(Work(n), run_at=now[0] + delay)
            assert await ran.get() == n
        assert await ran.get() == 3  # the retry
        await asleep()
        operation = await client.set_priority(1, filter={"queue": "default"})
        ended = await client.wait_batch_operation(operation["id"])
    assert ended["state"] == "completed"


async def test_jobs_of_transactions_older_than_the_sleep_are_found(
    client: awa.AsyncClient, connect: Connect, ran: asyncio.Queue[int], asleep: Asleep
) -> None:
    """No worker was idle when they were inserted, so no notification was sent."""
    producer = await connect()
    async with producer.transaction():
        await producer.execute(
            """SELECT awa.enqueue('work', '{"n": 1}'),
                      awa.enqueue('work', '{"n": 2}', run_at => now() + interval '0.1 seconds')"""
        )
        await client.start([("default", 1)])
        await asleep()
    async with asyncio.timeout(60):
        assert {await ran.get(), await ran.get()} == {1, 2}
