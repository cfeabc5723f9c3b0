"""A workflow that waits for a gather has that gather's progress."""

import json

import pytest

import awa
from awa.testing import drain
from tests.workflows.shop import open_shop


@pytest.fixture
async def shop(database_url, conn):
    async with open_shop(database_url, conn) as shop:
        yield shop


def counts(job):
    return tuple(job.progress[name] for name in ("percent", "total", "completed", "failed"))


@pytest.mark.parametrize("limit", [None, 2])
@pytest.mark.parametrize("branches", [0, 1, 4])
async def test_progress_counts_the_ended_calls(shop, limit, branches):
    def child(n):
        return shop.charge.options(queue="idle" if n == 3 else "work").run(n)

    async def branch(n):
        await child(n)

    @shop.client.workflow
    async def flow() -> None:
        calls = [(branch if n < branches else child)(n) for n in range(4)]
        await awa.gather(calls, limit=limit, return_exceptions=True)
        await awa.receive("go")

    shop.broken = {1}
    job = await shop.started(flow)
    assert counts(await shop.client.get_job(job)) == (0, 4, 0, 0)
    await drain(shop.client)
    assert counts(await shop.client.get_job(job)) == (75, 4, 2, 1)
    await drain(shop.client, "idle")
    await drain(shop.client, reraise=True)
    assert (await shop.client.get_job(job)).progress is None


@pytest.mark.parametrize("reports_first", [False, True])
async def test_own_progress_takes_precedence(shop, reports_first):
    @shop.client.workflow
    async def flow(job: awa.Job) -> None:
        if not reports_first:
            await awa.gather(map(shop.charge.run, range(2)))
        job.set_progress(10)
        await awa.gather(shop.charge.run(2), shop.charge.options(queue="idle").run(3))

    job = await shop.started(flow)
    await drain(shop.client, reraise=True)
    assert (await shop.client.get_job(job)).progress["percent"] == 10


@pytest.mark.parametrize(
    "gather", [7, {"total": "x"}, {"total": [1], "completed": 0, "failed": 0}, {"total": 0}]
)
async def test_foreign_metadata_does_not_stop_the_leader(shop, gather):
    job = await shop.started(shop.order, 1)
    await shop.conn.execute(
        "UPDATE awa.deferred_jobs SET state = state,"
        " metadata = jsonb_set(metadata, '{_awa_awaits,gather}', %s::jsonb) WHERE job_id = %s",
        [json.dumps(gather), job],
    )
    assert await shop.result(job) == ["paid 0"]
