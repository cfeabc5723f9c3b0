"""An open page stays true, and an update never wipes what somebody has typed."""

import re
from dataclasses import asdict

import pytest
from playwright.async_api import expect

import awa
from awa.testing import drain
from awa.toolkit.console.pages import PageRoute
from awa.toolkit.http.errors import all_routes
from tests.fixtures.example_data import create_example_data
from tests.fixtures.site import site_of
from tests.fixtures.steps import DONE, button_to, follow, log_in
from tests.fixtures.watched import visit

# Forms, previews and searches show what the operator has asked for, until they ask again.
SNAPSHOTS = re.compile(
    r"/(login|api/docs|jobs|jobs/(suggestions|change)|queue/(drain|limits)|rules/new"
    r"|cron/(change|backfill|remove)|dead-letters/purge/confirm"
    r"|operations/(new.*|.*/(undo|continue|missing|unmatched)))"
)
# The addresses of the routes that need parameters.
EXAMPLES = {
    "/jobs/{job_id}": ["jobs/{failed_job}", "jobs/{waiting_job}", "jobs/{callback_job}"],
    "/operations/{operation_id}": [
        "operations/{paused_operation}",
        "operations/{completed_operation}",
    ],
    "/rules/{id}": ["rules/{rule}"],
    "/queues/{name}": ["queues/email"],
    "/queue": ["queue?name=reports"],
    "/kind": ["kind?name=send_email"],
    "/cron/schedule": ["cron/schedule?name=monthly-report"],
}
FIELDS = "main :is(input:not([type]), input[type=text], textarea)"
# Mark every text, so that those which no update reaches are found. The description of an operation
# never changes, and its updates contain only the parts.
MARK_TEXTS = """() => {
  const tops = document.querySelectorAll(document.querySelector(".op-page") ? "[data-part]" : "main");
  for (const top of tops) {
    const texts = document.createTreeWalker(top, NodeFilter.SHOW_TEXT);
    while (texts.nextNode()) {
      const text = texts.currentNode;
      if (text.data.trim() && !text.parentElement.closest("form")) text.data += " OUTDATED";
    }
  }
}"""
TYPE = "fields => fields.forEach((field) => (field.value = 'typed'))"
VALUES = "fields => fields.map((field) => field.value)"


async def update(page):
    """Wait until an update that starts after this call has been applied."""
    for _ in range(2):
        async with page.expect_response(re.compile("part=live")):
            await page.evaluate("document.dispatchEvent(new Event('visibilitychange'))")


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(600)
async def test_every_page_updates_all_texts_and_keeps_input(site, open_page):
    seen = asdict(await create_example_data(site))
    routes = [one for one in all_routes(site.app) if isinstance(one, PageRoute)]
    paths = {one.path for one in routes if "GET" in one.methods}
    assert paths >= EXAMPLES.keys()
    page = (await open_page(site)).page
    for path in sorted(path for path in paths if not SNAPSHOTS.fullmatch(path)):
        for address in EXAMPLES.get(path, [path[1:]]):
            await visit(page, address.format(**seen))
            assert await page.locator("[data-live]").count(), f"{path} doesn't update itself"
            fields = page.locator(FIELDS)
            await fields.evaluate_all(TYPE)
            typed = await fields.evaluate_all(VALUES)
            await page.evaluate(MARK_TEXTS)
            await page.evaluate("document.dispatchEvent(new Event('visibilitychange'))")
            await expect(page.locator("main"), address).not_to_contain_text(
                "OUTDATED", timeout=20_000
            )
            assert await fields.evaluate_all(VALUES) == typed, address
            assert not await page.locator("[data-outdated]").count(), address


async def test_ended_rule_loses_its_forms_except_for_what_was_typed(site, page):
    rule = await site.client.create_rule("hold", {}, {"kind": "send_digest"})
    await visit(page, f"rules/{rule['id']}")
    reason = page.get_by_label("Reason", exact=True)
    await reason.fill("the provider is back")
    await site.client.end_rule(rule["id"])

    await expect(page.get_by_role("heading", name="Change the rule")).to_have_count(0)
    await expect(page.get_by_text("This form no longer applies.")).to_be_visible()
    await expect(button_to(page, "end").last).to_be_disabled()
    await expect(reason).to_have_value("the provider is back")
    await expect(reason).to_be_focused()

    await reason.clear()
    await expect(reason).to_have_count(0)


async def test_update_keeps_a_refused_form_and_its_message(site, open_page):
    rule = await site.client.create_rule("hold", {}, {"kind": "send_digest"})
    watched = await open_page(site)
    watched.expect_status(422)
    page = watched.page
    await visit(page, f"rules/{rule['id']}")
    await page.get_by_label("Expires after").fill("soon")
    await follow(page, button_to(page, "change"))
    await page.evaluate("document.activeElement.blur()")
    await update(page)

    await expect(page.get_by_label("Expires after")).to_have_value("soon")
    await expect(page.locator("form .problem")).to_be_visible()
    await expect(button_to(page, "change")).to_be_enabled()


async def test_page_of_an_ended_job_shows_its_retry(site, page):
    job = await site.client.insert({}, kind="send_email")
    await site.client.cancel(job.id)
    await visit(page, f"jobs/{job.id}")
    await site.client.retry(job.id)
    await expect(page.get_by_role("heading", level=1)).to_contain_text("available")


async def test_history_lists_an_operation_that_ends_while_it_is_open(site, page):
    await site.enqueue(3)
    await visit(page, "operations")
    await site.client.bulk.cancel("kind:send_email", reason="sent twice")
    await site.work()
    await expect(page.locator("td.op-why")).to_have_text("sent twice")


async def test_update_keeps_a_typed_form_and_its_result_and_renews_other_forms(site, page):
    job = await site.client.insert({}, kind="send_email", priority=2)
    await visit(page, f"jobs/{job.id}")
    await page.get_by_label("Queue", exact=True).fill("bulk")
    await page.get_by_role("heading", level=1).click()
    await site.client.set_job_priority(job.id, 4)

    await expect(page.get_by_label("Priority (1 is first)")).to_have_value("4")
    await follow(page, button_to(page, "move"))
    await update(page)
    await expect(page.locator(DONE)).to_contain_text("bulk")


async def test_ended_session_does_not_reload_a_page_with_input(database_url, open_page):
    async with site_of(database_url, tokens=True) as site:
        job = await site.client.insert({}, kind="send_email")
        page = (await open_page(site)).page
        await visit(page, f"jobs/{job.id}")
        await log_in(page, "operator")
        queue = page.get_by_label("Queue", exact=True)
        await queue.fill("bulk")
        await page.context.clear_cookies()

        await expect(page.locator("[data-stale]")).to_contain_text("Updates need a new sign-in")
        await expect(queue).to_have_value("bulk")


async def test_payload_of_a_signal_outlives_an_update(site, page):
    @site.client.workflow
    async def pay() -> None:
        await awa.receive("approved", int)

    job = await pay.enqueue()
    await drain(site.client)
    await visit(page, f"jobs/{job.id}")
    await page.get_by_label("Payload").fill("4711")
    await page.get_by_role("heading", level=1).click()
    await update(page)

    await expect(page.get_by_label("Payload")).to_have_value("4711")
    await expect(button_to(page, "signals")).to_be_enabled()


async def test_reason_of_an_approver_outlives_an_update(site, page):
    await site.enqueue(3)
    await site.client.set_approval_policy(more_than=1)
    operation = await site.client.bulk.cancel("kind:send_email")
    await visit(page, f"operations/{operation['id']}")
    reason = page.locator("[data-part=gates] textarea")
    await reason.fill("checked with Ada")
    await page.get_by_role("heading", level=1).click()
    await update(page)

    await expect(reason).to_have_value("checked with Ada")
    await expect(page.get_by_role("button", name="Approve this operation")).to_be_enabled()
