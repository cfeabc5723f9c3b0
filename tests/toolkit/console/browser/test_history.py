"""Find last night's outage in a chart, select it in each possible way, and repair it."""

from datetime import datetime, timedelta

from axe_playwright_python.async_playwright import Axe
from playwright.async_api import Page, expect

import awa
from awa.toolkit.console.periods import Period
from awa.toolkit.history import DAY
from tests.fixtures.accessibility import look_at
from tests.fixtures.browser import OpenPage
from tests.fixtures.engine import World
from tests.fixtures.history import record
from tests.fixtures.outage import fail_at
from tests.fixtures.site import Site, site_of
from tests.fixtures.steps import COMPLETED, follow, submit_button
from tests.fixtures.watched import visit

STEP = timedelta(seconds=DAY.step_s)
SECOND = timedelta(seconds=1)


async def outage(site: Site) -> tuple[Period, set[int]]:
    """Fail 12 jobs six hours ago, and others just before, just after, and in another queue."""
    async with site.client.connection() as conn:
        world = await World.on(conn)
        start = DAY.starts(await world.now())[-1] - timedelta(hours=6)
        end, ids = start + 3 * STEP, set()
        for at in (start, start + STEP, end - SECOND):
            ids.update(await fail_at(world, at, 4))
            await record(conn, at, queue="email", failed=4, seconds=0.5)
        for at in (start - SECOND, end):
            await fail_at(world, at)
            await record(conn, at, queue="email", failed=1, seconds=0.5)
        await fail_at(world, start, queue="billing")
    return Period(start, end), ids


async def spike(page: Page) -> list[dict[str, float]]:
    """Return the middles of the first and the last step with many failures."""
    await page.evaluate("window.holdsUpdates = true")
    await page.locator("[data-charts]").scroll_into_view_if_needed()
    steps = page.locator("[data-steps] rect", has_text="Failed attempts: 4")
    boxes = [await step.bounding_box() for step in (steps.first, steps.last)]
    return [{"x": box["x"] + box["width"] / 2, "y": box["y"] + 100} for box in boxes]


async def failed_ids(site: Site) -> set[int]:
    return {job.id for job in await site.client.list_jobs(state="failed")}


async def expect_selection(page: Page, period: Period) -> None:
    await expect(page.locator("#period h3")).to_have_text(period.label)
    await expect(page.locator("#period .primary")).to_contain_text("12 failed jobs")
    await expect(page.locator("#history [aria-current]")).to_have_text("Day")


async def test_outage_of_six_hours_ago_is_found_retried_and_undone(site: Site, page: Page) -> None:
    period, ids = await outage(site)
    before = await failed_ids(site)
    await site.work()
    await visit(page, "queues/email")
    await follow(page, page.get_by_role("link", name="Day", exact=True))
    first, last = await spike(page)
    await page.mouse.move(**last)
    await expect(page.locator("[data-readout]")).to_contain_text("Failed attempts: 4")
    await page.mouse.down()
    await page.mouse.move(**first)
    await page.mouse.up()
    await expect_selection(page, period)

    await follow(page, page.locator("#period .primary"))
    await follow(page, page.locator(".selection [value=retry]"))
    await follow(page, submit_button(page, "12 jobs"))
    await expect(page.locator(COMPLETED)).to_be_visible()
    assert await failed_ids(site) == before - ids
    assert await site.count(state="available") == 12

    await follow(page, page.locator('a[href$="/undo"]'))
    await follow(page, submit_button(page, "12 jobs"))
    await expect(page.locator(COMPLETED)).to_be_visible()
    assert await failed_ids(site) == before


async def test_keyboard_selects_a_period_that_live_updates_keep(site: Site, page: Page) -> None:
    period, _ = await outage(site)
    await visit(page, "queues/email?range=24h")
    await page.locator("[data-charts]").press("Home")
    start = datetime.fromisoformat(await page.locator("[data-steps]").get_attribute("data-start"))
    pages, steps = divmod((period.start - start) // STEP, 12)
    for key in ["PageDown"] * pages + ["ArrowRight"] * steps + ["Shift+ArrowRight"] * 2:
        await page.keyboard.press(key)

    # The charts stand still during a selection, while the rest of the page is updated.
    await site.client.pause_queue("email")
    await expect(page.locator("h1 .paused")).to_be_visible()
    assert await page.locator(".mark").count() == 0
    await page.keyboard.press("Enter")
    await expect_selection(page, period)

    await site.client.resume_queue("email")
    await expect(page.locator(".mark text")).to_have_text("2")
    await expect_selection(page, period)
    await expect(page.locator("[data-steps] rect")).to_have_count(DAY.steps)
    await expect(page.locator(".chart .selected").first).to_be_visible()
    await page.evaluate(Axe().axe_script)
    assert await look_at(page, "history") == []


async def test_finger_selects_a_period_on_a_phone(site: Site, open_page: OpenPage) -> None:
    period, _ = await outage(site)
    page = (await open_page(site, width="phone")).page
    await visit(page, "queues/email?range=24h")
    first, last = await spike(page)
    beyond = last | {"x": last["x"] + 40}  # far enough for the browser to consider scrolling
    device = await page.context.new_cdp_session(page)
    for phase, points in (("Start", [first]), ("Move", [beyond]), ("Move", [last]), ("End", [])):
        touch = {"type": f"touch{phase}", "touchPoints": points}
        await device.send("Input.dispatchTouchEvent", touch)
    await expect_selection(page, period)


async def test_form_selects_a_period_without_scripts(site: Site, open_page: OpenPage) -> None:
    period, _ = await outage(site)
    page = (await open_page(site, scripts=False)).page
    await visit(page, "queue?name=email&range=24h")
    for name, value in period.query.items():
        await page.locator(f"[name={name}]").fill(value)
    await follow(page, page.locator("[data-period-form] button"))
    await expect_selection(page, period)


async def test_fleet_adds_up_a_period_and_names_missing_databases(two, open_page: OpenPage) -> None:
    async with site_of(two.urls["eu"], fleet=two.urls) as site:
        period, _ = await outage(site)
        async with awa.AsyncClient(two.urls["us"]) as client, client.connection() as conn:
            await fail_at(await World.on(conn), period.start, 5)
            await record(conn, period.start, failed=5)
        page = (await open_page(site)).page
        await visit(page, "?range=24h&from={from}&to={to}".format(**period.query))
        await expect(page.locator("#period")).to_contain_text("counts 17 failed")
        await expect(page.locator("[data-steps] rect", has_text="Without us")).to_have_count(4)
        await follow(page, page.get_by_role("link", name="18 failed jobs"))
        await expect(page.locator(".selection")).to_contain_text("18")
