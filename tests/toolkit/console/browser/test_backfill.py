"""An operator backfills a paused schedule."""

from playwright.async_api import Page, expect

from tests.cron.kit import paused_for_three_ticks
from tests.fixtures.site import Site
from tests.fixtures.steps import follow
from tests.fixtures.watched import visit


async def test_paused_schedule_is_resumed_and_backfilled_in_four_steps(
    site: Site, page: Page
) -> None:
    async with site.client.connection() as conn:
        await paused_for_three_ticks(conn)
    ticks = page.get_by_role("group", name="Ticks")

    await visit(page, "cron")
    await follow(page, page.get_by_role("button", name="Resume"))
    await expect(ticks.get_by_text("missed")).to_have_count(3)
    await follow(page, page.get_by_role("link", name="Backfill missed ticks"))
    assert await site.count() == 0
    await follow(page, page.get_by_role("button", name="Backfill 3 ticks"))

    await expect(ticks.get_by_text("backfilled")).to_have_count(3)
    assert await site.count(kind="report", state="available") == 3
