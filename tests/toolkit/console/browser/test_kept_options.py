"""The next preview keeps what was typed into the last one."""

import pytest
from playwright.async_api import expect

from tests.fixtures.steps import follow
from tests.fixtures.watched import visit

pytestmark = pytest.mark.long


async def test_rule_keeps_a_typed_expiry_and_reason_but_no_default(page):
    await visit(page, "rules/new?q=kind:k&check=1")
    expiry, reason = page.locator("#go [name=expires_at]"), page.locator("#go [name=reason]")
    await expect(expiry).to_have_value("never")
    await page.locator("[value=cancel]").check()
    await follow(page, page.locator("[name=check]"))
    await expect(expiry).to_have_value("24h")

    await expiry.fill("2h")
    await reason.fill("bad deploy")
    for action in ("hold", "cancel"):
        await page.locator(f"[value={action}]").check()
        await follow(page, page.locator("[name=check]"))
        await expect(expiry).to_have_value("2h")
        await expect(reason).to_have_value("bad deploy")


async def test_change_of_schedules_keeps_its_reason(site, page):
    await site.client.set_cron_job("daily", "@daily", {}, kind="report")
    await visit(page, "cron/change?kind=report")
    await page.locator("#go [name=reason]").fill("audit")
    await page.locator("[name=search]:visible").fill("dai")
    await expect(page.locator("#go")).to_have_count(0)
    await follow(page, page.locator("[data-previews] button"))
    await expect(page.locator("#go [name=reason]")).to_have_value("audit")
