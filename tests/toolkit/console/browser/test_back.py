"""Back returns to a page that has answered a form."""

import pytest
from playwright.async_api import Page, expect

from tests.fixtures.site import Site
from tests.fixtures.steps import follow
from tests.fixtures.watched import visit

pytestmark = pytest.mark.long


async def leave_and_return(page: Page) -> None:
    await follow(page, page.get_by_role("link", name="Queues", exact=True))
    await page.go_back()


async def test_back_returns_to_a_list(site: Site, page: Page) -> None:
    await site.enqueue(3)
    await visit(page, "operations/new")
    await page.get_by_text("Select by a list").click()
    await page.get_by_label("Or paste values").fill("1\n2")
    await follow(page, page.get_by_role("button", name="Use this list"))
    await leave_and_return(page)
    await expect(page.locator("#q")).to_have_value("id:1,2")


async def test_back_returns_to_an_edit(site: Site, page: Page) -> None:
    await site.enqueue(3)
    await visit(page, "operations/new?op_kind=edit_args")
    await page.locator("#q").fill("id:1,2")
    await page.locator("[name='edit_args.set']").fill('{"pin": "hunter2"}')
    await follow(page, page.get_by_role("button", name="Preview"))
    await leave_and_return(page)
    await expect(page.locator("#q")).to_have_value("id:1,2")
    assert "hunter2" not in page.url
