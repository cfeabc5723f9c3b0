"""The choice of a change collapses, and a preview fits one screen of 1280 by 900 pixels."""

import pytest
from playwright.async_api import expect

from tests.fixtures.steps import follow
from tests.fixtures.watched import shoot, visit

pytestmark = pytest.mark.long


async def test_choice_collapses_and_can_be_opened_again(site, page):
    await site.enqueue(3, queue="email")
    await visit(page, "operations/new?q=queue:email")
    cards = page.locator(".op-kind:visible")
    offered = await cards.count()
    await page.locator("[value=cancel]").check()
    await expect(cards).to_have_count(1)
    await follow(page, page.locator("[name=check]"))
    await page.locator("#all-kinds").check()
    await expect(cards).to_have_count(offered)
    await expect(page.locator("#go")).to_be_visible()
    await page.locator("[value=erase]").check()
    await expect(cards).to_have_count(1)
    await expect(page.locator("#go")).to_have_count(0)

    for _ in range(offered):
        await page.keyboard.press("ArrowUp")
        await expect(cards).to_have_count(offered)
        await expect(page.locator("[name=op_kind]:checked")).to_be_focused()
    await expect(page.locator("[value=erase]")).to_be_checked()
    await page.keyboard.press("Tab")
    await expect(cards).to_have_count(1)


async def test_sample_is_short_until_the_operator_asks_for_more(site, page):
    await site.enqueue(12, queue="email")
    await visit(page, "operations/new?q=queue:email&check=1&op_kind=cancel")
    rows = page.locator(".sample tbody tr:visible")
    await expect(rows).to_have_count(3)
    await page.locator("#more-details").check()
    await expect(rows).to_have_count(10)
    await expect(page.locator("#go")).to_be_visible()


async def test_sentence_warnings_and_button_fit_one_screen(site, page):
    await site.enqueue(1_001, queue="email")
    await site.enqueue(2, queue="email", tags=["acme"], metadata={"celery": {"group": "g"}})
    await site.client.cancel(1)
    await site.client.create_rule("hold", {}, {"queue": "email", "tag": "acme"})
    assert page.viewport_size == {"width": 1280, "height": 900}
    for change in ("move_queue&move_queue.queue=slow", "dedupe&dedupe.per=args", "erase", "retry"):
        search = "queue:email+state:cancelled" if change == "retry" else "queue:email"
        await visit(page, f"operations/new?q={search}&check=1&op_kind={change}")
        for part in (".op-summary", "#warnings", "#go button"):
            await expect(page.locator(part)).to_be_in_viewport(ratio=1)
        await shoot(page, f"preview-{change.partition('&')[0]}")


async def test_phone_shows_the_old_and_new_values_of_the_first_changed_job(site, page):
    await site.enqueue(4, queue="email", args={"bucket": "new"})
    await site.enqueue(2, queue="email", args={"bucket": "old"})
    await page.set_viewport_size({"width": 390, "height": 844})
    await visit(page, "operations/new?q=queue:email&op_kind=edit_args")
    await page.locator("[name='edit_args.set']").fill('{"bucket": "new"}')
    await follow(page, page.locator("[name=check]"))
    await expect(page.locator(".sample del:visible")).to_contain_text("old")
    await expect(page.locator(".sample ins:visible")).to_contain_text("new")
    await expect(page.locator(".sample td:visible")).to_have_count(1)
    await shoot(page, "preview-edit-phone")
