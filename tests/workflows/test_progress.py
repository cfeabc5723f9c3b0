"""A replay doesn't take a workflow's progress back."""

import pytest

import awa
from awa.testing import drain


@pytest.fixture
def stored():
    """The percentages that a reader has seen, without repetitions."""
    return []


@pytest.fixture
def report(client, stored):
    async def report(percent: int | None = None) -> None:
        job = awa.current_job()
        if percent is not None:
            job.set_progress(percent)
            await job.flush_progress()
        seen = (await client.get_job(job.id)).progress["percent"]
        if stored[-1:] != [seen]:
            stored.append(seen)

    return report


@pytest.mark.parametrize("runner", ["worker", "drain"])
async def test_progress_is_that_of_an_uninterrupted_run(client, report, stored, runner):
    @client.task
    async def child() -> None: ...

    async def branch():
        await report(40)
        await child.run()
        await report(50)

    @client.workflow
    async def flow():
        try:
            await report(10)
            await child.run()
            await report(20)
            await awa.step(report, 30)
            await child.run()
            await awa.gather(branch(), child.run())
            await child.run()
            await report(5)
            await awa.step(report)
            await child.run()
        finally:
            await report(100)

    job = await flow.enqueue()
    await (drain(client) if runner == "drain" else client.start(["default"]))
    await client.result(job, timeout=60)
    assert stored == [10, 20, 30, 40, 50, 5, 100]


async def test_code_after_the_last_recorded_call_does_not_lower_progress(client, report, stored):
    failures = [ConnectionError()]

    async def flaky() -> None:
        if failures:
            raise failures.pop()

    @client.workflow(backoff=0)
    async def flow():
        await awa.step(report, 10)
        await report(20)
        await report(30)
        await awa.step(flaky)

    await client.start(["default"])
    await client.result(await flow.enqueue(), timeout=60)
    assert stored == [10, 20, 30]


async def test_replay_does_not_flush_earlier_metadata(client):
    seen = []

    @client.task
    async def child() -> None: ...

    @client.workflow
    async def flow(job: awa.Job):
        for number in range(3):
            await child.run()
            job.update_metadata({"done": number})
            await job.flush_progress()
            seen.append((await client.get_job(job.id)).metadata["done"])

    await flow.enqueue()
    await drain(client)
    assert seen == sorted(seen)
    assert set(seen) == {0, 1, 2}
