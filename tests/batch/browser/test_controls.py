"""Control an operation in the console from its preview to its end.

The test doesn't depend on the speed of the machine. The operation is so slow that it would take
minutes, and each step waits for the page.
"""

import re

import pytest
from playwright.async_api import Page, expect

from tests.fixtures.browser import OpenPage
from tests.fixtures.site import NAMES, Site, site_of
from tests.fixtures.steps import (
    CANCELLED,
    DONE,
    button_to,
    check_operation,
    follow,
    log_in,
    submit_button,
)
from tests.fixtures.waiting import eventually
from tests.fixtures.watched import visit

JOBS = 20_000


async def test_operation_can_be_previewed_submitted_paused_resumed_and_cancelled(
    database_url: str, open_page: OpenPage
) -> None:
    async with site_of(database_url, tokens=True) as site:
        await site.enqueue(JOBS, queue="email")
        await site.work()
        page = (await open_page(site)).page
        await visit(page, "operations")
        await log_in(page, "operator")
        await _hold_all(page)

        # The preview says that the operation would not start now. It can be submitted anyway.
        await check_operation(page, "queue:email", "bulk")
        held = re.compile(f"{NAMES['operator']}.*until it is slow enough")
        await expect(page.locator("#check")).to_contain_text(held)
        await page.locator("[name=typed]").fill("20,000")
        await follow(page, submit_button(page, "20,000 jobs"))
        await expect(page.locator("[data-part=held]")).to_contain_text(NAMES["operator"])
        operation = (await site.client.list_batch_operations())[0]["id"]

        # Reduce the rate before the start.
        await page.locator("#pace > summary").click()
        await page.locator("[name=max_rows_per_second]").fill("20")
        await follow(page, button_to(page, "pace"))
        await expect(page.locator("[data-part=events]")).to_contain_text("→ 20/s")
        await _release_all(page)

        # The page shows the progress, and why it isn't faster.
        await visit(page, f"operations/{operation}")
        await expect(page.locator(".op-held")).to_contain_text("20 jobs")
        begun = re.compile(r"^\s*[1-9][\d,]*\D+20,000 jobs")
        await expect(page.locator(".op-figures").first).to_have_text(begun)

        await _pause_and_resume(site, page, str(operation))
        await _cancel(site, page, str(operation))


async def _hold_all(page: Page) -> None:
    await page.locator("#hold > summary").click()
    await page.locator("#hold [name=reason]").fill("until it is slow enough")
    await follow(page, button_to(page, "hold"))
    held = page.locator("[data-part=held] .notice")
    await expect(held).to_contain_text(NAMES["operator"])
    await expect(held).to_contain_text("“until it is slow enough”")


async def _release_all(page: Page) -> None:
    await follow(page, page.locator('.nav a[href$="/operations"]'))
    await page.locator("[data-part=held] [name=reason]").fill("slow enough")
    await follow(page, button_to(page, "release"))
    await expect(page.locator(DONE)).to_be_visible()
    await expect(page.locator("#hold > summary")).to_be_visible()


async def _pause_and_resume(site: Site, page: Page, operation: str) -> None:
    """This uses only the keyboard."""
    await page.locator('form[action$="/pause"] [name=reason]').focus()
    await page.keyboard.type("the replica falls behind")
    await page.keyboard.press("Enter")
    await expect(page.locator(DONE)).to_be_visible()
    held = page.locator(".op-held")
    await expect(held).to_contain_text(re.compile(f"{NAMES['operator']}.*the replica falls behind"))
    paused = await site.client.get_batch_operation(operation)
    assert (paused["state"], paused["paused_from"]) == ("paused", "running")
    assert 0 < paused["processed"] < JOBS
    assert await site.count(queue="bulk") == paused["processed"]
    event = page.get_by_role("listitem").filter(has_text="the replica falls behind")
    await expect(event).to_contain_text(NAMES["operator"])

    # The list shows the operation too. Reading it doesn't change anything.
    await visit(page, "operations")
    await expect(
        page.get_by_role("listitem").filter(has_text="the replica falls behind")
    ).to_contain_text("paused")
    await visit(page, f"operations/{operation}")
    assert await site.client.get_batch_operation(operation) == paused

    await button_to(page, "resume").focus()
    await page.keyboard.press("Space")
    await expect(page.locator(DONE)).to_be_visible()
    await expect(button_to(page, "pause")).to_be_visible()
    await eventually(lambda: _has_continued(site, operation, paused["processed"]))
    # The page updates without a reload.
    shown = re.compile(rf"^\s*{paused['processed']:,}\D")
    await expect(page.locator(".op-figures").first).not_to_have_text(shown)


async def _cancel(site: Site, page: Page, operation: str) -> None:
    await page.locator("#cancel > summary").focus()
    await page.keyboard.press("Enter")
    await page.locator("#cancel [name=reason]").fill("wrong queue")
    await follow(page, button_to(page, "cancel"))
    await expect(page.locator(CANCELLED)).to_be_visible()
    await expect(page.locator("[data-part=controls]")).to_be_empty()
    ended = await site.client.get_batch_operation(operation)
    assert ended["state"] == "cancelled"
    assert ended["processed"] + ended["pending"] == JOBS
    assert await site.count(queue="bulk") == ended["processed"]
    trail = [event for event in await _trail(site, operation) if event[1] == "olga"]
    assert [state for state, _ in trail] == [
        "pending",
        "pending",
        "paused",
        "running",
        "cancelling",
    ]


async def _has_continued(site: Site, operation: str, processed: int) -> bool:
    return int((await site.client.get_batch_operation(operation))["processed"]) > processed


async def _trail(site: Site, operation: str) -> list[tuple[str, str]]:
    async with site.client.transaction() as tx:
        rows = await tx.fetch_all(
            "SELECT to_state, actor FROM awa.batch_operation_events WHERE operation_id = %(id)s "
            "ORDER BY id",
            {"id": operation},
        )
    return [(row["to_state"], row["actor"]) for row in rows]


@pytest.mark.long
async def test_hold_is_shown_on_the_pages_of_operations(site: Site, open_page: OpenPage) -> None:
    await site.enqueue(5, queue="email")
    row = await site.client.move_queue("bulk", filter={"queue": "email"})
    page = (await open_page(site)).page
    await visit(page, f"operations/{row['id']}")
    await expect(page.locator(".op-held")).to_contain_text("leader")
    held = await site.client.hold_batch_operations(reason="a look first")
    assert held["held"]
    # The page is updated when an event arrives.
    await expect(page.get_by_text("“a look first”").first).to_be_visible()


@pytest.mark.long
async def test_rate_can_be_set_before_the_start(site: Site, open_page: OpenPage) -> None:
    await site.enqueue(40, queue="email")
    watched = await open_page(site)
    page = watched.page
    await check_operation(page, "queue:email", "bulk")
    await page.locator("#pace > summary").click()
    await page.locator("[name=max_rows_per_second]").fill("as fast as you can")
    await page.locator("[name=priority]").select_option("1")
    watched.expect_status(422)
    await follow(page, submit_button(page, "40 jobs"))
    problem = page.locator("#h-max_rows_per_second.problem")
    await expect(problem).to_contain_text("'as fast as you can'")
    assert await site.client.list_batch_operations() == []

    await page.locator("#f-max_rows_per_second").fill("1,200")
    await expect(page.locator("#go [name=priority]")).to_have_value("1")
    await follow(page, submit_button(page, "40 jobs"))
    await expect(page.locator(DONE)).to_be_visible()
    (operation,) = await site.client.list_batch_operations()
    assert (operation["max_rows_per_second"], operation["priority"]) == (1_200, 1)
