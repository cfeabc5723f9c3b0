"""An erasure includes the descendants of its workflows, and its preview counts them."""

import pytest

import awa
from awa.batch.preview.preview import preview
from awa.batch.request.records import read
from awa.batch.run import step_sizes
from awa.batch.submit import control
from awa.batch.submit.submit import submit
from awa.testing import drain
from tests.batch.kit import check_sums, operate, run_to_end, value
from tests.workflows.shop import open_shop

pytestmark = pytest.mark.storage


@pytest.fixture
async def shop(database_url, conn):
    async with open_shop(database_url, conn) as shop:
        yield shop


async def all_ids(shop):
    return await value(shop.conn, "SELECT ARRAY(SELECT id FROM awa.jobs ORDER BY id)")


@pytest.mark.parametrize("page_rows", [2, 1000])
@pytest.mark.parametrize("has_completed", [False, True])
@pytest.mark.parametrize("by", ["ids", "args_contains", "kind"])
async def test_erasure_takes_the_descendants_that_its_preview_counts(
    shop, monkeypatch, by, has_completed, page_rows
):
    for name in ("PAGE_START_ROWS", "PAGE_MIN_ROWS", "PAGE_MAX_ROWS"):
        monkeypatch.setattr(step_sizes, name, page_rows)
    await shop.started(shop.careful)
    others = await all_ids(shop)
    season = await shop.started(shop.season, 3)
    if has_completed:
        await drain(shop.client)
    # With the arguments, the two orders match themselves.
    where = {by: {"ids": [season], "args_contains": {"count": 3}, "kind": "season"}[by]}
    seen = await preview(shop.conn, "erase", where, {})
    assert seen["total_matched"] + seen["descendants"] == 9
    assert any(f"{seen['descendants']} descendants" in text for text in seen["warnings"])
    done = await operate(shop.conn, shop.runner, "erase", {}, where, plan_token=seen["plan_token"])
    assert (done["state"], done["total_matched"], done["processed"]) == ("completed", 9, 9)
    assert await all_ids(shop) == others
    assert await value(shop.conn, "SELECT count(*) FROM awa.descendant_searches") == 0


async def test_erasure_takes_children_that_start_after_its_scan(shop):
    job = await shop.season.enqueue(2)
    erasure = await submit(shop.conn, "erase", {"ids": [job.id]}, {}, hold_jobs=False)
    while (await read.get(shop.conn, erasure["id"]))["state"] != "running":
        await shop.runner.step()
    await control.pause(shop.conn, erasure["id"])
    await drain(shop.client, "default")
    assert len(await all_ids(shop)) == 7
    await control.resume(shop.conn, erasure["id"])
    await run_to_end(shop.runner)
    assert (await check_sums(shop.conn, erasure["id"]))["processed"] == 7
    assert await all_ids(shop) == []


async def test_erasure_takes_the_children_of_earlier_runs(shop):
    @shop.client.workflow
    async def monthly(month: int) -> None:
        await shop.charge.run(month)
        if month < 2:
            await awa.continue_as_new(month + 1)

    job = await monthly.enqueue(1)
    await drain(shop.client)
    assert (await preview(shop.conn, "erase", {"ids": [job.id]}, {}))["descendants"] == 2
    await shop.operate("erase", {"ids": [job.id]})
    assert await all_ids(shop) == []


async def test_erasure_of_a_copy_leaves_the_children_of_its_original(shop):
    @shop.client.task(kind="ship")
    async def ship() -> None: ...

    @shop.client.workflow
    async def twice() -> None:
        await shop.charge.run(1)
        await ship.run()

    job = await twice.enqueue()
    await drain(shop.client)
    originals = await all_ids(shop)
    await shop.operate("rerun", {"ids": [job.id]}, from_step="ship")
    await drain(shop.client)
    copy, _ = sorted({*await all_ids(shop)} - {*originals})
    await shop.operate("erase", {"ids": [copy]})
    assert await all_ids(shop) == originals
