"""Retry and purge dead letters in the console. Changes since the preview are respected."""

import re

import httpx
import pytest
from playwright.async_api import expect

import awa
from tests.fixtures.browser import OpenPage
from tests.fixtures.site import TOKENS, Site, eventually, site_of
from tests.fixtures.steps import COMPLETED, DONE, button_to, follow, log_in, submit_button
from tests.fixtures.watched import visit


async def letters(site: Site) -> None:
    """Three dead letters with one cause, and two with another."""
    client = site.client
    await client.set_dlq("email", True)

    @client.task(dict, kind="send_email", queue="email")
    async def send(job: awa.Job[dict[str, int]]) -> None:
        n = job.args["n"]
        raise awa.TerminalError(f"mailbox {n} is full" if n < 3 else "no <b>route</b>")

    await client.insert_many([{"n": n} for n in range(5)], kind="send_email", queue="email")
    await site.work(("email", 5))
    await eventually(lambda: _are(site, 5))
    await client.shutdown()


async def _are(site: Site, number: int) -> bool:
    return len(await site.client.list_dlq()) == number


@pytest.mark.long
async def test_groups_can_be_retried_in_another_queue_and_purged(
    site: Site, open_page: OpenPage
) -> None:
    await letters(site)
    page = (await open_page(site)).page
    await visit(page, "")
    await page.locator('.nav a[href$="/dead-letters"]').click()
    await expect(page.locator(".page-head")).to_contain_text("5 jobs")
    full = page.get_by_role("row", name=re.compile("is full"))
    await full.locator('a[href*="retry_from_dlq"]').click()
    await page.locator("[name='retry_from_dlq.queue']").fill("quarantine")
    await follow(page, page.locator("[name=check]"))
    await expect(page.locator(".op-summary")).to_contain_text("is full")
    await follow(page, submit_button(page, "3 jobs"))
    await site.work()
    await expect(page.locator(COMPLETED)).to_be_visible()
    assert await site.count(queue="quarantine", state="available") == 3

    await visit(page, "dead-letters")
    route = page.get_by_role("row", name=re.compile("route"))
    await route.locator('a[href*="/purge/confirm"]').click()
    await expect(page.locator(".facts")).to_contain_text("no <b>route</b>")
    await page.locator("[name=typed]").fill("2")
    await expect(button_to(page, "dead-letters/purge")).to_contain_text("2 jobs")
    await button_to(page, "dead-letters/purge").click()
    await expect(page.locator(DONE)).to_contain_text("2")
    await expect(page.locator("[data-part=groups] .empty")).to_be_visible()
    assert await site.count() == 3


async def test_single_dead_letter_can_be_retried(site: Site, open_page: OpenPage) -> None:
    await letters(site)
    page = (await open_page(site)).page
    await visit(page, "dead-letters")
    await page.get_by_role("row", name=re.compile("is full")).get_by_role("link", name="3").click()
    await button_to(page, "dead-letters/retry/one").first.click()
    await expect(page.locator(DONE)).to_be_visible()
    assert await site.count(state="available") == 1


async def test_dead_letters_that_changed_since_the_preview_are_skipped(
    site: Site, open_page: OpenPage
) -> None:
    await letters(site)
    watched = await open_page(site)
    page = watched.page
    await visit(page, "dead-letters/purge/confirm?queue=email")
    await site.client.retry_from_dlq((await site.client.list_dlq())[0]["id"])
    await page.locator("[name=typed]").fill("5")
    await button_to(page, "dead-letters/purge").click()
    await expect(page.locator(DONE)).to_contain_text("4")
    assert await _are(site, 0)


async def test_dead_letters_added_since_the_preview_are_unchanged(
    site: Site, open_page: OpenPage
) -> None:
    """Jobs continue to fail while the page is read. Only the counted ones are deleted."""
    await letters(site)
    page = (await open_page(site)).page
    await visit(page, "dead-letters/purge/confirm?queue=email")
    late = await site.client.insert({"n": 9}, kind="send_email", queue="email")
    await site.work(("email", 5))
    await eventually(lambda: _are(site, 6))
    await page.locator("[name=typed]").fill("5")
    await button_to(page, "dead-letters/purge").click()
    await expect(page.locator(DONE)).to_contain_text("5")
    assert [row["id"] for row in await site.client.list_dlq()] == [late.id]


async def test_purge_needs_the_typed_number(site: Site, open_page: OpenPage) -> None:
    await letters(site)
    watched = await open_page(site)
    watched.expect_status(422)
    page = watched.page
    await visit(page, "dead-letters/purge/confirm?queue=email")
    await page.locator("[name=typed]").fill("4")
    await button_to(page, "dead-letters/purge").click()
    await expect(page.locator("#h-typed.problem")).to_contain_text("5")
    assert await _are(site, 5)


async def test_operator_can_retry_and_not_purge(database_url: str, open_page: OpenPage) -> None:
    async with site_of(database_url, tokens=True) as site:
        await letters(site)
        page = (await open_page(site)).page
        await visit(page, "dead-letters")
        await log_in(page, "operator")
        group = page.locator("[data-part=groups] .actions").first
        await expect(group.locator('a[href*="retry_from_dlq"]')).to_be_visible()
        await expect(group.locator("a.danger")).to_have_attribute("aria-disabled", "true")
        headers = {"authorization": f"Bearer {TOKENS['operator']}"}
        async with httpx.AsyncClient(timeout=60, base_url=site.url, headers=headers) as program:
            form = {"queue": "email", "seen": "5", "typed": "5"}
            assert (await program.post("dead-letters/purge", data=form)).status_code == 403
            form = {"q": "queue:email", "op_kind": "purge_dlq"}
            assert (await program.post("operations/new", data=form)).status_code == 403
        assert await _are(site, 5)
