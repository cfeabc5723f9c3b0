"""Select jobs in the console. The next page gets the selection as a search."""

import re
from urllib.parse import parse_qs, urlsplit

from playwright.async_api import Page, expect

from tests.fixtures.browser import OpenPage
from tests.fixtures.site import Site
from tests.fixtures.steps import MATCHING, follow
from tests.fixtures.watched import visit

ALL = "[data-select-all]"
CHANGE = "[data-change]"
WORDS = "[data-selection-words]"


async def _chosen(page: Page) -> str:
    """Click the button for a new operation, and return its search."""
    await follow(page, page.locator(CHANGE))
    await expect(page.locator(MATCHING)).to_be_visible()
    (text,) = parse_qs(urlsplit(page.url).query)["q"]
    return text


async def test_selected_rows_are_changed(site: Site, page: Page) -> None:
    await site.enqueue(60, queue="email")
    await page.set_viewport_size({"width": 1280, "height": 800})
    await visit(page, "jobs?q=queue:email")
    await expect(page.locator(".jobs tbody tr").nth(14)).to_be_in_viewport(ratio=1)
    await expect(page.locator(WORDS)).to_be_hidden()
    await expect(page.locator(ALL)).to_be_hidden()
    await expect(page.get_by_role("button", name="Cancel all 60 matches")).to_be_visible()
    boxes = page.locator(".pick input[name=id]")
    await boxes.nth(0).check()
    await expect(page.locator(WORDS)).to_contain_text("1 job ")
    await boxes.nth(2).click(modifiers=["Shift"])
    await expect(page.locator(WORDS)).to_contain_text("3 jobs")
    await expect(page.locator(CHANGE)).to_contain_text("3 selected jobs")
    await expect(page.get_by_role("button", name="Cancel 3 selected jobs")).to_be_visible()
    ids = [await boxes.nth(index).get_attribute("value") for index in range(3)]
    assert await _chosen(page) == f"id:{','.join(str(one) for one in ids)}"


async def test_name_of_a_button_has_only_its_current_target(site: Site, page: Page) -> None:
    await site.enqueue(3, queue="email")
    await visit(page, "jobs?q=queue:email")
    for target in ("all 3 matches", "1 selected job"):
        await page.locator(".selection summary").click()
        for verb in ("Retry", "Move", "Tag", "Change"):
            name = re.compile(f"^{verb} {target} ?…$")
            await expect(page.get_by_role("button", name=name)).to_be_visible()
        await page.locator(".pick input[name=id]").first.press("Space")


async def test_selection_extends_from_the_page_to_all_matches(site: Site, page: Page) -> None:
    await site.enqueue(60, queue="email")
    await visit(page, "jobs?q=queue:email state:available")
    await page.locator("[data-select-page]").check()
    await expect(page.locator(WORDS)).to_contain_text("50 jobs")
    await page.locator(ALL, has_text="all 60 matches").click()
    await expect(page.locator(".pick input:checked")).to_have_count(0)
    await expect(page.get_by_role("button", name="Change all 60 matches")).to_be_focused()
    assert await _chosen(page) == "queue:email state:available"


async def test_buttons_apply_to_selected_rows_without_scripts(
    site: Site, open_page: OpenPage
) -> None:
    await site.enqueue(3, queue="email")
    page = (await open_page(site, scripts=False)).page
    await visit(page, "jobs?q=queue:email")
    box = page.locator(".pick input[name=id]").first
    await box.check()
    job_id = await box.get_attribute("value")
    await follow(page, page.get_by_role("button", name="Cancel selected jobs"))
    await expect(page.locator("#q")).to_have_value(f"id:{job_id}")
