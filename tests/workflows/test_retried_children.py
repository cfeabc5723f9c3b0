"""The retry of a workflow with a child whose result was refused, or that is a dead letter."""

import asyncio

import pytest

import awa
from awa.testing import drain
from tests.workflows.shop import open_shop
from tests.workflows.windows import paid, under_way, with_batch

pytestmark = pytest.mark.storage


@pytest.fixture
async def shop(database_url, conn):
    async with open_shop(database_url, conn) as shop:
        shop.empty = set()

        @shop.client.task(queue="work", kind="score")
        async def score(n: int) -> float:
            shop.ran.append(f"score {n}")
            if n in shop.broken:
                raise awa.TerminalError("broken")
            return float("nan") if n in shop.empty else n

        shop.score = score
        yield with_batch(shop)


@pytest.mark.parametrize("calls", ["chain", "fan-out", "branches", "race", "named", "nested"])
async def test_retry_runs_only_the_children_with_a_refused_result_again(shop, calls):
    async def branch(n):
        return await shop.score.run(n)

    inner = shop.client.workflow(kind="inner")(branch)

    @shop.client.workflow
    async def flow() -> list[float]:
        await shop.charge.run(9)
        if calls == "race":
            scores = [(await awa.first(shop.score.run(n), awa.sleep(3600)))[1] for n in range(3)]
        elif calls in ("chain", "named"):
            task = shop.score.options(step="mean") if calls == "named" else shop.score
            scores = [await task.run(n) for n in range(3)]
        else:
            call = {"fan-out": shop.score.run, "branches": branch, "nested": inner.run}[calls]
            scores = await awa.gather(map(call, range(3)))
        await awa.receive("go")
        return scores

    shop.empty = {1, 2}
    job = await flow.enqueue()
    await drain(shop.client)
    assert await shop.state(job.id) == "failed"
    shop.empty, shop.ran = set(), []
    await shop.client.retry(job)
    await drain(shop.client, reraise=True)
    await shop.client.signal(job, "go")
    assert await shop.result(job.id, reraise=True) == [0, 1, 2]
    assert sorted(shop.ran) == ["score 1", "score 2"]


async def test_children_that_run_again_keep_to_the_limit_and_can_be_retried_too(shop):
    @shop.client.workflow
    async def flow() -> list[float]:
        return await awa.gather(map(shop.score.run, range(4)), limit=2)

    shop.empty = {0, 1, 2, 3}
    job = await flow.enqueue()
    await drain(shop.client)
    for empty, broken in (({0}, set()), (set(), {0})):
        shop.empty, shop.broken = empty, broken
        await shop.client.retry(job)
        await drain(shop.client, "default")
        assert await under_way(shop, "score") == ([0, 1] if empty else [0])
        await drain(shop.client)
        assert await shop.state(job.id) == "failed"
    shop.broken, shop.ran = set(), []
    await shop.client.retry(job)
    assert (await shop.result(job.id), shop.ran) == ([0, 1, 2, 3], ["score 0"])


async def with_dead_letter(shop, nested):
    """Return a failed workflow, and its descendant that is a dead letter."""
    await shop.conn.execute("INSERT INTO awa.queue_meta (queue, dlq_enabled) VALUES ('work', true)")
    shop.broken = {0}
    job = await shop.started(shop.batch, 2, nested)
    await drain(shop.client)
    shop.broken, shop.ran = set(), []
    return job, (await shop.ids("charge"))[0]


@pytest.mark.server
@pytest.mark.parametrize("nested", [False, True])
async def test_page_retries_a_dead_letter_before_its_workflow(shop, console, nested):
    job, letter = await with_dead_letter(shop, nested)
    page = await console.get(f"/jobs/{job}")
    assert page.says(f"job {letter} is a dead letter, and stays failed")
    assert not page.says("Retry from the failed step")
    await console.submit(page, "/retry")
    assert (await shop.result(job), shop.ran) == (paid(2), ["charge 0"])


@pytest.mark.parametrize("nested", [False, True])
@pytest.mark.parametrize("source", ["preview", "retry"])
async def test_commands_offer_to_retry_the_dead_letter(shop, awa, follow, nested, source):
    job, letter = await with_dead_letter(shop, nested)
    shop.broken = {5}
    await shop.charge.enqueue(5)  # another dead letter
    await drain(shop.client)
    words = {
        "preview": ("bulk", "retry", f"id:{job}", "--preview"),
        "retry": ("job", "retry", str(job)),
    }
    shown = await asyncio.to_thread(awa, *words[source])
    await follow(
        shown.out + shown.err,
        "Retry it first" if source == "preview" else "and then the workflow",
        source="batch/preview/advice/relatives.py",
        changes=[letter],
        runner=shop.runner,
    )


async def test_retry_without_dead_letters_does_not_mention_them(shop, awa):
    job, _ = await shop.failed()
    assert (await shop.client.get_workflow(job))["dead_letters"] == []
    assert "dead letter" not in await shop.warnings("retry", {"ids": [job]})
    shown = await asyncio.to_thread(awa, "job", "retry", str(job))
    assert "dead letter" not in shown.out + shown.err


async def test_retry_that_runs_a_child_again_can_be_undone(shop):
    @shop.client.workflow
    async def inner() -> float:
        return await shop.score.run(0)

    @shop.client.workflow
    async def flow() -> float:
        return await inner.run()

    shop.empty = {0}
    job = await flow.enqueue()
    await drain(shop.client)
    retry = await shop.operate("retry", {"ids": [job.id]})
    await shop.lead()
    assert (await shop.undo(retry))["processed"] == 1
    assert (await shop.states("inner"), shop.ran) == ({"failed": 1}, ["score 0"])
