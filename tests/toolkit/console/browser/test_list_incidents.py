"""Two incidents on a live queue: cancel the orders of a spreadsheet, and copy jobs elsewhere."""

import asyncio
import csv
import re
from pathlib import Path
from typing import Any

import psycopg
import pytest
from playwright.async_api import Locator, Page, expect

import awa as package
from tests.fixtures.commands import Awa, Ran
from tests.fixtures.site import Site, site_of
from tests.fixtures.steps import all_accounted_for, follow
from tests.fixtures.watched import shoot, visit

pytestmark = pytest.mark.long

ORDERS = range(100_001, 103_001)
WITHOUT_JOB = [str(order) for order in ORDERS[-12:]]
WIDER_THAN_WINDOW = "document.documentElement.scrollWidth > innerWidth"
PASTE = """(field, text) => {
  const clipboardData = new DataTransfer();
  clipboardData.setData("text", text);
  field.dispatchEvent(new ClipboardEvent("paste", {clipboardData, cancelable: true}));
}"""


async def ship(job: package.Job[Any]) -> None:
    await asyncio.sleep(0.2)


async def set_up(site: Site) -> None:
    """Enqueue the listed orders behind others, which a worker is shipping."""
    site.client.task(dict, kind="ship")(ship)
    others = [{"order_id": order} for order in range(1, 1_001)]
    listed = [{"order_id": order if order % 2 else str(order)} for order in ORDERS[:-12]]
    await site.client.insert_many(others + listed, kind="ship", queue="shipping")
    await site.work(("shipping", 1))
    rows = [f"Customer {order};{order};19,90" for order in ORDERS]
    lines = ["\ufeffOrders to cancel;;", "Customer;Order ID;Total", *rows]
    await asyncio.to_thread(Path("orders.csv").write_text, "\r\n".join(lines), "utf-8")


async def check_cancelled(site: Site, report: str) -> None:
    assert await site.count(state="cancelled") == len(ORDERS) - 12
    assert list(csv.reader(report.splitlines()))[1:] == [[one, "no_job"] for one in WITHOUT_JOB]


async def download(page: Page, link: Locator, name: str) -> str:
    async with page.expect_download() as started:
        await link.click()
    await (await started.value).save_as(name)
    return await asyncio.to_thread(Path(name).read_text)


async def succeeded(awa: Awa, *words: str) -> Ran:
    ran = await asyncio.to_thread(awa, *words)
    assert ran.code == 0, ran.err
    return ran


async def test_the_command_line_cancels_the_orders_of_a_spreadsheet(
    database_url: str, awa: Awa
) -> None:
    async with site_of(database_url) as site:
        await set_up(site)
        options = ["--values-from", "orders.csv", "--arg", "order_id", "--yes", "--watch"]
        ran = await succeeded(awa, "bulk", "cancel", "kind:ship", *options)
        assert "No job for 12 values" in ran.out
        (operation,) = await site.client.list_batch_operations()
        report = await succeeded(awa, "batch-ops", "unmatched", str(operation["id"])[:8])
        await check_cancelled(site, report.out)


@pytest.mark.usefixtures("no_context")
async def test_the_console_cancels_the_orders_of_a_spreadsheet(site: Site, page: Page) -> None:
    await set_up(site)
    await visit(page, "operations/new")
    await page.locator("#q").fill("kind:ship")
    await page.get_by_text("Select by a list").click()
    await page.get_by_label("Upload a CSV").set_input_files("orders.csv")
    await page.get_by_label("Argument (empty").fill("order_id")
    await shoot(page, "list-upload")
    await follow(page, page.get_by_role("button", name="Use this list"))
    await expect(page.locator("#q")).to_have_value(re.compile("^kind:ship list:order_id=3000-"))
    await expect(page.locator("mark").first).to_have_text("100001")
    await shoot(page, "list-read")
    await page.locator("[name=op_kind][value=cancel]").check()
    await follow(page, page.get_by_role("button", name="Preview"))
    await expect(page.locator("#check")).to_contain_text("No job for 12 values")
    await shoot(page, "list-preview")
    link = page.get_by_role("link", name="Download unmatched values")
    foreseen = await download(page, link, "foreseen.csv")
    await page.locator("[name=typed]").fill("2988")
    await follow(page, page.locator("#go").get_by_role("button", name="Cancel 2,988"))
    await all_accounted_for(page, "2,988")
    await follow(page, page.get_by_role("link", name="Show unmatched values"))
    await shoot(page, "list-unmatched")
    assert await download(page, link, "unmatched.csv") == foreseen
    await check_cancelled(site, foreseen)


async def test_pasted_ids_do_not_overflow_the_page(site: Site, page: Page) -> None:
    await site.enqueue(20)
    ids = [str(job_id) for job_id in range(1, 3_001)]
    for separator in " ,":
        await visit(page, f"operations/new?q={separator.join(ids)}")
        await expect(page.get_by_role("alert").locator("p")).to_have_count(2)
    await visit(page, f"jobs?q=id:{','.join(ids)}")
    await shoot(page, "list-jobs")
    assert not await page.evaluate(WIDER_THAN_WINDOW)
    await visit(page, f"operations/new?check=1&op_kind=cancel&q=id:{','.join(ids[:1_200])}")
    await expect(page.locator("#check")).to_contain_text("No job for 1,180 ids")
    await shoot(page, "list-ids")
    assert not await page.evaluate(WIDER_THAN_WINDOW)
    await page.locator("#q").evaluate(PASTE, "\n".join(ids))
    await follow(page, page.get_by_role("button", name="Preview"))
    await expect(page.locator("#which")).to_contain_text(
        re.compile("3,000 given ids.*20 jobs", re.S)
    )
    assert not await page.evaluate(WIDER_THAN_WINDOW)


async def check_copied(bare: Awa, url: str) -> None:
    await succeeded(bare, "--database-url", url, "enqueue", "--file", "jobs.ndjson")
    async with await psycopg.AsyncConnection.connect(url) as conn:
        jobs = await conn.execute(
            "SELECT args, concurrency_key FROM awa.deferred_jobs ORDER BY job_id"
        )
        assert await jobs.fetchall() == [({"n": n, "token": "t"}, "acme") for n in range(500)]


async def add_invoices(site: Site) -> None:
    await set_up(site)
    await site.client.insert_many(
        [{"n": n, "token": "t"} for n in range(500)],
        kind="invoice",
        run_at="2100-01-01T00:00:00Z",
        concurrency_key="acme",
    )


async def test_the_command_line_copies_jobs_to_another_database(
    database_url: str, second_url: str, awa: Awa, bare: Awa
) -> None:
    async with site_of(database_url) as site:
        await add_invoices(site)
        await succeeded(awa, "job", "export", "kind:invoice", "--output", "jobs.ndjson")
    await check_copied(bare, second_url)


async def test_the_console_exports_jobs_for_another_database(
    site: Site, page: Page, second_url: str, bare: Awa
) -> None:
    await add_invoices(site)
    await visit(page, "jobs?q=kind:invoice")
    await page.get_by_text("Export", exact=True).click()
    await shoot(page, "list-export")
    await download(page, page.get_by_role("link", name="JSON lines", exact=True), "hidden.ndjson")
    load = ["--database-url", second_url, "enqueue", "--file", "hidden.ndjson"]
    assert "hidden" in (await asyncio.to_thread(bare, *load)).err.replace("hidden.ndjson", "")
    await download(page, page.get_by_role("link", name="JSON lines with"), "jobs.ndjson")
    await check_copied(bare, second_url)
