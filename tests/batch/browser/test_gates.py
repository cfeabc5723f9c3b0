"""A retry with a trial, and a purge with a second approver, while a worker runs."""

import asyncio
import re
from collections.abc import Callable
from typing import Any

import pytest
from playwright.async_api import Page, expect

import awa
from tests.fixtures.browser import OpenPage
from tests.fixtures.commands import Awa, Ran
from tests.fixtures.site import Site, site_of
from tests.fixtures.steps import follow, log_in
from tests.fixtures.waiting import eventually
from tests.fixtures.watched import shoot, visit

pytestmark = pytest.mark.long

SIZES = [300, pytest.param(20_000, marks=pytest.mark.soak)]
WAIT_MS = 120_000


async def fail_jobs(site: Site, jobs: int) -> Callable[[], None]:
    """Let jobs fail, and return a function that repairs their cause."""
    problems = ["gateway is down"]

    async def charge(job: awa.Job[Any]) -> None:
        if problems:
            raise awa.TerminalError(problems[0])

    site.client.task(dict, kind="charge")(charge)
    await site.enqueue(jobs, queue="billing", kind="charge")
    await site.work(("billing", 50))
    await until_failed(site, jobs)
    return problems.clear


async def until_failed(site: Site, jobs: int) -> None:
    async def all_failed() -> bool:
        return await site.count(state="failed") == jobs

    await eventually(all_failed)


async def submit(page: Page, op_kind: str, **fields: str) -> None:
    await visit(page, f"operations/new?check=1&op_kind={op_kind}&q=queue:billing")
    await page.locator("#pace > summary").click()
    for label in await page.locator("label[for=f-typed]").all_inner_texts():
        fields["typed"] = label.split()[1]
    for name, text in fields.items():
        await page.locator(f"#go [name={name}]").fill(text)
    await shoot(page, f"gates-{op_kind}-form")
    await follow(page, page.locator("#go button"))


@pytest.mark.parametrize("jobs", SIZES)
async def test_retry_with_a_trial_that_fails_and_one_that_passes(
    site: Site, page: Page, awa: Awa, jobs: int
) -> None:
    async def command(*words: str) -> Ran:
        return await asyncio.to_thread(awa, "batch-ops", *words)

    repair = await fail_jobs(site, jobs)
    retry = ("submit", "--op-kind", "retry", "--filter", '{"queue": "billing"}', "--yes", "--watch")
    ran = await command(*retry, "--trial", "50", "--min-success", "90%")
    assert (ran.code, "gateway is down" in ran.out, "trial" in ran.err) == (1, True, True)
    (paused,) = await site.client.list_batch_operations()
    assert (paused["state"], paused["processed"]) == ("paused", 50)
    assert "gateway is down" in (await command("show", str(paused["id"])[:8])).out
    await command("cancel", str(paused["id"])[:8])
    await until_failed(site, jobs)  # a job that fails after the preview would outdate it

    await submit(page, "retry", trial="50")
    await expect(page.locator("[data-part=gates]")).to_contain_text("stopped", timeout=WAIT_MS)
    await expect(page.locator("[data-part=since]")).to_contain_text("gateway", timeout=WAIT_MS)
    await shoot(page, "gates-trial-failed")
    await page.locator("#cancel summary").click()
    await follow(page, page.locator("#cancel button"))
    await until_failed(site, jobs)

    repair()
    assert (await command(*retry, "--trial", "10", "--max-jobs", "100")).code == 0
    await submit(page, "retry", trial="50")
    await expect(page.locator("[data-part=gates]")).to_contain_text("passed", timeout=WAIT_MS)
    await expect(page).to_have_title(re.compile("Completed"), timeout=WAIT_MS)
    assert await site.count(state="failed") == 0


async def test_purge_with_a_second_approver(
    database_url: str, open_page: OpenPage, awa: Awa
) -> None:
    async def command(*words: str) -> Ran:
        return await asyncio.to_thread(awa, *words)

    async with site_of(database_url, tokens=True) as site:
        await site.client.set_dlq("billing", True)
        await fail_jobs(site, 30)
        assert "can't be undone" in (await command("batch-ops", "policy", "--irreversible")).out
        page = (await open_page(site)).page
        await visit(page, "login")
        await log_in(page, "admin")
        approve = page.get_by_role("button", name="Approve this operation")

        await submit(page, "purge_dlq", reason="test data")
        await expect(page.locator("[data-part=gates]")).to_contain_text("You submitted")
        await expect(approve).to_have_count(0)
        assert "waits for an approval" in (await command("doctor")).out
        assert (await command("batch-ops", "reject", page.url.split("/")[-1][:8])).code == 0

        discard = ("bulk", "discard", "queue:billing", "--dead-letters", "only", "--yes")
        wanted = (await command("--json", *discard)).document["id"]
        assert (await command("batch-ops", "approve", wanted)).code == 4
        assert await site.count(state="failed") == 30
        await visit(page, f"operations/{wanted}")
        await shoot(page, "gates-approval")
        await follow(page, approve)
        await expect(page).to_have_title(re.compile("Completed"), timeout=WAIT_MS)
        assert await site.count(state="failed") == 0

        await submit_and_approve_by_command(page, site, command)


async def submit_and_approve_by_command(page: Page, site: Site, command: Any) -> None:
    await site.enqueue(1, queue="billing", kind="charge")
    await eventually(lambda: site.count(state="failed"))
    await submit(page, "purge_dlq")
    ran = await command("batch-ops", "approve", page.url.split("/")[-1][:8], "--watch")
    assert (ran.code, "Approved by" in ran.out) == (0, True), ran.err
