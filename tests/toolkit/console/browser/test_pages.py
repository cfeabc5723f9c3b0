"""Every page in both themes, on desktop and phone: no accessibility problem, and a screenshot."""

import json
from dataclasses import asdict
from typing import Final

import pytest
from axe_playwright_python.async_playwright import Axe

from tests.fixtures.accessibility import look_at
from tests.fixtures.browser import OpenPage
from tests.fixtures.example_data import create_example_data
from tests.fixtures.site import site_of
from tests.fixtures.two_databases import TwoDatabases
from tests.fixtures.watched import WIDTHS, visit

CHECK: Final = "check=1&op_kind=move_queue&move_queue.queue=reports"
PAGES: Final = {
    "overview": "",
    "api": "api/docs",
    "jobs": "jobs?q=queue:email",
    "jobs-failed": "jobs?q=state:failed&sort=error",
    "jobs-counted": "jobs?by=kind",
    "jobs-why": "jobs?why=1",
    "jobs-none": "jobs?q=queue:nowhere",
    "jobs-mistyped": "jobs?q=queu:email",
    "job-running": "jobs/{running_job}",
    "job-failed": "jobs/{failed_job}",
    "job-child": "jobs/{child_job}",
    "job-waiting": "jobs/{waiting_job}",
    "job-callback": "jobs/{callback_job}",
    "queues": "queues",
    "queue": "queues/email",
    "queue-paused": "queues/reports",
    "queue-drain": "queue/drain?name=email",
    "kinds": "kinds",
    "kind": "kind?name=send_email",
    "runtimes": "runtimes",
    "releases": "releases",
    "operations": "operations",
    "operation-running": "operations/{running_operation}",
    "operation-paused": "operations/{paused_operation}",
    "operation-completed": "operations/{completed_operation}",
    "operation-undo-check": "operations/{completed_operation}/undo",
    "operation-cancelled": "operations/{cancelled_operation}?outcome=pending",
    "new-operation": "operations/new",
    "new-operation-mistyped": "operations/new?q=queu:email",
    "new-operation-checked": f"operations/new?q=queue:email kind:send_text&{CHECK}",
    "timeline": "timeline?since=2h",
    "timeline-mistyped": "timeline?since=soon",
    "rules": "rules",
    "rule": "rules/{rule}",
    "new-rule": "rules/new?q=tag:customer:acme&action=limit&limit.max_running=2",
    "job-held": "jobs/{held_job}",
    "dead-letters": "dead-letters",
    "dead-letters-list": "dead-letters/list?queue=invoices",
    "dead-letters-retry": "operations/new?q=queue:invoices&op_kind=retry&check=1",
    "dead-letters-purge": "dead-letters/purge/confirm?queue=invoices",
    "cron": "cron",
    "schedule": "cron/schedule?name=monthly-report",
    "many-schedules": "cron/change?search=report",
    "backfill": "cron/backfill?name=monthly-report&since=2020-01-01",
    "login": "login",
    "error": "jobs/999999999",
}
# These pages are checked again while all operations are held.
HELD: Final = ("operations", "operation-running", "new-operation-checked")
STATUSES: Final = {"jobs-mistyped": 422, "timeline-mistyped": 422, "error": 404}


@pytest.mark.timeout(1800)
@pytest.mark.slow
@pytest.mark.parametrize(
    ("shown", "held"),
    [(["overview", "jobs"], []), pytest.param(PAGES, HELD, marks=pytest.mark.long)],
    ids=["some", "all"],
)
async def test_every_page_is_accessible(database_url, open_page, shown, held):
    wrong: dict[str, list[str]] = {}
    async with site_of(database_url) as site:
        seen = asdict(await create_example_data(site))
        watched = await open_page(site)
        watched.expect_status(*STATUSES.values())
        # This script isn't part of the page, so the page's Content-Security-Policy doesn't apply.
        await watched.page.add_init_script(Axe().axe_script)
        for name in shown:
            await visit(watched.page, PAGES[name].format(**seen), STATUSES.get(name, 200))
            if found := await look_at(watched.page, name):
                wrong[name] = found
        await site.client.hold_batch_operations(reason="the replica falls behind")
        for name in held:
            await visit(watched.page, PAGES[name].format(**seen))
            if found := await look_at(watched.page, f"{name}-held"):
                wrong[f"{name}-held"] = found
    assert not wrong, json.dumps(wrong, indent=1)


@pytest.mark.long
@pytest.mark.slow
async def test_pages_of_a_fleet_are_accessible(two: TwoDatabases, open_page: OpenPage) -> None:
    wrong: list[str] = []
    for name in two.urls:
        two.enqueue(name, 3)
    async with site_of(two.urls["eu"], fleet=two.urls) as site:
        page = (await open_page(site)).page
        await page.add_init_script(Axe().axe_script)
        await visit(page, "queues")
        wrong += await look_at(page, "fleet-queues")
        with two.down("us"):
            await visit(page, "")
            wrong += await look_at(page, "fleet-overview")
            await visit(page, f"operations/new?q=queue:email&{CHECK}")
            await page.get_by_role("button", name="Move 3 jobs").click()
            await page.wait_for_url("**/operations/*-*")
            wrong += await look_at(page, "fleet-operation")
    assert not wrong


@pytest.mark.slow
async def test_phone_shows_the_end_of_a_rule_above_its_jobs(database_url, open_page):
    async with site_of(database_url) as site:
        rule = await site.client.create_rule("hold", {}, {"kind": "send_digest"})
        page = (await open_page(site)).page
        await page.set_viewport_size(WIDTHS["phone"])
        await visit(page, f"rules/{rule['id']}")
        button = await page.get_by_role("button", name="End the rule").bounding_box()
        jobs = await page.get_by_role("heading", name="Jobs", exact=True).bounding_box()
    assert button["y"] < jobs["y"]
