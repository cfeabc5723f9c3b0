"""`awa workflow show` and the page tell what happened to a workflow, in order."""

import asyncio
import json

import pytest

import awa
from awa.jobs import change
from awa.testing import drain
from awa.workflows import read
from tests.workflows.shop import open_shop

pytestmark = [pytest.mark.storage, pytest.mark.server]


@pytest.fixture
async def shop(database_url, conn):
    async with open_shop(database_url, conn) as shop:
        yield shop


@pytest.fixture
def show(bare, database_url):
    async def output(job_id, *options):
        words = ("--database-url", database_url, *options, "workflow", "show", str(job_id))
        return (await asyncio.to_thread(bare, *words)).out

    return output


def assert_in_order(text, parts):
    rest = " ".join(text.lower().split())
    for part in parts:
        assert part in rest
        rest = rest.partition(part)[2]


async def test_history_has_failures_retries_signals_and_ends_in_order(shop, show, console):
    @shop.client.workflow
    async def index() -> None:
        await awa.step(abs, 1)
        await shop.charge.run(0, "card")
        await awa.receive("approved")
        await awa.sleep(0)
        await awa.receive("never")

    shop.broken = {0}
    job = await index.enqueue()
    await drain(shop.client)
    shop.broken = set()
    await change.retry_job(shop.conn, job.id, actor="ada")
    await drain(shop.client)
    await shop.client.signal(job, "approved", by="grace")
    await drain(shop.client)
    await shop.client.signal(job, "stray", by="alan")
    await change.cancel_job(shop.conn, job.id, actor="linus")

    story = ["enqueued", "abs", "completed", "charge", "attempt 1 failed", "declined card"]
    story += ["failed permanently", "retried by ada", "charge", "completed"]
    story += ["signal from grace", "sleep", "never", "signal from alan", "cancelled by linus"]
    assert_in_order(await show(job.id), story)
    assert_in_order(
        (await console.get(f"/jobs/{job.id}")).response.text.partition(">History<")[2], story
    )
    times = [entry["at"] for entry in json.loads(await show(job.id, "--json"))["history"]]
    assert times == sorted(times)
    child = await shop.client.get_job((await shop.ids("charge"))[0])
    assert (await shop.client.get_workflow(job.id))["steps"][1]["ended_at"] == child.finalized_at


async def test_fan_out_ends_with_its_last_child_and_names_who_retried_one(shop, show):
    job, first = await shop.failed(3)
    assert_in_order(
        await show(job), [f"job {first}, attempt 1 failed", "3 children (2 completed, 1 failed)"]
    )
    await change.retry_job(shop.conn, first, actor="ada")
    await drain(shop.client)
    await shop.operate("retry", {"ids": [job]})
    await shop.result(job)
    story = ["attempt 1 failed", "failed permanently", f"job {first}, retried by ada"]
    assert_in_order(await show(job), [*story, "completed, 3 children", "operator", "completed"])
    ended_at = (await shop.client.get_workflow(job))["steps"][1]["ended_at"]
    assert ended_at == (await shop.client.get_job(first)).finalized_at


@pytest.mark.parametrize("children", ["deleted", "too many"])
async def test_unknown_end_of_a_step_gets_no_time(shop, show, monkeypatch, children):
    job, first = await shop.failed(2)
    if children == "deleted":
        await shop.operate("discard", {"ids": [first]})
    else:
        monkeypatch.setattr(read, "READ_MAX_CHILDREN", 1)
    assert (await shop.client.get_workflow(job))["steps"][1]["ended_at"] is None
    assert_in_order(await show(job), ["started, and has since failed"])


async def test_errors_of_children_hide_the_secrets_of_their_workflow(shop, show, console):
    @shop.client.workflow
    async def flow(password: str) -> None:
        await awa.gather(shop.charge.run(n, password) for n in range(2))

    shop.broken = {0}
    job = await flow.enqueue("hunter2hunter2")
    await drain(shop.client)
    page = await console.get(f"/jobs/{job.id}")
    for text in (await show(job.id), await show(job.id, "--json"), page.response.text):
        assert ("declined" in text, "hunter2" in text) == (True, False)


async def test_workflow_that_waits_for_its_key_names_the_holder(shop, show):
    keyed = shop.order.options(concurrency_key="document")
    first, second = await shop.started(keyed, 1), await shop.started(keyed, 1)
    assert_in_order(await show(second), [f"its concurrency key is held by the job {first}"])
