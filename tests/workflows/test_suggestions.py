"""The commands and searches that Awa suggests about workflows spare the bystanders."""

import asyncio
from contextlib import suppress
from urllib.parse import parse_qs, urlsplit

import pytest

from awa import SignalTimedOut, receive
from awa.batch.preview.preview import preview
from awa.batch.request.consequences import flows
from awa.testing import drain
from tests.workflows.reruns import FLOW, open_orders, rerun
from tests.workflows.shop import later


@pytest.fixture
async def shop(database_url, conn):
    async with open_orders(database_url, conn) as shop:

        @shop.client.workflow(kind="flow")
        async def flow() -> None:
            await shop.inline("invoice")
            with suppress(SignalTimedOut):
                await receive("approved", bool | None, timeout=3600)

        shop.flow = flow
        yield shop


async def advice(shop, op_kind, where, **spec):
    return "\n".join((await preview(shop.conn, op_kind, where, spec))["warnings"])


async def approve_one_of_two(shop):
    approved, _ = [await shop.started(shop.flow) for _ in range(2)]
    await shop.client.signal(approved, "approved")
    await shop.result(approved)


async def test_signal_for_the_copies_reaches_no_other_workflow(shop, follow):
    await approve_one_of_two(shop)
    text = await advice(shop, "rerun", FLOW, from_step="invoice")
    operation, copy = await rerun(shop)
    await drain(shop.client)
    text = text.replace("operation:ID", f"operation:{operation['id']}")
    await follow(
        text, "send it again", source="batch/kinds/rerun.py", changes=[copy], runner=shop.runner
    )


async def test_no_signal_is_suggested_if_an_original_never_got_it(shop):
    await approve_one_of_two(shop)
    await drain(shop.client, now=later(hours=2))
    text = await advice(shop, "rerun", FLOW, from_step="invoice")
    assert ("never got it" in text, "bulk signal" in text) == (True, False)


@pytest.mark.parametrize("named", [1, 2])
async def test_retry_for_some_children_spares_other_failed_workflows(
    shop, follow, monkeypatch, named
):
    monkeypatch.setattr(flows, "NAMED_MAX_WORKFLOWS", named)
    workflows = [(await shop.failed())[0] for _ in range(3)]
    text = await advice(shop, "retry", {"ids": (await shop.ids("charge"))[:2]})
    await follow(
        text,
        "these workflows",
        source="batch/request/consequences/flows.py",
        changes=workflows[:named],
        runner=shop.runner,
    )


async def test_term_for_workflows_before_their_wait_spares_other_jobs(shop):
    workflows = [await shop.started(shop.flow), (await shop.flow.enqueue()).id]
    await shop.mail.enqueue()
    text = await advice(shop, "cancel", {"awaits": "approved"})
    term = text.partition("replace the term with ")[2].partition(".")[0]
    assert sorted(job.id for job in await shop.client.list_jobs(term)) == workflows


async def test_removal_of_an_unreadable_signal_spares_the_others(shop, awa, follow):
    job_id = await shop.started(shop.flow)
    await shop.client.signal(job_id, "shipped")
    unreadable = await shop.client.signal(job_id, "approved", [])
    await shop.lead()
    await drain(shop.client)
    shown = await asyncio.to_thread(awa, "workflow", "show", str(job_id))
    await follow(
        shown.out + shown.err,
        "To remove it",
        source="jobs/cli/workflow.py",
        changes=[unreadable],
        add=(),
        runner=shop.runner,
        watching=f"SELECT id FROM awa.kept_signals({job_id})",
    )


async def test_link_to_open_children_leaves_out_the_ended_ones(shop, console):
    job_id = await shop.started(shop.order, 2)
    cancelled, waiting = await shop.ids("charge")
    await shop.client.cancel(cancelled)
    page = await console.get(f"/jobs/{job_id}")
    (link,) = [link for link in page.all("a") if "waiting or running" in link.text]
    (search,) = parse_qs(urlsplit(link.attributes["href"]).query)["q"]
    assert [job.id for job in await shop.client.list_jobs(search)] == [waiting]
