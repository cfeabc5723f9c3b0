"""The original of a rerun names its copy, and nobody retries it unawares."""

import asyncio
import html
import re

import pytest
from rich.console import Console

from awa import Fleet
from awa.testing import drain
from awa.toolkit.cli.output import Output
from tests.workflows.reruns import FAILED, FLOW, SPEC, fail, open_orders, order

pytestmark = pytest.mark.storage
COPIED = {"ties": ["copied"]}


@pytest.fixture
async def shop(database_url, conn):
    """A failed workflow, whose copy hasn't started."""
    async with open_orders(database_url, conn) as shop:
        shop.original = await fail(shop, lambda: order(shop))
        shop.rerun = await shop.operate("rerun", FAILED, **SPEC)
        shop.copy = (await shop.ids("flow"))[-1]
        yield shop


async def ids(client, where):
    return sorted(job.id for job in await client.list_jobs(where))


async def printed(awa, *words):
    return " ".join((await asyncio.to_thread(awa, *map(str, words))).out.split())


async def test_term_follows_an_undo_and_outlasts_the_copy(shop, awa):
    assert await ids(shop.client, COPIED) == [shop.original]
    assert await ids(shop.client, FLOW | {"ties_none": ["copied"]}) == [shop.copy]
    await shop.undo(shop.rerun)
    assert await ids(shop.client, COPIED) == []
    await shop.client.retry(shop.copy)
    assert await ids(shop.client, COPIED) == [shop.original]
    await shop.result(shop.copy)
    await shop.operate("erase", {"ids": [shop.copy]})
    assert await ids(shop.client, COPIED) == [shop.original]
    assert f"job {shop.copy} (deleted)" in await printed(awa, "job", "show", shop.original)


async def test_rerun_can_leave_out_completed_jobs_that_were_copied(shop):
    where = {"kind": "invoice", "ties_none": ["copied"]}
    assert [(await shop.operate("rerun", where))["processed"] for _ in range(2)] == [1, 0]


async def test_fleet_finds_the_original(shop, database_url, second_url):
    async with Fleet({"eu": database_url, "us": second_url}) as fleet:
        await fleet.migrate()
        seen = await fleet.preview_batch_operation("retry", {}, COPIED)
    assert (seen["total_matched"], seen["uncounted_states"]) == (1, [])


async def test_commands_name_the_copy_and_suggest_no_retry_of_the_original(shop, awa):
    for group in ("job", "workflow"):
        assert f"copied it to job {shop.copy}" in await printed(awa, group, "show", shop.original)
    for words in (["job", "causes"], ["why", "kind:flow"]):
        searches = re.findall(r"bulk retry '(.*?)'", await printed(awa, *words))
        assert {"-is:copied" in search for search in searches} == {True}
    advice = await printed(awa, "doctor")
    assert ("A rerun has copied" in advice, "and retry" in advice) == (True, False)


async def test_previews_warn_about_the_original_and_its_children(shop):
    assert "add -is:copied" in await shop.warnings("retry", FAILED)
    of_child = await shop.warnings("retry", {"kind": "charge"})
    assert ("a rerun has copied" in of_child, "bulk retry" in of_child) == (True, False)


@pytest.mark.parametrize("op_kind", ["retry", "retry_from_dlq"])
async def test_retry_without_originals_skips_only_their_children(shop, op_kind):
    await shop.client.cancel(shop.copy)
    shop.broken = {0}
    await shop.flow.enqueue()
    for queue in ("default", "work") * 6:
        await drain(shop.client, queue)
        await shop.lead()
    of_copied, of_other = await shop.ids("charge")
    if op_kind == "retry_from_dlq":
        await shop.operate("move_to_dlq", {"kind": "charge"})
    where = {"kind": "charge", "ties_none": ["copied"]}
    assert (await shop.client.preview_batch_operation(op_kind, {}, where))["skipped"] == 1
    assert (await shop.operate(op_kind, where))["totals"]["skipped"] == {"workflow_copied": 1}
    assert [await shop.state(of_copied), await shop.state(of_other)] == ["failed", "available"]


async def test_only_a_terminal_asks_before_a_retry(shop, awa, monkeypatch):
    with monkeypatch.context() as terminal:
        terminal.setattr(
            Output, "can_ask", property(lambda _: True, lambda *_: None), raising=False
        )
        terminal.setattr(Console, "input", lambda *_: "n")
        for job_id in (shop.original, *await shop.ids("charge")):
            assert f"to job {shop.copy}" in await printed(awa, "job", "retry", job_id)
            assert await shop.state(job_id) == "failed"
    assert "a rerun has copied" in await printed(awa, "job", "retry", shop.original)
    assert await shop.state(shop.original) != "failed"


@pytest.mark.parametrize("is_dead_letter", [False, True])
async def test_console_leaves_out_the_original_or_asks_first(shop, console, is_dead_letter):
    overview, action = "/queues/default", f"/jobs/{shop.original}/retry"
    page = await console.get(f"/jobs/{shop.original}")
    assert f"job {shop.copy}" in page.text
    if is_dead_letter:
        await shop.operate("move_to_dlq", FLOW)
        overview, action = "/dead-letters", "/dead-letters/retry/one"
        page = await console.get("/dead-letters/list")
    links = re.findall(r'href="([^"]*op_kind=retry[^"]*)"', (await console.get(overview)).html)
    assert links
    for link in links:
        form = await console.follow(html.unescape(link))
        assert re.search(r'name="q"[^>]*value="[^"]*-is:copied"', form.html)
    question = await console.send(page, action, status=200)
    assert await shop.state(shop.original) == "failed"
    await console.submit(question, action)
    assert await shop.state(shop.original) != "failed"
