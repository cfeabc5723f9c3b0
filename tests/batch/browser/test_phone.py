"""The pages of an operation on a phone."""

import pytest
from playwright.async_api import expect

from tests.fixtures.steps import follow
from tests.fixtures.watched import shoot, visit

pytestmark = pytest.mark.long


async def test_page_of_an_ended_operation_is_a_few_screens_high(site, open_page):
    await site.enqueue(60, queue="email")
    operation = await site.client.submit_batch_operation(
        "cancel", {}, {"queue": "email"}, max_jobs=50
    )
    await site.work()
    await site.client.wait_batch_operation(operation["id"])
    page = (await open_page(site)).page
    await visit(page, f"operations/{operation['id']}")
    await shoot(page, "operation-remaining")
    await page.set_viewport_size({"width": 390, "height": 844})
    await shoot(page, "operation-remaining-phone")
    assert await page.evaluate("document.documentElement.scrollWidth") == 390
    assert await page.evaluate("document.documentElement.scrollHeight") < 4_000


async def test_first_screen_of_an_undo_has_its_warnings_and_then_its_button(site, page):
    await site.enqueue(3, queue="email")
    await site.client.pause_queue("bulk")
    first = await site.client.bulk.move_queue({"queue": "email"}, queue="bulk", max_jobs=1)
    await site.work()
    await site.client.wait_batch_operation(first["id"])
    operation = await site.client.continue_batch_operation(first["id"])
    await site.client.wait_batch_operation(operation["id"])
    await page.set_viewport_size({"width": 390, "height": 800})
    await visit(page, f"operations/{operation['id']}/undo")
    warnings, button = page.locator("#warnings"), page.locator("#go button")
    await expect(button).to_be_in_viewport(ratio=1)
    assert (await warnings.bounding_box())["y"] < (await button.bounding_box())["y"]


async def test_preview_and_reload_link_are_in_view_without_scripts(site, open_page):
    await site.enqueue(3, queue="email")
    page = (await open_page(site, scripts=False)).page
    await page.set_viewport_size({"width": 390, "height": 800})
    await visit(page, "operations/new?q=queue:email&op_kind=move_queue&move_queue.queue=bulk")
    await follow(page, page.locator("[name=check]"))
    for part in (".op-summary", "#go button"):
        await expect(page.locator(part)).to_be_in_viewport(ratio=1)
    await follow(page, page.locator("#go button"))
    await expect(page.get_by_role("link", name="Reload")).to_be_in_viewport()
