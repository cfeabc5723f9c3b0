"""The page of an operation shows the results as soon as the operation ends."""

import asyncio

import pytest
from playwright.async_api import expect

from tests.fixtures.browser import OpenPage
from tests.fixtures.site import Site
from tests.fixtures.watched import visit

pytestmark = pytest.mark.long

WITHOUT_SLOW_POLLS = """
const original = window.setTimeout;
window.setTimeout = (call, ms) => (ms === 5000 ? 0 : original(call, ms));
"""
NOTE_FREEZE = """
window.EventSource = class extends EventSource {
  constructor(url) {
    super(url);
    this.addEventListener("progress", ({data}) => JSON.parse(data).held && console.log("frozen"));
  }
};
"""


async def test_event_during_an_update_causes_another_one(site: Site, open_page: OpenPage) -> None:
    operation = await site.client.move_queue("bulk", filter={"queue": "email"})
    page, updates = (await open_page(site)).page, asyncio.Queue()
    await page.add_init_script(NOTE_FREEZE)
    await page.route("**/*part=live*", updates.put)
    await visit(page, f"operations/{operation['id']}")
    first = await updates.get()
    outdated = await first.fetch()
    async with page.expect_console_message():
        await site.client.hold_batch_operations(reason="a look first")
    await first.fulfill(response=outdated)
    await (await asyncio.wait_for(updates.get(), 60)).continue_()
    await expect(page.locator("[data-part=held]")).to_contain_text("a look first")


async def test_results_do_not_wait_for_the_next_poll(site: Site, open_page: OpenPage) -> None:
    await site.enqueue(17, queue="email")
    operation = await site.client.move_queue("bulk", filter={"queue": "email"})
    page = (await open_page(site)).page
    await page.add_init_script(WITHOUT_SLOW_POLLS)
    await visit(page, f"operations/{operation['id']}")
    await expect(page.locator("[data-part=since] table")).to_have_count(0)
    await site.work()
    await expect(page.locator("[data-part=since] tr").first).to_contain_text("17")


async def test_stopped_operation_is_not_called_finished(site: Site, open_page: OpenPage) -> None:
    operation = await site.client.move_queue("bulk", filter={"queue": "email"})
    await site.client.cancel_batch_operation(operation["id"])
    page = (await open_page(site)).page
    await visit(page, f"operations/{operation['id']}")
    await expect(page.locator(".op-page")).to_have_attribute("data-live-state", "done")
    await expect(page.locator("[data-live-words]")).to_be_empty()
