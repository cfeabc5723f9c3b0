"""Two incidents, each solved in at most four steps in the console and on the command line: a bug
has enqueued every job twice, and a deploy has renamed a task.

A step is a page that the operator fills in, or a command.
"""

import asyncio
import re
import shlex

import pytest
from playwright.async_api import Page, expect

from awa.apps.worker.attempts import unknown_kinds
from tests.fixtures.site import Site
from tests.fixtures.steps import COMPLETED, follow, submit_button
from tests.fixtures.waiting import eventually
from tests.fixtures.watched import shoot, visit

PRODUCTS = 6
END_WAIT_MS = 120_000


@pytest.fixture(autouse=True)
def _returned_jobs_stay(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep the worker from claiming a job of the old kind again while a preview counts it."""
    monkeypatch.setattr(unknown_kinds, "DELAY_MIN_S", 3600.0)
    monkeypatch.setattr(unknown_kinds, "DELAY_MAX_S", 3600.0)


async def plant_duplicates(site: Site) -> None:
    calls = [{"product": product} for product in range(PRODUCTS)]
    await site.client.insert_many(calls * 2, kind="reindex", queue="search")
    await site.work()


async def check_one_job_per_product(site: Site) -> None:
    left = await site.client.list_jobs(state="available")
    assert sorted(job.args["product"] for job in left) == list(range(PRODUCTS))


async def plant_renamed_task(site: Site) -> None:
    @site.client.task(kind="send_invoice", queue="billing")
    async def send_invoice(order: int) -> None: ...

    await site.client.insert_many([{"order": n} for n in range(3)], kind="invoice", queue="billing")
    await site.work(("billing", 3))
    await count_reaches(site, 3, state="scheduled")


async def count_reaches(site: Site, jobs: int, **columns: str) -> None:
    async def is_reached() -> bool:
        return await site.count(**columns) == jobs

    await eventually(is_reached)


async def preview_and_submit(page: Page, name: str, jobs: int) -> None:
    await follow(page, page.locator("[name=check]"))
    await shoot(page, f"{name}-preview")
    await follow(page, submit_button(page, f"{jobs} jobs"))
    await expect(page.locator(COMPLETED)).to_be_visible(timeout=END_WAIT_MS)
    await shoot(page, name)


async def test_command_line_removes_duplicates(site: Site, awa) -> None:
    await plant_duplicates(site)
    words = shlex.split("bulk dedupe kind:reindex --per arg:product --yes --watch")
    ran = await asyncio.to_thread(awa, *words)
    assert (ran.code, f"{PRODUCTS} jobs" in ran.out) == (0, True)
    await check_one_job_per_product(site)


async def test_command_line_repairs_a_renamed_kind_as_the_doctor_advises(site: Site, awa) -> None:
    await plant_renamed_task(site)
    report = await asyncio.to_thread(awa, "doctor")
    assert "awa bulk set-kind" in " ".join(report.out.split())
    (kind,) = re.findall(r"No worker knows this kind: (\S+)", report.out)
    words = ["bulk", "set-kind", f"kind:{kind}", "--to", "send_invoice"]
    assert (await asyncio.to_thread(awa, *words, "--yes", "--watch")).code == 0
    await count_reaches(site, 3, state="completed", kind="send_invoice")


@pytest.mark.long
async def test_console_removes_duplicates(site: Site, page: Page) -> None:
    await plant_duplicates(site)
    await visit(page, "operations/new")
    await page.locator("[name=q]:visible").last.fill("kind:reindex")
    await page.locator("[name=op_kind][value=dedupe]").check()
    await page.locator("[name='dedupe.per']").fill("arg:product")
    await preview_and_submit(page, "dedupe", PRODUCTS)
    await check_one_job_per_product(site)


@pytest.mark.long
async def test_console_repairs_a_renamed_kind_from_its_finding(site: Site, page: Page) -> None:
    await plant_renamed_task(site)
    await visit(page, "")
    finding = page.locator("details", has=page.locator("a[href*='op_kind=set_kind']")).last
    await finding.evaluate("details => details.open = true")
    await follow(page, finding.locator("a[href*='op_kind=set_kind']"))
    await page.locator("[name='set_kind.kind']").fill("send_invoice")
    await preview_and_submit(page, "set-kind", 3)
    await count_reaches(site, 3, state="completed", kind="send_invoice")
