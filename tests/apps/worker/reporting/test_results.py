"""Return values of handlers are stored, limited and deleted."""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from itertools import count
from typing import Any

import pytest

import awa
from awa import testing
from awa.core.db.run import Connection
from awa.core.engine.working.results import RESULT_MAX_BYTES, store_results
from tests.conftest import Connect
from tests.fixtures.engine import World
from tests.fixtures.maintenance_tasks import maintenance_task


@dataclass
class Pick:
    index: int = 0


async def run(client: awa.AsyncClient, *values: object) -> list[awa.Job[Any]]:
    """Run a job that returns each value."""
    client.task(Pick)(lambda job: values[job.args.index])
    jobs = await client.insert_many([Pick(index) for index in range(len(values))])
    await testing.drain(client, reraise=False)
    return jobs


async def maintain(world: World, hours: float) -> None:
    """Run the retention maintenance task this many hours from now."""
    while await maintenance_task("result-retention")(
        world.conn, now=await world.now(later_s=hours * 3600)
    ):
        pass


async def test_results_come_back_as_json_values(client: awa.AsyncClient, world: World) -> None:
    plain: list[object] = [None, 0, False, "", [], 2**80, "a\x00ü", "x" * (RESULT_MAX_BYTES - 2)]
    jobs = await run(client, *plain, Pick(3), {1: (Decimal("1.10"), date(2030, 1, 2))})
    expected = [*plain, {"index": 3}, {"1": ["1.10", "2030-01-02"]}]
    assert [await client.result(job, timeout=0) for job in jobs] == expected
    assert [(await client.get_job(job.id)).result for job in jobs] == expected
    assert [job.result for job in reversed(await client.list_jobs())] == expected
    assert await world.fetch("SELECT count(*) FROM awa.job_results") == (len(jobs) - 1,)
    assert await world.fetch("SELECT count(*) FROM awa.finished_jobs") == (0,)


async def test_unstorable_result_is_an_error_for_its_reader(client: awa.AsyncClient) -> None:
    circular: list[object] = []
    circular.append(circular)
    values = {
        "limit is 1048576": "x" * RESULT_MAX_BYTES,
        "type object": [object()],
        "type count": count(),
        "NaN": {"mean": float("nan")},
        "Circular": circular,
        "surrogate": "\ud800",
    }
    for why, job in zip(values, await run(client, *values.values()), strict=True):
        with pytest.raises(awa.ValidationError, match=why):
            await client.result(job)
        ended = await client.wait_job(job)
        assert (ended.state, ended.attempt, ended.result) == ("completed", 1, None)
    assert (await testing.run_job(client, Pick())).outcome == "completed"


async def test_result_that_the_database_rejects_is_an_error_for_its_reader(
    client: awa.AsyncClient, world: World
) -> None:
    await world.conn.execute("ALTER TABLE awa.job_results ADD CHECK (value::text <> '13')")
    (job,) = await run(client, 13)
    with pytest.raises(awa.ValidationError, match="has completed, but its result can't be stored"):
        await client.result(job, timeout=0)


async def test_result_is_stored_with_metadata_and_follow_ups(client: awa.AsyncClient) -> None:
    @client.task(Pick)
    async def pick(job: awa.Job[Pick]) -> int:
        job.update_metadata({"seen": True})
        job.follow_up({}, kind="next", queue="other")
        return 7

    await client.insert(Pick(), concurrency_key="one")
    (ran,) = await testing.drain(client)
    assert (ran.job.result, ran.job.metadata) == (7, {"seen": True})
    assert len(await client.list_jobs(queue="other")) == 1


async def test_result_of_a_lost_attempt_is_dropped(client: awa.AsyncClient, world: World) -> None:
    @client.task(Pick)
    async def pick(job: awa.Job[Pick]) -> int:
        await client.cancel(job.id)
        return 7

    await client.insert(Pick())
    await testing.drain(client)
    assert await world.fetch("SELECT count(*) FROM awa.job_results") == (0,)


async def test_large_results_are_sent_in_small_batches(
    client: awa.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    sizes = []

    async def store(conn: Connection, results: Mapping[int, bytes]) -> None:
        sizes.append(len(results))
        await store_results(conn, results)

    monkeypatch.setattr("awa.apps.worker.reporting.finisher.store_results", store)
    monkeypatch.setattr("awa.apps.worker.reporting.finisher.BATCH_MAX_BYTES", 250)
    monkeypatch.setattr("awa.apps.worker.reporting.finisher.WAITING_MAX_BYTES", 250)

    @client.task(Pick)
    async def pick(job: awa.Job[Pick]) -> str:
        return "x" * 100

    jobs = await client.insert_many([Pick()] * 30)
    await client.start([("default", 10)], roles=["worker"])
    await asyncio.gather(*map(client.result, jobs))
    assert (max(sizes), sum(sizes)) == (2, 30)


async def test_expired_results_are_truncated_once_no_reader_uses_them(
    client: awa.AsyncClient, world: World, connect: Connect, caplog: pytest.LogCaptureFixture
) -> None:
    (job,) = await run(client, 7)
    await maintain(world, 4)
    await maintain(world, 27)
    reader = await connect()
    async with reader.transaction():
        await reader.execute("SELECT FROM awa.job_results")
        await maintain(world, 29)
    assert "can't be deleted" in caplog.text
    assert await client.result(job) == 7
    await maintain(world, 29)
    assert await world.fetch("SELECT pg_relation_size('awa.job_results_0')") == (0,)
    with pytest.raises(awa.NotFound, match="expired"):
        await client.result(job)


async def test_slots_are_reused_and_results_outlive_their_jobs(
    client: awa.AsyncClient, world: World
) -> None:
    for hour in range(1, 81):
        await maintain(world, hour)
        await store_results(world.conn, {hour: b"7"})
        oldest, kept = await world.fetch("SELECT min(job_id), count(*) FROM awa.job_results")
        assert min(hour, 24) <= kept == hour - oldest + 1 <= 29
    assert await client.result(80) == 7
