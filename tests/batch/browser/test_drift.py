"""If the backlog changes between check and submission, the operation needs another confirmation."""

import re
from datetime import timedelta
from typing import Any

import pytest
from axe_playwright_python.async_playwright import Axe
from playwright.async_api import expect

from awa.core.errors import TooSlow
from tests.batch.browser.forms import browser_of, form_of
from tests.fixtures.accessibility import look_at
from tests.fixtures.browser import OpenPage
from tests.fixtures.plans import aged, unbounded
from tests.fixtures.site import Site
from tests.fixtures.steps import MATCHING, all_accounted_for, check_operation, follow, submit_button


async def operations_of(site: Site) -> list[Any]:
    """Return all submitted operations."""
    return await site.client.list_batch_operations()


@pytest.mark.long
@unbounded
async def test_jobs_that_were_not_shown_are_not_changed(site: Site, open_page: OpenPage) -> None:
    await site.enqueue(900, queue="email")
    await site.work()
    watched = await open_page(site)
    page = watched.page
    await check_operation(page, "queue:email", "bulk")
    await page.locator("[name=reason]").fill("provider is down")
    await site.enqueue(300, queue="email")
    watched.expect_status(409)
    await follow(page, submit_button(page, "900 jobs"))

    drift = page.locator("#check .notice").first
    await expect(drift).to_contain_text(re.compile("900 .*1,200 .*300 .*email.*300 .*available"))
    await expect(drift).to_contain_text(" 10 ")  # the accepted difference
    assert "plan=" not in page.url
    assert await operations_of(site) == []
    assert await site.count(queue="email") == 1_200

    # The new check contains all values of the old one.
    await expect(page.locator("#go [name=reason]")).to_have_value("provider is down")
    await page.locator("[name=typed]").fill("1200")
    await follow(page, submit_button(page, "1,200 jobs"))
    await all_accounted_for(page, "1,200")
    assert await site.count(queue="bulk") == 1_200


@pytest.mark.long
@unbounded
async def test_difference_within_the_tolerance_is_accepted(site: Site, open_page: OpenPage) -> None:
    await site.enqueue(900, queue="email")
    await site.work()
    page = (await open_page(site)).page
    await check_operation(page, "queue:email", "bulk")
    await site.enqueue(10, queue="email")
    await follow(page, submit_button(page, "900 jobs"))
    await all_accounted_for(page, "910")


@pytest.mark.long
@unbounded
async def test_difference_is_shown_in_a_table(site: Site, open_page: OpenPage) -> None:
    for queue in ("email", "sms"):
        await site.enqueue(200, queue=queue, tags=["acme"])
    watched = await open_page(site)
    page = watched.page
    await page.add_init_script(Axe().axe_script)
    await check_operation(page, "tag:acme", "bulk")
    await site.enqueue(100, queue="email", tags=["acme"])
    await site.enqueue(7, queue="push", tags=["acme"])
    watched.expect_status(409)
    await follow(page, submit_button(page, "400 jobs"))
    rows = page.locator("#check table").first.locator("tbody tr")
    await expect(rows).to_have_text(
        [re.compile(r"email\s*200\s*300\s*\+100"), re.compile(r"push\s*0\s*7\s*\+7")]
    )
    await expect(page.locator("#check .op-summary")).to_contain_text("507 jobs")
    assert await look_at(page, "new-operation-drifted") == []
    await page.locator('a[href="#check"]').click()
    await expect(page.locator("#check h2")).to_be_in_viewport()
    # Nothing has changed since, so the same button submits the current numbers.
    await follow(page, submit_button(page, "507 jobs"))
    await expect(page.get_by_role("heading", level=1)).to_contain_text("bulk")
    assert len(await operations_of(site)) == 1


async def test_changed_numbers_are_always_shown(site: Site) -> None:
    await site.enqueue(1_500, queue="email")
    async with browser_of(site) as browser:
        form = await form_of(browser)
        response = await browser.post("operations/new", data=form | {"typed": "15"})
        assert response.status_code == 422
        assert 'id="h-typed" class="problem"' in response.text
        assert 'href="#check"' in response.text  # it says that nothing was submitted
        assert "1,600" not in response.text
        await site.enqueue(100, queue="email")
        response = await browser.post("operations/new", data=form | {"typed": "15"})
        assert response.status_code == 422
        assert re.search("1,500 .*1,600 .*100 .*email", response.text)
    assert await operations_of(site) == []


@pytest.mark.long
@unbounded
async def test_further_changes_need_another_confirmation(site: Site, open_page: OpenPage) -> None:
    await site.enqueue(5, queue="email")
    watched = await open_page(site)
    page = watched.page
    await check_operation(page, "queue:email", "bulk")
    for jobs in (5, 6):
        await site.enqueue(1, queue="email")
        watched.expect_status(409)
        await follow(page, submit_button(page, f"{jobs} jobs"))
        drift = page.locator("#check .notice").first
        await expect(drift).to_contain_text(re.compile(f"{jobs} jobs.* {jobs + 1} "))
    assert await operations_of(site) == []


@pytest.mark.long
async def test_changed_form_has_to_be_checked_again(site: Site, open_page: OpenPage) -> None:
    await site.enqueue(5, queue="email")
    await site.enqueue(5_000, queue="sms")
    page = (await open_page(site)).page
    await check_operation(page, "queue:email", "bulk")
    button = submit_button(page, "5 jobs")
    await expect(button).to_be_visible()
    await page.locator("#q").fill("queue:sms")
    await expect(button).to_have_count(0)
    await expect(page.locator(MATCHING)).to_contain_text("5,000 jobs")
    await follow(page, page.locator("[name=check]"))
    await expect(submit_button(page, "5,000 jobs")).to_be_visible()


async def test_invalid_search_is_reported_while_typing(site: Site, open_page: OpenPage) -> None:
    await site.enqueue(5, queue="email")
    page = (await open_page(site)).page
    await page.goto("operations/new")
    await page.locator("#q").fill("queu:email")
    await page.locator("[data-part=which] [data-search='queue:email']").click()
    await expect(page.locator("#q")).to_have_value("queue:email")
    await expect(page.locator(MATCHING)).to_contain_text("5 jobs")


async def test_only_valid_options_are_offered(site: Site, open_page: OpenPage) -> None:
    page = (await open_page(site)).page
    await page.goto("operations/new?q=state:completed")
    offered = await page.locator("[type=radio][name=op_kind]:enabled").all()
    assert {await radio.get_attribute("value") for radio in offered} == {"rerun", "erase"}


@pytest.mark.long
async def test_operation_on_all_jobs_needs_a_confirmation(site: Site, open_page: OpenPage) -> None:
    await site.enqueue(7, queue="email")
    await site.enqueue(7, queue="sms")
    page = (await open_page(site)).page
    await check_operation(page, "", "bulk")
    await expect(page.locator("[data-part=which] .notice.warn")).to_be_visible()
    await page.locator("[name=all]").check()
    await follow(page, submit_button(page, "14 jobs"))
    await expect(page.get_by_role("heading", level=1)).to_contain_text("bulk")
    assert len(await operations_of(site)) == 1


@pytest.mark.long
async def test_second_submission_returns_the_first_operation(site: Site) -> None:
    await site.enqueue(20, queue="email")
    async with browser_of(site) as browser:
        form = await form_of(browser)
        first = await browser.post("operations/new", data=form)
        assert first.status_code == 303, first.text
        # This applies even if the first operation has changed the matching jobs.
        await site.work()
        row = (await operations_of(site))[0]
        await site.client.wait_batch_operation(row["id"], timeout=60)
        second = await browser.post("operations/new", data=form)
    assert second.headers["location"] == first.headers["location"]
    assert len(await operations_of(site)) == 1


@pytest.mark.long
async def test_expired_check_is_repeated(site: Site) -> None:
    await site.enqueue(20, queue="email")
    async with browser_of(site) as browser:
        form = await form_of(browser)
        old = aged(site.database_url, form["plan"], timedelta(hours=2))
        response = await browser.post("operations/new", data=form | {"plan": old})
        assert response.status_code == 409
        assert 'href="#check"' in response.text
        assert old not in response.text
        assert await operations_of(site) == []
        assert (await browser.post("operations/new", data=form)).status_code == 303


@pytest.mark.long
async def test_second_submission_after_the_expiry_returns_the_first_operation(site: Site) -> None:
    await site.enqueue(20, queue="email")
    async with browser_of(site) as browser:
        form = await form_of(browser)
        first = await browser.post("operations/new", data=form)
        form["plan"] = aged(site.database_url, form["plan"], timedelta(hours=2))
        second = await browser.post("operations/new", data=form)
    assert second.headers["location"] == first.headers["location"]


@pytest.mark.long
async def test_plan_token_of_the_command_line_is_accepted(site: Site) -> None:
    await site.enqueue(20, queue="email")
    seen = await site.client.preview_move_queue("bulk", filter={"queue": "email"})
    async with browser_of(site) as browser:
        form = await form_of(browser)
        response = await browser.post("operations/new", data=form | {"plan": seen["plan_token"]})
        assert response.status_code == 303, response.text


@pytest.mark.long
async def test_timeout_of_the_second_count_is_reported(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def too_slow(*_: object, **__: object) -> None:
        raise TooSlow("counting these jobs would take longer", hint="narrow the filter")

    await site.enqueue(20, queue="email")
    async with browser_of(site) as browser:
        form = await form_of(browser)
        monkeypatch.setattr("awa.batch.pages.new.submit_request", too_slow)
        response = await browser.post("operations/new", data=form)
        assert response.status_code == 503
        assert "narrow the filter" in response.text.lower()
        assert await operations_of(site) == []


@pytest.mark.long
async def test_signed_check_is_rejected_for_another_operation(site: Site) -> None:
    await site.enqueue(20, queue="email")
    await site.enqueue(20, queue="sms")
    async with browser_of(site) as browser:
        form = await form_of(browser)
        for wrong in (
            {"plan": ""},
            {"plan": form["plan"][:-2] + "xx"},
            {"q": "queue:sms"},
            {"move_queue.queue": "other"},
            {"op_kind": "set_priority", "set_priority.priority": "1"},
        ):
            response = await browser.post("operations/new", data=form | wrong)
            assert response.status_code == 409, wrong
            assert 'href="#check"' in response.text
        for missing in ("q", "op_kind", "move_queue.queue"):
            kept = {name: value for name, value in form.items() if name != missing}
            response = await browser.post("operations/new", data=kept)
            assert response.status_code in {409, 422}, missing
    assert await operations_of(site) == []


@pytest.mark.long
async def test_empty_search_without_the_confirmation_is_rejected(site: Site) -> None:
    await site.enqueue(20, queue="email")
    async with browser_of(site) as browser:
        form = await form_of(browser, q="")
        response = await browser.post("operations/new", data=form)
        assert response.status_code == 422
        assert re.search(r'name="all"[^>]*>[^<]*</label>\s*<p class="problem">', response.text)
        assert await operations_of(site) == []
        response = await browser.post("operations/new", data=form | {"all": "1"})
        assert response.status_code == 303


@pytest.mark.long
async def test_age_is_converted_to_the_time_of_the_check(site: Site) -> None:
    await site.enqueue(20, queue="email")
    async with browser_of(site) as browser:
        form = await form_of(browser, q="queue:email age:<1h")
        assert re.fullmatch(r"queue:email created:&gt;=\d{4}-\S+Z", form["q"]), form["q"]
        form["q"] = form["q"].replace("&gt;", ">")
        response = await browser.post("operations/new", data=form)
        assert response.status_code == 303, response.text
    (row,) = await operations_of(site)
    assert set(row["filter"]) == {"queue", "created_at_gte"}


@pytest.mark.long
async def test_repeated_check_offers_to_change_the_jobs_that_are_left(site: Site) -> None:
    await site.enqueue(20, queue="email")
    async with browser_of(site) as browser:
        form = await form_of(browser)
        for job in await site.client.list_jobs(limit=8):
            await site.client.cancel(job.id)
        old = aged(site.database_url, form["plan"], timedelta(hours=2))
        response = await browser.post("operations/new", data=form | {"plan": old})
        assert "Change the 12 that are left" in response.text
        assert (await browser.post("operations/new", data=form)).status_code == 303
