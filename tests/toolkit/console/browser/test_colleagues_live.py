"""A colleague's change reaches an open page without changing what its user is about to do."""

import re

import pytest
from playwright.async_api import expect

from tests.fixtures.steps import DONE, button_to, follow
from tests.fixtures.watched import shoot, visit

PAUSED = "main .badge.paused"


async def update(page):
    """Wait until an update that starts after this call has been applied."""
    for _ in range(2):
        async with page.expect_response(re.compile("part=live")):
            await page.evaluate("document.dispatchEvent(new Event('visibilitychange'))")


async def point_at(page, control):
    """Move the pointer to a control, and return its position."""
    await control.scroll_into_view_if_needed()
    box = await control.bounding_box()
    position = box["x"] + box["width"] / 2, box["y"] + box["height"] / 2
    await page.mouse.move(*position)
    return position


def posts_of(page):
    sent = []
    page.on("request", lambda request: request.method == "POST" and sent.append(request.url))
    return sent


async def pausable(site, path):
    """Create what a page shows. Returns its address, and the call that pauses it."""
    client = site.client
    await site.enqueue(3, queue="email")
    if path.startswith("queues"):
        return path, lambda: client.pause_queue("email")
    if path.startswith("cron"):
        await client.set_cron_job("daily", "0 9 * * *", {}, kind="report")
        return path, lambda: client.pause_cron_job("daily")
    operation = await client.bulk.cancel("kind:send_email")
    return path.format_map(operation), lambda: client.pause_batch_operation(operation["id"])


@pytest.mark.parametrize("aim", ["pointer", "focus"])
@pytest.mark.parametrize(
    "path", ["queues", "queues/email", "cron", "cron/schedule?name=daily", "operations/{id}"]
)
async def test_pause_does_not_become_resume_while_it_is_aimed_at(site, page, path, aim):
    address, pause = await pausable(site, path)
    await visit(page, address)
    sent = posts_of(page)
    button = button_to(page, "pause")
    position = await (point_at(page, button) if aim == "pointer" else button.focus())
    await pause()
    await page.evaluate("document.dispatchEvent(new Event('visibilitychange'))")

    await expect(page.locator(PAUSED).first).to_be_visible()
    await expect(button).to_be_disabled()
    await expect(button_to(page, "resume")).to_have_count(0)
    await (page.mouse.click(*position) if aim == "pointer" else page.keyboard.press("Enter"))

    await page.mouse.move(0, 0)
    await page.evaluate("document.activeElement.blur()")
    await expect(button_to(page, "resume")).to_be_enabled()
    await expect(button).to_have_count(0)
    assert not sent


async def test_button_of_another_row_does_not_take_the_place_under_the_pointer(site, page):
    await site.enqueue(1, queue="email")
    await visit(page, "queues")
    position = await point_at(page, button_to(page, "pause"))
    await site.enqueue(1, queue="audit")
    await update(page)
    async with page.expect_navigation():
        await page.mouse.click(*position)
    await expect(page.locator(DONE)).to_contain_text("email is paused")


async def test_button_that_the_layout_moves_under_the_pointer_is_blocked(site, page):
    for name in "abcdef":
        await site.client.pause_queue(name)
    await visit(page, "queues")
    sent = posts_of(page)
    first, second = (button_to(page, "resume").nth(index) for index in (0, 1))
    _, upper = await point_at(page, first)
    position = await point_at(page, second)

    async def shifted(route):
        """Add a gap of one row above the list, as a new notice would."""
        response = await route.fetch()
        gap = f'<div data-part="rows"><svg display="block" height="{position[1] - upper}"></svg>'
        html = (await response.text()).replace('<div data-part="rows">', gap)
        await route.fulfill(response=response, body=html)

    await page.route("**/*part=live*", shifted)
    await update(page)
    await expect(first).to_be_disabled()
    await page.mouse.click(*position)
    await page.mouse.move(0, 0)
    await expect(first).to_be_enabled()
    assert not sent
    await page.unroute_all(behavior="ignoreErrors")


async def test_confirmation_disappears_when_a_colleague_reverses_it(site, page):
    await site.client.pause_queue("email")
    await visit(page, "queues/email")
    await follow(page, button_to(page, "resume"))
    await site.enqueue(3, queue="email")
    await update(page)
    await expect(page.locator(DONE)).to_contain_text("is resumed")

    await site.client.pause_queue("email")
    await update(page)
    await expect(page.locator(PAUSED)).to_be_visible()
    await expect(page.locator(DONE)).to_have_count(0)


async def test_confirmation_disappears_when_a_colleague_sets_another_value(site, page):
    job = await site.client.insert({}, kind="send_email")
    await visit(page, f"jobs/{job.id}")
    await page.get_by_label("Priority (1 is first)").select_option("1")
    await follow(page, button_to(page, "priority"))
    await expect(page.locator(DONE)).to_be_visible()
    await site.client.set_job_priority(job.id, 4)
    await expect(page.locator(DONE)).to_have_count(0)


async def test_confirmation_disappears_when_its_rule_ends(site, page):
    rule = await site.client.create_rule("hold", {}, {"kind": "send_digest"})
    await visit(page, f"rules/{rule['id']}")
    await page.get_by_label("Expires after").fill("2h")
    await follow(page, button_to(page, "change"))
    await update(page)
    await expect(page.locator(DONE)).to_be_visible()
    await site.client.end_rule(rule["id"])
    await expect(page.locator(DONE)).to_have_count(0)


async def test_refusal_stays_and_says_that_the_page_has_changed_since(site, open_page):
    watched = await open_page(site)
    watched.expect_status(409)
    page = watched.page
    await site.client.pause_queue("email")
    await visit(page, "queues/email")
    await page.evaluate("window.holdsUpdates = true")
    await site.client.resume_queue("email")
    await site.client.pause_queue("email")
    await button_to(page, "resume").focus()
    async with page.expect_navigation():
        await page.keyboard.press("Enter")
    refusal = page.locator(".notice.error")
    await update(page)
    await expect(refusal).not_to_contain_text("has changed since")

    await site.client.resume_queue("email")
    await expect(refusal).to_contain_text("has changed since")
    await shoot(page, "earlier-refusal")


@pytest.mark.parametrize("path", ["", "queues/email", "kind?name=send_email"])
async def test_period_that_is_typed_before_the_first_update_can_be_sent(site, page, path):
    await site.enqueue(1, queue="email")
    await page.add_init_script("window.holdsUpdates = true")
    await visit(page, path)
    await page.get_by_label("From (UTC)").fill("2026-06-02T03:10")
    await page.evaluate("window.holdsUpdates = false")
    await update(page)

    await expect(page.locator("[data-period-form]")).to_have_count(1)
    await follow(page, page.get_by_role("button", name="Select period"))
    assert "from=2026-06-02" in page.url
