"""The console continues a search that stopped at its time limit, and commands show progress."""

import asyncio
import sys

import pytest
from playwright.async_api import expect

from awa.core.query.filter import JobFilter
from awa.core.query.finding import progress
from awa.core.query.redaction.masking import DEFAULT_MASK
from awa.jobs import continuing, fleet
from awa.toolkit.cli import activity
from awa.toolkit.cli.output import Output
from awa.toolkit.cli.session import connections
from tests.fixtures.expiry import search_in_small_steps
from tests.fixtures.waiting import eventually
from tests.fixtures.watched import visit


@pytest.fixture
async def history(world, monkeypatch):
    """Complete 42 jobs. The first, and one in the middle, have the tag rare."""
    for _ in range(2):
        await world.enqueue(1, tags=["rare"])
        await world.enqueue(20)
    await world.finish(await world.claim(42), "completed")
    search_in_small_steps(monkeypatch)


async def last_step(console, search):
    page = await console.get("/jobs", q=search)
    assert page.says("The search is unfinished")
    assert not page.says("No job matches")
    while steps := list(page.all("div", class_="search-progress")):
        page = await console.get("/jobs", q=search, part=steps[0].attributes["data-next-step"])
    return page


@pytest.mark.usefixtures("history")
async def test_continued_search_ends_with_all_matches_and_their_number(console):
    page = await last_step(console, "tag:rare")
    assert page.one("p", class_="lede").text.startswith("2 jobs")
    assert len(list(page.all("td", class_="pick"))) == 2
    assert not any("part=" in link for link in page.links())
    page = await last_step(console, "tag:none")
    assert page.says("No job matches")
    assert page.says("The search covers")


@pytest.mark.usefixtures("history")
async def test_exact_count_includes_completed_jobs(console):
    page = await console.get("/jobs", q="tag:rare", exact="1")
    assert page.one("p", class_="lede").text.startswith("2 jobs")


@pytest.mark.usefixtures("history")
async def test_short_page_of_the_api_says_that_it_is_unfinished(api):
    page = (await api.get("/api/jobs", params={"q": "tag:rare"})).json()
    assert "unfinished" in page["warnings"][0]


async def test_invalid_step_is_refused(console):
    steps = [("x", []), ("MQ", [2**63]), ("MQ", list(range(1, 51)))]
    for part in "nonsense", *map(continuing.STEP.encode, steps):
        assert (await console.client.get("/jobs", params={"part": part})).status_code == 422


async def test_search_continues_in_each_database_of_a_fleet(two, monkeypatch):
    search_in_small_steps(monkeypatch)
    for name, newer in ("eu", 12), ("us", 25):
        two.value(name, "SELECT awa.enqueue('rare', '{}')")
        two.value(name, f"SELECT count(awa.enqueue('a', '{{}}')) FROM generate_series(1, {newer})")
    databases, given = connections(two.urls), JobFilter(kind="rare")
    page = await fleet.list_jobs(databases, given, limit=50, cursor=None, mask=DEFAULT_MASK)
    while unfinished := await continuing.progress(databases, page):
        step = continuing.STEP.decode(unfinished.next_step)
        page = await continuing.next_page(databases, given, *step, mask=DEFAULT_MASK)
    assert sorted(job["database"] for job in page.rows) == ["eu", "us"]


@pytest.mark.usefixtures("history", "site")
async def test_browser_searches_on_by_itself_and_can_be_stopped(page):
    held = asyncio.Queue()
    await page.route("**/jobs?*part=*", held.put, times=1)
    await visit(page, "jobs?q=tag:rare")
    await held.get()
    async with page.expect_event("requestfailed"):
        await page.get_by_role("button", name="Stop searching").click()
    await page.locator("#q").fill("typed meanwhile")
    await page.get_by_role("button", name="Continue searching").click()
    await expect(page.locator("[data-unfinished]")).to_have_count(0)
    await expect(page.locator(".jobs tbody tr")).to_have_count(2)
    await expect(page.locator("#q")).to_have_value("typed meanwhile")
    await page.locator(".pick input[name=id]").first.check()
    await expect(page.locator("[data-selection-words]")).to_have_text("1 job selected.")


@pytest.mark.usefixtures("history", "site")
async def test_selecting_a_job_stops_the_search_and_survives_its_continuation(page, world):
    await world.enqueue(1, tags=["rare"])
    held = asyncio.Queue()
    await page.route("**/jobs?*part=*", held.put, times=1)
    await visit(page, "jobs?q=tag:rare")
    await held.get()
    await page.locator(".pick input[name=id]").first.check()
    await page.get_by_role("button", name="Continue searching").click()
    await expect(page.locator(".jobs tbody tr")).to_have_count(3)
    await expect(page.locator("[data-selection-words]")).to_have_text("1 job selected.")


async def test_slow_command_shows_its_progress_on_a_terminal(capsys, monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    monkeypatch.setattr(activity, "SHOWN_AFTER_S", 0.0)

    async def is_shown():
        return "about 4,000 rows read" in capsys.readouterr().err

    async with activity.activity(Output(), "Searching jobs"):
        progress.advance(4_000)
        assert await eventually(is_shown)
