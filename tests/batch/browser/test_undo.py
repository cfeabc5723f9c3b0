"""Preview and submit an undo in the console. The two operations link to each other."""

import re

import pytest
from axe_playwright_python.async_playwright import Axe
from playwright.async_api import Page, expect

from tests.fixtures.accessibility import look_at
from tests.fixtures.browser import OpenPage
from tests.fixtures.site import NAMES, Site, site_of
from tests.fixtures.steps import (
    COMPLETED,
    change_all,
    find_jobs,
    follow,
    log_in,
    move_to,
    submit_button,
)
from tests.fixtures.watched import visit

JOBS = 1_700


async def submitted(page: Page, jobs: str) -> None:
    """Type the number of jobs and click the button."""
    await page.locator("[name=typed]").fill(jobs)
    await follow(page, submit_button(page, f"{jobs} jobs"))


@pytest.mark.long
async def test_undo_restores_all_moved_jobs(database_url: str, open_page: OpenPage) -> None:
    async with site_of(database_url, tokens=True) as site:
        await site.enqueue(JOBS, queue="email", tags=["acme"], priority=3)
        await site.enqueue(300, queue="email", tags=["globex"])
        await site.enqueue(40, queue="bulk")
        await site.work()
        watched = await open_page(site)
        page = watched.page
        await visit(page, "")
        await log_in(page, "operator")
        await find_jobs(page, "tag:acme")
        await change_all(page)
        await move_to(page, "bulk")
        await submitted(page, "1,700")
        await expect(page.locator(COMPLETED)).to_be_visible()
        assert await site.count(queue="bulk") == JOBS + 40
        moved = page.url

        # The jobs are in the wrong queue. The preview counts them, and a wrong number changes
        # nothing.
        await follow(page, page.locator('a[href$="/undo"]'))
        await expect(page.locator("#check .op-summary")).to_contain_text("1,700 jobs")
        await expect(page.locator(".sample tr").nth(1)).to_contain_text("bulk → email")
        watched.expect_status(422)
        await page.locator("[name=reason]").fill("the wrong queue")
        await page.locator("[name=typed]").fill("170")
        await follow(page, submit_button(page, "1,700 jobs"))
        await expect(page.locator("#h-typed.problem")).to_be_visible()
        await submitted(page, "1,700")

        # All jobs are restored, other jobs are unchanged, and the page shows who did it and why.
        await expect(page.locator(COMPLETED)).to_be_visible()
        await expect(page.get_by_text("“the wrong queue”").first).to_be_visible()
        await expect(page.get_by_text(NAMES["operator"]).first).to_be_visible()
        assert await site.count(queue="email", priority=3) == JOBS
        assert (await site.count(queue="email"), await site.count(queue="bulk")) == (2_000, 40)

        # The operation and its undo link to each other.
        undone = page.url
        await follow(page, page.locator("[data-part=head] a"))
        assert page.url == moved
        await expect(page.locator("[data-part=undo]")).to_contain_text("1,700 jobs")
        await expect(page.locator("[data-part=undo] a[aria-disabled=true]")).to_be_visible()
        await follow(page, page.locator("[data-part=undo] p a[href]"))
        assert page.url == undone


async def moved_by(site: Site, jobs: int) -> str:
    """Return the id of an operation that has moved this many jobs."""
    await site.enqueue(jobs, queue="email")
    await site.work()
    row = await site.client.submit_batch_operation(
        "move_queue", {"queue": "bulk"}, {"queue": "email"}
    )
    await site.client.wait_batch_operation(row["id"], timeout=60)
    return str(row["id"])


@pytest.mark.long
async def test_undo_shows_why_jobs_were_skipped(site: Site, open_page: OpenPage) -> None:
    operation = await moved_by(site, 30)
    jobs = await site.client.list_jobs(queue="bulk", limit=30)
    for job in jobs[:3]:
        await site.client.cancel(job.id)
    for job in jobs[3:5]:
        await site.client.move_job(job.id, "elsewhere")
    page = (await open_page(site)).page
    await page.add_init_script(Axe().axe_script)
    await visit(page, f"operations/{operation}/undo")
    await expect(page.locator("#check .op-summary")).to_contain_text("25 jobs")
    left_alone = page.locator("#left-out").get_by_role("listitem")
    await expect(left_alone).to_have_text([re.compile("3 .*cancelled"), re.compile("2 .*moved")])
    assert await look_at(page, "undo-operation") == []
    await follow(page, submit_button(page, "25 jobs"))
    await expect(page.locator(COMPLETED)).to_be_visible()
    await expect(page.get_by_role("heading", level=1)).to_have_text(re.compile("25 .*30 jobs"))
    assert await look_at(page, "operation-undo") == []
    await visit(page, f"operations/{operation}")
    assert await look_at(page, "operation-undone") == []
