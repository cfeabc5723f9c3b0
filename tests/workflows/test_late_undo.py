"""The undo of a cancelled child never runs it for a workflow that can't use its result."""

import pytest

import awa
from awa.batch.preview.outline import jobs_to_change
from awa.batch.submit.undo import preview_undo
from awa.core.settings import Settings
from awa.testing import drain
from awa.workflows.maintenance_tasks import do_chores
from tests.batch.kit import undone
from tests.fixtures.engine import World
from tests.workflows.shop import later, open_shop

CHARGES = {"kind": "charge"}


@pytest.fixture
async def shop(database_url, conn):
    async with open_shop(database_url, conn) as shop:
        yield shop


async def fail_workflows(shop):
    """Let the time for an undo pass, and run the workflows."""
    await shop.conn.execute(
        "UPDATE awa.cancelled_children SET cancelled_at = cancelled_at - interval '1 hour'"
    )
    await do_chores(shop.conn, later(hours=1), settings=Settings())
    await shop.lead(now=later(hours=1))
    await drain(shop.client, "default")


async def promised(shop, operation, search=None):
    seen = await preview_undo(shop.conn, operation["id"], search)
    return jobs_to_change(seen), " ".join(seen["warnings"])


@pytest.mark.parametrize(("workflow", "children"), [("order", 2), ("season", 4)])
async def test_undo_retries_the_workflows_that_only_the_cancellation_has_failed(
    shop, workflow, children
):
    job = await shop.started(getattr(shop, workflow), 2)
    operation = await shop.operate("cancel", CHARGES)
    await fail_workflows(shop)
    assert await shop.state(job) == "failed"
    jobs, warnings = await promised(shop, operation)
    assert "also retries the workflows" in warnings
    assert jobs == (await shop.undo(operation))["processed"] == children
    await shop.result(job)
    assert sum(step.startswith("charge") for step in shop.ran) == children


@pytest.mark.parametrize("other", ["failure", "cancellation", "second cancellation"])
async def test_undo_skips_a_child_whose_workflow_has_failed_for_another_reason_too(shop, other):
    job = await shop.started(shop.order, 2)
    first, second = await shop.ids("charge")
    ids = [first, second] if other == "second cancellation" else [second]
    operation = await shop.operate("cancel", {"ids": ids})
    if other == "failure":
        shop.broken = {0}
        await drain(shop.client, "work")
    else:
        await shop.operate("cancel", {"ids": [first]})
    await fail_workflows(shop)
    assert (await promised(shop, operation))[0] == 0
    back = await shop.undo(operation)
    assert (back["processed"], back["totals"]["skipped"]["workflow_failed"]) == (0, 1)
    assert (await shop.state(job), await shop.state(second)) == ("failed", "cancelled")


async def test_preview_leaves_out_the_child_of_a_workflow_that_was_cancelled_since(shop):
    job = await shop.started(shop.order, 1)
    operation = await shop.operate("cancel", CHARGES)
    await shop.client.cancel(job)
    assert (await promised(shop, operation))[0] == 0
    assert (await shop.undo(operation))["totals"] == {"skipped": {"workflow_cancelled": 1}}


async def test_preview_counts_a_child_only_if_the_undo_covers_its_workflow(shop):
    job = await shop.started(shop.order, 1)
    operation = await shop.operate("cancel", {"kinds": ["order", "charge"]})
    assert (await promised(shop, operation, CHARGES))[0] == 0
    assert (await undone(shop.conn, shop.runner, operation, filter=CHARGES))["processed"] == 0
    assert (await promised(shop, operation))[0] == (await shop.undo(operation))["processed"] == 2
    await shop.result(job)


async def test_preview_promises_no_children_of_a_workflow_that_was_cancelled_again(shop):
    job = await shop.started(shop.order, 1)
    operation = await shop.operate("cancel", {"kind": "order"})
    await shop.lead()
    with pytest.raises(awa.Conflict):
        await shop.client.cancel(job)
    jobs, warnings = await promised(shop, operation)
    assert (jobs, "also restores" in warnings) == (0, False)


async def test_child_that_a_second_cancellation_selects_stays_when_its_workflow_returns(shop):
    await shop.started(shop.order, 1)
    operation = await shop.operate("cancel", {"kind": "order"})
    await shop.lead()
    assert (await shop.operate("cancel", CHARGES))["reselected"] == 1
    await shop.undo(operation)
    await shop.lead()
    assert await shop.states("charge") == {"cancelled": 1}


async def test_workflow_that_suspends_during_its_cancellation_takes_its_children_along(shop):
    job = await shop.started(shop.order, 1)
    await shop.conn.execute("UPDATE awa.deferred_jobs SET run_at = now() WHERE job_id = %s", [job])
    world = await World.on(shop.conn)
    await world.promote()
    claimed = await world.claim()
    operation = await shop.operate("cancel", {"kind": "order"})
    assert await world.finish(claimed, "snoozed", delay_s=0.0) == {job: "cancelled"}
    await shop.lead()
    assert await shop.states("charge") == {"cancelled": 1}
    await shop.undo(operation)
    await shop.lead()
    await world.promote()
    assert await shop.result(job) == ["paid 0"]
