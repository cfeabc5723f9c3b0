"""Without scripts, all data is readable, and operations can be created and cancelled."""

import re

import pytest
from playwright.async_api import expect

from tests.fixtures.browser import OpenPage
from tests.fixtures.site import Site
from tests.fixtures.steps import CANCELLED, COMPLETED, MATCHING, button_to, follow, submit_button
from tests.fixtures.waiting import eventually
from tests.fixtures.watched import visit


@pytest.mark.long
async def test_operation_can_be_created_without_scripts(site: Site, open_page: OpenPage) -> None:
    await site.enqueue(1_200, queue="email", tags=["acme"])
    await site.enqueue(100, queue="email")
    await site.work()
    page = (await open_page(site, scripts=False)).page

    await visit(page, "jobs?q=queue:email tag:acme")
    await page.locator("input[name=id]").first.check()
    await page.get_by_role("button", name="Use all 1,200 matches").click()
    await page.locator(".selection summary").press("Enter")
    await follow(page, page.get_by_role("button", name="Other changes to all 1,200 matches"))
    await expect(page.locator(MATCHING)).to_contain_text("1,200 jobs")

    # Without scripts, counting needs a button, and links remove search terms.
    await follow(page, page.locator(".op-chips .chip", has_text="acme").get_by_role("link"))
    await expect(page.locator(MATCHING)).to_contain_text("1,300 jobs")
    await page.locator("#q").fill("queue:email tag:acm,acme")
    await page.locator("[value=move_queue]").check()
    await page.locator("[name='move_queue.queue']").fill("escalations")
    await follow(page, page.locator("[name=check]"))

    await page.locator("[name=typed]").fill("1200")
    await follow(page, submit_button(page, "1,200 jobs"))
    await expect(page).to_have_url(re.compile("/operations/[0-9a-f-]{36}$"))

    async def moved() -> bool:
        return await site.count(queue="escalations") == 1_200

    assert await eventually(moved)

    async def ended() -> bool:
        await page.reload()
        return await page.locator(COMPLETED).count() > 0

    assert await eventually(ended)
    await visit(page, "operations")
    await expect(page.locator("a.op-what")).to_contain_text("1,200 jobs")


async def test_operation_can_be_cancelled_without_scripts(site: Site, open_page: OpenPage) -> None:
    await site.enqueue(3, queue="email")
    row = await site.client.submit_batch_operation(
        "set_priority", {"priority": 1}, {"queue": "email"}
    )
    page = (await open_page(site, scripts=False)).page
    await visit(page, f"operations/{row['id']}")
    await page.locator("#cancel > summary").click()
    await follow(page, button_to(page, "cancel"))
    await expect(page.locator(CANCELLED)).to_be_visible()
    assert (await site.client.get_batch_operation(row["id"]))["state"] == "cancelled"
