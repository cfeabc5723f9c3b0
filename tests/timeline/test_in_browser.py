"""After an incident, an operator exports its timeline from the console."""

import csv

from playwright.async_api import expect

from tests.fixtures.steps import follow
from tests.fixtures.watched import visit


async def test_filtered_timeline_is_exported(site, page, tmp_path):
    await site.enqueue(3, queue="email")
    await site.client.pause_queue("email", reason="provider is down")
    await site.client.pause_queue("reports")
    await site.client.drain_queue("email", reason="duplicates")

    await visit(page, "")
    await follow(page, page.locator('.nav a[href$="/timeline"]'))
    await page.locator("[name=queue]").fill("email")
    await follow(page, page.locator("form[role=search] button"))
    await expect(page.locator("tbody tr")).to_have_count(3)
    async with page.expect_download() as started:
        await page.locator('a[href*="export.csv"]').click()
    await (await started.value).save_as(tmp_path / "events.csv")

    rows = csv.DictReader((tmp_path / "events.csv").read_text().splitlines())
    assert [(row["action"], row["reason"]) for row in rows] == [
        ("operation.completed", ""),
        ("operation.submitted", "duplicates"),
        ("queue.paused", "provider is down"),
    ]
