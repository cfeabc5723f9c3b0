"""Two incidents, each solved from the list of jobs in at most four steps."""

import re

import pytest
from playwright.async_api import expect

from tests.fixtures import deploys
from tests.fixtures.steps import COMPLETED, follow
from tests.fixtures.waiting import eventually
from tests.fixtures.watched import shoot, visit

pytestmark = pytest.mark.long

STEPS_MAX = 4
JOB_LINKS = "tbody a[href^='/jobs/']"


@pytest.fixture
def step(page):
    """Click something that leads to another page."""
    steps = []

    async def click(target):
        steps.append(target)
        assert len(steps) <= STEPS_MAX
        await follow(page, target.first)

    return click


async def search(page, step, text):
    await visit(page, "jobs")
    await page.locator("#q").fill(text)
    await step(page.locator("form[role=search] button"))


async def test_bad_release_is_found_and_rerun_with_a_trial(page, step, site, conn):
    await deploys.two_releases(conn)
    async with deploys.fixed_release(site.database_url) as sent:
        # A customer has complained about the invoice of order 12.
        await search(page, step, "in:order=12")
        await step(page.locator(JOB_LINKS))
        await expect(page.locator("[data-part=facts]")).to_contain_text("1.5.0")
        await shoot(page, "job-of-a-release")
        await step(page.locator("a[href*='op_kind=rerun'][href*=release]"))
        await page.locator("#pace > summary").click()
        await page.locator("[name=trial]").fill("3")
        await step(page.locator("#go button.primary", has_text=str(len(deploys.BAD_ORDERS))))
        await expect(page.locator(COMPLETED)).to_be_visible(timeout=120_000)
        await eventually(lambda: len(sent) >= len(deploys.BAD_ORDERS))
    assert sorted(sent) == list(deploys.BAD_ORDERS)
    (operation,) = await site.client.list_batch_operations()
    assert operation["trial"]["state"] == "passed"
    await site.client.pause_release("1.5.0", reason="wrong totals")
    await visit(page, "releases")
    await expect(page.locator("tbody tr")).to_have_count(3)
    await shoot(page, "releases")


async def test_mail_of_last_week_is_found_by_its_address(page, step, client, world):
    job_id = await deploys.mails_of_last_week(client, world)
    await search(page, step, deploys.ADA)
    await expect(page.locator("main")).to_contain_text(re.compile(r"with keep since .* \(7 d"))
    await shoot(page, "empty-search")
    await step(page.locator("#similar a"))
    await step(page.locator(JOB_LINKS))
    assert page.url.partition("?")[0].endswith(f"/jobs/{job_id}")
    await expect(page.locator("main")).to_contain_text("m-15")
