"""From a search to a finished operation.

In the first test, an operator who knows only the address and a token finds the jobs of one customer
among 100,000 and moves them.
"""

import re

import pytest
from playwright.async_api import expect

from tests.fixtures.browser import OpenPage
from tests.fixtures.site import NAMES, Site, site_of
from tests.fixtures.steps import (
    CANCELLED,
    COMPLETED,
    MATCHING,
    all_accounted_for,
    button_to,
    change_all,
    check_operation,
    find_jobs,
    follow,
    log_in,
    move_to,
    submit_button,
)
from tests.fixtures.waiting import eventually
from tests.fixtures.watched import visit

BACKLOG = 100_000
OF_ACME = 1_700


@pytest.mark.long
async def test_operator_finds_and_moves_the_jobs_of_one_customer(
    database_url: str, open_page: OpenPage
) -> None:
    async with site_of(database_url, tokens=True) as site:
        await site.enqueue(BACKLOG // 2, queue="email", tags=["customer:globex"])
        await site.enqueue(OF_ACME, queue="email", tags=["customer:acme", "newsletter"])
        await site.enqueue(BACKLOG // 2 - OF_ACME, queue="email", tags=["customer:initech"])
        await site.work()
        watched = await open_page(site)
        page = watched.page

        # The address leads to the login page, and then to the requested page.
        await visit(page, "")
        await log_in(page, "operator")

        # Search.
        await find_jobs(page, "tag:customer:acme")
        await expect(page.get_by_text("1,700").first).to_be_visible()

        # Select all matches.
        await change_all(page)
        await expect(page.locator(MATCHING)).to_contain_text("1,700 jobs")

        # Choose the change and check it.
        await move_to(page, "escalations")
        await expect(page.locator("#check .notice")).to_contain_text("escalations")
        await expect(page.locator(".sample tr").nth(1)).to_contain_text("email → escalations")

        # The number has to be typed. A wrong one changes nothing.
        submit = submit_button(page, "1,700 jobs")
        await page.locator("[name=reason]").fill("provider is down")
        await page.locator("[name=typed]").fill("170")
        watched.expect_status(422)
        await follow(page, submit)
        await expect(page.locator("#h-typed.problem")).to_be_visible()
        assert await site.count(queue="escalations") == 0
        await expect(page.locator("#go [name=reason]")).to_have_value("provider is down")
        await page.locator("[name=typed]").fill("1,700")
        await follow(page, submit)

        # The page shows the progress without a reload.
        await all_accounted_for(page, "1,700")
        await expect(page.locator(COMPLETED)).to_be_visible()
        heading = page.get_by_role("heading", level=1)
        await expect(heading).to_have_text(re.compile("1,700 jobs.*escalations"))
        assert await site.count(queue="escalations") == OF_ACME
        assert await site.count(queue="email") == BACKLOG - OF_ACME

        # The list of operations shows who submitted it.
        await follow(page, page.locator('.nav a[href$="/operations"]'))
        row = page.get_by_role("row").filter(has_text="1,700 jobs")
        await expect(row).to_contain_text(NAMES["operator"])
        await expect(row).to_contain_text("provider is down")
        await expect(row).to_contain_text("completed")
        await follow(page, row.get_by_role("link").first)
        first = page.get_by_role("listitem").filter(has_text="pending")
        await expect(first).to_contain_text(NAMES["operator"])

        # The page of a job shows the operation too.
        await follow(
            page, page.get_by_role("cell").get_by_role("link", name=re.compile(r"^\d+$")).first
        )
        await expect(page.get_by_text("escalations").first).to_be_visible()


async def test_running_operation_is_cancelled(site: Site, open_page: OpenPage) -> None:
    await site.enqueue(2_000, queue="email")
    await site.work()
    row = await site.client.submit_batch_operation(
        "move_queue", {"queue": "bulk"}, {"queue": "email"}, max_rows_per_second=10
    )
    await eventually(lambda: site.count(queue="bulk"))
    page = (await open_page(site)).page
    await visit(page, f"operations/{row['id']}")
    await expect(page.locator(".op-held")).to_contain_text("10 jobs")
    heading = page.get_by_role("heading", level=1)
    await expect(heading).to_have_text(re.compile("2,000 jobs.*bulk"))

    await page.locator("#cancel > summary").click()
    await page.locator("#cancel [name=reason]").fill("wrong queue")
    await follow(page, button_to(page, "cancel"))

    await expect(page.locator(CANCELLED)).to_be_visible()
    await expect(page.locator("#cancel > summary")).to_have_count(0)
    await expect(page.locator(".op-accounts .op-dot.pending")).to_be_visible()
    event = page.get_by_role("listitem").filter(has_text="wrong queue")
    await expect(event).to_contain_text("local")
    done = await site.client.get_batch_operation(row["id"])
    assert done["state"] == "cancelled"
    assert 0 < done["processed"] < 2_000
    assert await site.count(queue="bulk") == done["processed"]


@pytest.mark.long
async def test_operation_without_a_leader_shows_it_and_is_cancelled_at_once(
    site: Site, open_page: OpenPage
) -> None:
    await site.enqueue(5, queue="email")
    page = (await open_page(site)).page
    await check_operation(page, "queue:email", "bulk")
    await expect(page.locator("#check .notice")).to_contain_text("leader")
    await follow(page, submit_button(page, "5 jobs"))
    await expect(page.locator(".op-held")).to_contain_text("leader")

    await page.locator("#cancel > summary").click()
    await follow(page, button_to(page, "cancel"))
    await expect(page.locator(CANCELLED)).to_be_visible()
    assert await site.count(queue="email") == 5


@pytest.mark.long
async def test_selection_of_all_matches_contains_exactly_the_jobs_of_the_filter(
    site: Site, open_page: OpenPage
) -> None:
    await site.enqueue(130, queue="email", tags=["acme"])
    await site.enqueue(60, queue="email", tags=["globex"])
    await site.enqueue(70, queue="sms", tags=["acme"])
    await site.enqueue(40, queue="email", tags=["acme"], kind="send_text")
    await site.work()
    async with site.client.transaction() as tx:
        wanted = await tx.fetch_all(
            "SELECT id FROM awa.jobs WHERE queue = 'email' AND tags @> ARRAY['acme'] AND kind = "
            "'send_email'"
        )
    page = (await open_page(site)).page
    await visit(page, "jobs")
    await find_jobs(page, "queue:email tag:acme kind:send_email")
    await change_all(page)
    await expect(page.locator(MATCHING)).to_contain_text("130 jobs")
    await move_to(page, "escalations")
    await follow(page, submit_button(page, "130 jobs"))
    await all_accounted_for(page, "130")

    async with site.client.transaction() as tx:
        moved = await tx.fetch_all("SELECT id FROM awa.jobs WHERE queue = 'escalations'")
    assert {job["id"] for job in moved} == {job["id"] for job in wanted}
    assert len(moved) == 130


@pytest.mark.long
async def test_selected_rows_become_exactly_those_jobs(site: Site, open_page: OpenPage) -> None:
    await site.enqueue(12, queue="email")
    await site.work()
    page = (await open_page(site)).page
    await visit(page, "jobs")
    for job_id in (3, 7, 11):
        await page.locator(f'[name=id][value="{job_id}"]').check()
    await expect(page.locator("[data-selection-words]")).to_contain_text("3 jobs")
    await follow(page, page.locator("[data-change]"))
    await page.locator("[value=set_priority]").check()
    await page.locator("[name='set_priority.priority']").select_option("1")
    await follow(page, page.locator("[name=check]"))
    await follow(page, submit_button(page, "3 jobs"))
    await all_accounted_for(page, "3")
    async with site.client.transaction() as tx:
        changed = await tx.fetch_all("SELECT id FROM awa.jobs WHERE priority = 1 ORDER BY id")
    assert [job["id"] for job in changed] == [3, 7, 11]


@pytest.mark.long
async def test_each_skip_reason_links_to_its_jobs(site: Site, open_page: OpenPage) -> None:
    await site.enqueue(4, queue="email")
    await site.enqueue(3, queue="email", priority=1)
    await site.work()
    row = await site.client.submit_batch_operation(
        "set_priority", {"priority": 1}, {"queue": "email"}
    )
    await site.client.wait_batch_operation(row["id"], timeout=60)
    page = (await open_page(site)).page
    await visit(page, f"operations/{row['id']}")
    await follow(page, page.locator('.op-accounts a[href*="reason=noop"]'))
    await expect(page.locator("#items .chip")).to_contain_text("needed no change")
    rows = page.locator("#items").get_by_role("row")
    await expect(rows).to_have_count(4)
    await expect(rows.nth(1)).to_contain_text("skipped")


@pytest.mark.long
async def test_items_of_an_operation_are_paged(site: Site, open_page: OpenPage) -> None:
    await site.enqueue(35, queue="email")
    await site.work()
    row = await site.client.submit_batch_operation(
        "set_priority", {"priority": 1}, {"queue": "email"}
    )
    await site.client.wait_batch_operation(row["id"], timeout=60)
    page = (await open_page(site)).page
    await visit(page, f"operations/{row['id']}?outcome=processed")
    rows = page.locator("#items").get_by_role("row")
    await expect(rows).to_have_count(26)
    await follow(page, page.locator("#items a[rel=next]"))
    await expect(rows).to_have_count(11)
    await expect(page.locator("#items a[rel=next]")).to_have_count(0)
    assert await eventually(lambda: site.count(priority=1)) == 35


@pytest.mark.long
async def test_page_polls_if_events_are_unavailable(site: Site, open_page: OpenPage) -> None:
    await site.enqueue(40, queue="email")
    row = await site.client.submit_batch_operation(
        "set_priority", {"priority": 1}, {"queue": "email"}
    )
    watched = await open_page(site)
    watched.expect_status(503)
    page = watched.page
    await page.route("**/events", lambda route: route.fulfill(status=503))
    await visit(page, f"operations/{row['id']}")
    await expect(page.locator("[data-live-words]")).to_contain_text("2 s")
    await site.work()
    await all_accounted_for(page, "40")
    await expect(page.locator(".op-page")).to_have_attribute("data-live-state", "done")
