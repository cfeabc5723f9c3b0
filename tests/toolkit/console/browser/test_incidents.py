"""Seven everyday incidents, each solved from the overview in at most six clicks.

There are 125,000 jobs, a worker, and 200 new jobs per second (a twentieth of both outside
`make soak`). A refused submission fails the test, like every error response that the page receives.
"""

import asyncio
import os
import re
from datetime import UTC, datetime, timedelta
from time import monotonic
from typing import Any

import pytest
from playwright.async_api import Locator, Page, expect

import awa
from tests.fixtures.site import Site
from tests.fixtures.steps import follow
from tests.fixtures.waiting import eventually
from tests.fixtures.watched import shoot, visit

pytestmark = pytest.mark.long

CLICKS_MAX = 6
HIDE_TAB = """(value) => {
  Object.defineProperty(document, "hidden", {value, configurable: true});
  document.dispatchEvent(new Event("visibilitychange"));
}"""
OPERATION_WAIT_MS = 120_000
# One round of new jobs, as (queue, kind, tag, jobs). Every selection of the operator keeps growing.
TRAFFIC = (
    ("mail", "send_mail", "customer:acme", 4),
    ("mail", "send_mail", "customer:globex", 4),
    ("search", "spam", "new", 4),
    ("reports", "report", "new", 4),
    ("billing", "charge", "new", 4),
    ("events", "track", "new", 20),
)


class Operator:
    """Uses the console and counts the clicks. Typing isn't counted."""

    def __init__(self, page: Page, site: Site, unit: int) -> None:
        self.page = page
        self.site = site
        self.unit = unit
        self.clicks = 0

    async def click(self, name: str, within: Locator | None = None) -> None:
        place, start = within or self.page, re.compile(f"^{name}")
        target = place.get_by_role("link", name=start).or_(place.get_by_role("button", name=start))
        self.clicks += 1
        await follow(self.page, target.first)

    async def choose(self, name: str) -> None:
        """Click an entry of the menu beside the heading."""
        self.clicks += 1
        await self.page.locator(".page-head [data-menu] > summary").click()
        await self.click(name)

    async def fill(self, name: str, text: str) -> None:
        await self.page.locator(f'input[name="{name}"]:visible').fill(text)

    async def submit(self, verb: str) -> None:
        """Confirm the preview, and wait until the title reports the end."""
        # A person takes a while to read the preview, and the customer keeps sending mails.
        await self.site.enqueue(50, queue="mail", kind="send_mail", tags=["customer:acme"])
        for label in await self.page.locator("label[for=f-typed]").all_inner_texts():
            await self.fill("typed", label.split()[1])
        await self.click(verb, self.page.locator("#go"))
        await self.page.evaluate(HIDE_TAB, True)
        await expect(self.page).to_have_title(re.compile("^✓ Completed"), timeout=OPERATION_WAIT_MS)
        await self.page.evaluate(HIDE_TAB, False)


async def send_mail(job: awa.Job[Any]) -> None:
    await asyncio.sleep(1)


async def charge(job: awa.Job[Any]) -> None:
    if job.id % 10:
        raise ConnectionError(f"gateway refused order 'o-{job.id}' after {job.id % 37} ms")
    raise awa.TerminalError(f"card {job.id} has expired")


async def track(job: awa.Job[Any]) -> None:
    pass


async def export(job: awa.Job[Any]) -> None:
    job.set_progress(40, "uploading")
    await asyncio.Event().wait()  # the slow line


async def set_up(site: Site, unit: int) -> None:
    for handler in send_mail, charge, track, export:
        site.client.task(dict, kind=handler.__name__)(handler)
    await site.enqueue(74 * unit - 301, queue="mail", kind="send_mail", tags=["customer:globex"])
    await site.enqueue(4 * unit, queue="mail", kind="send_mail", tags=["customer:acme"])
    await site.enqueue(40 * unit, queue="search", kind="index")
    await site.enqueue(2 * unit, queue="search", kind="spam")
    await site.enqueue(5 * unit, queue="reports", kind="report")
    await site.enqueue(300, queue="billing", kind="charge", max_attempts=1)
    await site.enqueue(1, queue="exports", kind="export")
    await site.work(("mail", 2), ("billing", 20), ("events", 20), ("exports", 1))
    moving = await site.client.move_queue("archive", filter={"kind": "index"}, reason="cleanup")
    await site.client.wait_batch_operation(moving["id"], timeout=OPERATION_WAIT_MS / 1000)
    all_failed = "SELECT count(*) = 300 FROM awa.jobs WHERE state = 'failed'"
    await eventually(lambda: value_of(site, all_failed))


async def produce(site: Site, unit: int) -> None:
    due_s = monotonic()
    while True:
        await asyncio.gather(
            *(
                site.enqueue(n, queue=queue, kind=kind, tags=[tag])
                for queue, kind, tag, n in TRAFFIC
            )
        )
        due_s += 200 / unit
        await asyncio.sleep(due_s - monotonic())


async def value_of(site: Site, query: str) -> Any:
    async with site.client.transaction() as tx:
        row = await tx.fetch_one(f"SELECT ({query}) AS value")
    assert row is not None
    return row["value"]


async def spread_of(site: Site, queue: str) -> timedelta:
    jobs = f"awa.jobs WHERE queue = '{queue}' AND state = 'scheduled'"
    spread: timedelta = await value_of(site, f"SELECT max(run_at) - min(run_at) FROM {jobs}")
    return spread


async def move_a_customer_ahead(user: Operator, site: Site) -> None:
    await user.click("mail")
    await user.click("Reprioritise all")
    await user.fill("q", "queue:mail tag:customer:acme")
    await user.page.locator('[name="set_priority.priority"]').select_option("1")
    user.clicks += 2  # open the list and choose
    await user.click("Preview")
    await user.submit("")
    assert await site.count(priority=1, tags=["customer:acme"]) >= 4 * user.unit
    assert await site.count(priority=1, tags=["customer:globex"]) == 0


async def retry_one_cause(user: Operator, site: Site) -> None:
    causes = user.page.locator(".causes > li")
    await expect(causes).to_contain_text(["gateway refused", "has expired"])
    await user.click("billing", causes.first)
    await user.fill("reason", "gateway is down")
    await user.click("Pause this queue")
    await expect(user.page.get_by_text("“gateway is down”")).to_be_visible()
    await shoot(user.page, "incident-failing-queue")
    billing = "SELECT count(*) FROM awa.jobs WHERE queue = 'billing'"
    await eventually(lambda: value_of(site, f"({billing} AND state = 'running') = 0"))
    # Jobs with attempts left become due during the pause.
    await eventually(lambda: value_of(site, f"{billing} AND state = 'available' AND attempt > 0"))
    refused = await value_of(site, f"{billing} AND errors -> -1 ->> 'error' ~ 'gateway'")
    expired = await site.count(queue="billing", state="failed") - 270
    await user.click("Retry…", causes.first)
    user.clicks += 1
    await user.page.locator("#options-retry > summary").click()
    await user.fill("retry.spread_seconds", "600")
    async with user.page.expect_navigation():
        await user.page.keyboard.press("Enter")
    await shoot(user.page, "incident-preview")
    await user.submit(f"Retry {refused:,} jobs")
    await expect(user.page.locator("[data-part=since]")).to_contain_text(f"{refused:,}")
    await expect(user.page.locator(".op-words").first).to_contain_text("gateway refused")
    await shoot(user.page, "incident-retried")
    assert await site.count(queue="billing", state="failed") == expired
    assert await spread_of(site, "billing") > timedelta(minutes=9)
    await user.click("Resume this queue")
    await expect(user.page.get_by_text("The queue billing is resumed.")).to_be_visible()
    await expect(user.page.get_by_role("button", name="Resume this queue")).to_have_count(0)


async def undo_a_move(user: Operator, site: Site) -> None:
    moving = (await site.client.list_batch_operations())[-1]
    await user.click("Bulk operations")
    await user.click(f"{40 * user.unit:,} jobs moved")
    await expect(user.page.locator("[data-part=head] strong")).to_have_text(moving["submitted_by"])
    await user.click("Undo this operation")
    await user.submit("")
    assert await site.count(queue="search", kind="index") == 40 * user.unit


async def cancel_a_kind(user: Operator, site: Site) -> None:
    await user.click("Kinds")
    await user.click("spam")
    await user.choose("Cancel all")
    await user.click("Preview")
    await user.submit("Cancel")
    assert await site.count(state="cancelled", kind="spam", tags=[]) == 2 * user.unit


async def postpone_to_tomorrow(user: Operator, site: Site) -> None:
    await user.click("reports")
    await user.choose("Reschedule all")
    await user.fill("reschedule.run_at", (datetime.now(UTC) + timedelta(days=1)).isoformat())
    await user.fill("reschedule.spread_seconds", "3600")
    await user.click("Preview")
    await user.submit("Reschedule")
    assert await site.count(queue="reports", state="scheduled", tags=[]) == 5 * user.unit
    assert timedelta(minutes=59) < await spread_of(site, "reports") <= timedelta(hours=1)


async def read_when_the_backlog_is_gone(user: Operator, site: Site) -> None:
    gone_at = await user.page.locator("#outlook time").get_attribute("datetime") or ""
    # The worker sends at most two mails per second.
    assert datetime.fromisoformat(gone_at) > datetime.now(UTC) + timedelta(seconds=10 * user.unit)
    await expect(user.page.locator("#outlook")).to_contain_text("search")
    await shoot(user.page, "incident-overview")


async def find_a_slow_job(user: Operator, site: Site) -> None:
    for name in "Jobs", "Running", "Running since":
        await user.click(name)
    await shoot(user.page, "incident-running")
    await user.click("export", user.page.locator("tbody tr").first)
    await user.click("(Show|Refresh) stack")  # the check for stalled queues may have taken one
    stack = user.page.get_by_label("Handler stack")
    await expect(stack).to_contain_text(f"process {os.getpid()}")
    await expect(stack.locator("strong")).to_contain_text("# the slow line")
    await shoot(user.page, "incident-stack")


@pytest.mark.slow
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("unit", [50, pytest.param(1_000, marks=pytest.mark.soak)])
async def test_everyday_incidents_take_at_most_six_clicks(
    site: Site, page: Page, unit: int
) -> None:
    await set_up(site, unit)
    async with asyncio.TaskGroup() as tasks:
        traffic = tasks.create_task(produce(site, unit))
        for incident in (
            move_a_customer_ahead,
            retry_one_cause,
            undo_a_move,
            cancel_a_kind,
            postpone_to_tomorrow,
            read_when_the_backlog_is_gone,
            find_a_slow_job,
        ):
            await visit(page, "")
            user = Operator(page, site, unit)
            await incident(user, site)
            assert user.clicks <= CLICKS_MAX, incident.__name__
        traffic.cancel()
