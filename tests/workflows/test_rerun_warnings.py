"""Previews name the open workflows that a rerun misses, and the copies that nobody approved."""

import asyncio
from contextlib import suppress

import pytest

from awa import SignalTimedOut, TerminalError, ValidationError, receive
from awa.batch.preview.preview import preview
from awa.testing import drain
from tests.batch.kit import delete_ended
from tests.fixtures.suggestions import suggested
from tests.workflows.reruns import FLOW, open_orders
from tests.workflows.shop import later

pytestmark = pytest.mark.storage


@pytest.fixture
async def shop(database_url, conn):
    async with open_orders(database_url, conn) as shop:

        @shop.client.workflow(kind="flow")
        async def flow(first_signal: str = "") -> None:
            await shop.inline("invoice")
            if first_signal:
                await receive(first_signal)
            await shop.inline("invoice")
            if shop.broken:
                raise TerminalError("wrong invoice")
            with suppress(SignalTimedOut):
                await receive("approved", timeout=3600)

        shop.flow = flow
        yield shop


@pytest.fixture
def listed(shop, awa):
    async def ids(op_kind, where, **spec):
        """Return the jobs that the preview's command lists."""
        text = "\n".join((await preview(shop.conn, op_kind, where, spec))["warnings"])
        ran = await asyncio.to_thread(awa, *suggested(text, "To list them"), "--json")
        return sorted(job["id"] for job in ran.document["items"])

    return ids


async def approved(shop, *args):
    job = await shop.flow.enqueue(*args)
    await shop.client.signal(job, "approved")
    await drain(shop.client)
    return job.id


async def copies(shop):
    """Rerun all workflows until their copies wait, and return the filter for the copies."""
    where = FLOW | {"states": ["completed", "failed"]}
    operation = await shop.operate("rerun", where, from_step="invoice#2")
    await drain(shop.client)
    return {"operation_id": str(operation["id"])}


@pytest.mark.parametrize(
    "terms", [{}, {"finalized_at_gte": "2020-01-01T00:00Z"}, {"states": ["completed", "failed"]}]
)
async def test_rerun_names_the_matching_open_workflows_that_have_the_step(shop, listed, terms):
    await approved(shop)
    missed, excluded = [await shop.started(shop.flow) for _ in range(2)]
    await shop.started(shop.flow, "before_the_step")
    where = FLOW | terms | {"exclude": [{"ids": [excluded]}]}
    assert await listed("rerun", where, from_step="invoice#2") == [missed]


async def test_rerun_counts_the_open_workflows_that_it_does_not_name(shop, monkeypatch):
    monkeypatch.setattr("awa.batch.kinds.named_jobs.NAMED_MAX_JOBS", 2)
    first, second, _ = [await shop.started(shop.flow) for _ in range(3)]
    text = await shop.warnings("rerun", FLOW, from_step="invoice")
    assert "3 open workflows" in text
    assert text.endswith(f"the first 2: awa job list id:{first},{second}")


async def test_rerun_of_only_open_workflows_advises_waiting_and_not_rescheduling(shop):
    await shop.started(shop.flow)
    with pytest.raises(ValidationError) as refused:
        await shop.warnings("rerun", {"state": "scheduled"}, from_step="invoice")
    for text in (refused.value.hint, await shop.warnings("rerun", FLOW, from_step="invoice")):
        assert "reschedule" not in text
        assert "after it has ended" in text


async def test_signal_names_the_copies_whose_original_did_not_receive_it(shop, listed):
    await approved(shop)
    await approved(shop, "approved")  # gets only the first of two approvals
    await shop.started(shop.flow)
    await drain(shop.client, now=later(hours=2))
    shop.broken = {0}
    await shop.started(shop.flow)
    shop.broken = set()
    await shop.started(shop.flow)  # is no copy
    of_rerun = await copies(shop)
    unapproved = (await shop.ids("flow"))[-3:]
    for where in (of_rerun, {"awaits": "approved"}):
        assert await listed("signal", where, name="approved") == unapproved
    others = of_rerun | {"exclude": [{"ids": unapproved}]}
    assert "original" not in await shop.warnings("signal", others, name="approved")


async def test_signal_names_a_copy_whose_original_was_deleted(shop, listed):
    original = await approved(shop)
    of_rerun = await copies(shop)
    await delete_ended(shop.conn, [original])
    await shop.lead()
    assert await listed("signal", of_rerun, name="approved") == await shop.ids("flow")
