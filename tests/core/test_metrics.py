"""Metrics are counted and exported in the format of Prometheus."""

import asyncio
from dataclasses import dataclass

import prometheus_client
import pytest

import awa
from awa.batch import metrics
from awa.core.telemetry.metrics import read_metrics, registry


@dataclass
class Work:
    n: int = 0


def value(name: str, **labels: str) -> float:
    return registry.get_sample_value(name, labels) or 0.0


@pytest.fixture
async def client(database_url: str) -> awa.AsyncClient:
    return awa.AsyncClient(database_url)


async def test_worker_metrics_are_counted(client: awa.AsyncClient) -> None:
    done, count = asyncio.Event(), 0
    queue = "counted"

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> awa.Snooze | None:
        nonlocal count
        count += 1
        if count == 3:
            done.set()
        if job.args.n == 1:
            raise RuntimeError
        return awa.Snooze(60) if job.args.n == 2 else None

    async with client:
        await client.insert_many([Work(n) for n in range(3)], queue=queue)
        await client.start([(queue, 3)], roles=["worker"])
        async with asyncio.timeout(60):
            await done.wait()
        await client.shutdown()
    assert value("awa_jobs_inserted_total", queue=queue) == 3
    assert value("awa_jobs_claimed_total", queue=queue) == 3
    for outcome in ("completed", "retried", "snoozed"):
        assert value("awa_jobs_ended_total", queue=queue, outcome=outcome) == 1, outcome
    assert value("awa_claim_duration_seconds_count", queue=queue) >= 1
    assert registry.get_sample_value("awa_jobs_running", {"queue": queue}) == 0


async def test_last_attempt_that_passes_its_deadline_is_counted_as_failed(
    client: awa.AsyncClient,
) -> None:
    @client.task(queue="overdue", max_attempts=1)
    async def hang() -> None:
        await asyncio.Event().wait()

    async with client:
        await client.start([{"queue": "overdue", "deadline_seconds": 0.05}], roles=["worker"])
        await client.wait_job(await hang.enqueue())
    assert value("awa_jobs_ended_total", queue="overdue", outcome="failed") == 1
    assert value("awa_jobs_ended_total", queue="overdue", outcome="retried") == 0


def test_batch_operations_are_counted_by_reason() -> None:
    metrics.ROWS.add(7, "set_priority", "skipped", "claimed")
    metrics.ROWS.add(0, "set_priority", "skipped", "claimed")
    labels = {"op_kind": "set_priority", "outcome": "skipped", "reason": "claimed"}
    assert value("awa_batch_rows_total", **labels) >= 7


def test_creation_times_of_added_metrics_are_not_summed_across_processes() -> None:
    counter = prometheus_client.Counter("shop_orders", "Orders.", registry=registry)
    try:
        (family,) = [family for family in read_metrics() if family.name == "shop_orders"]
    finally:
        registry.unregister(counter)
    assert [name for name, _, _ in family.samples] == ["shop_orders_total"]
