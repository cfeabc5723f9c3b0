"""Three incidents on a live queue, each solved in the console and with the command line: a wrong
bucket name, two hours of jobs that must run again, and a customer who has to be erased.
"""

import asyncio
import re
import sys
from typing import Any

import pytest
from playwright.async_api import Page, expect

import awa
from awa.toolkit.console.pages import TYPED_ABOVE_JOBS
from tests.fixtures.site import Site
from tests.fixtures.steps import follow
from tests.fixtures.waiting import eventually
from tests.fixtures.watched import shoot, visit

pytestmark = pytest.mark.long

END_WAIT_MS = 120_000


class Console:
    """Submits operations in the browser."""

    def __init__(self, page: Page) -> None:
        self.page = page

    async def bulk(self, kind: str, search: str, **fields: str) -> None:
        await visit(self.page, "operations/new")
        await self.page.locator("[name=q]:visible").last.fill(search)
        await self.page.locator(f"[name=op_kind][value={kind}]").check()
        for name, text in fields.items():
            await self.page.locator(f"[name='{kind}.{name}']").fill(text)
        await follow(self.page, self.page.locator("[name=check]"))
        await self._submit(kind)

    async def undo(self, operation_id: object) -> None:
        await visit(self.page, f"operations/{operation_id}/undo")
        await self._submit("undo")

    async def _submit(self, name: str) -> None:
        await shoot(self.page, f"repair-{name}-preview")
        for label in await self.page.locator("label[for=f-typed]").all_inner_texts():
            await self.page.locator("[name=typed]").fill(label.split()[1])
        await follow(self.page, self.page.locator("#go button").last)
        head = self.page.locator("[data-part=head] .badge.completed")
        await expect(head).to_be_visible(timeout=END_WAIT_MS)
        await shoot(self.page, f"repair-{name}")


class CommandLine:
    """Submits operations with `awa`."""

    def __init__(self, site: Site) -> None:
        self.site = site

    async def bulk(self, kind: str, search: str, **fields: str) -> None:
        options = [f"--{name}={text}" for name, text in fields.items()]
        await self._run("bulk", kind.replace("_", "-"), search, *options)

    async def undo(self, operation_id: object) -> None:
        await self._run("batch-ops", "undo", str(operation_id))

    async def _run(self, *words: str) -> None:
        command = (
            "-m",
            "awa",
            "--database-url",
            self.site.database_url,
            *words,
            "--yes",
            "--watch",
        )
        process = await asyncio.create_subprocess_exec(
            sys.executable, *command, stdout=-1, stderr=-2
        )
        output, _ = await process.communicate()
        assert process.returncode == 0, output.decode()


async def solve(site: Site, operator: Console | CommandLine, jobs: int) -> None:
    @site.client.task(dict, kind="upload")
    async def upload(job: awa.Job[dict[str, Any]]) -> None:
        if job.args["bucket"] != "invoices":
            raise awa.TerminalError(f"no bucket {job.args['bucket']}")

    async def count_reaches(expected: int, **columns: str) -> None:
        async def is_reached() -> bool:
            return await site.count(**columns) == expected

        await eventually(is_reached)

    half = jobs // 2
    for queue, customer in (("live", 1), ("backlog", 2)):
        args = {"bucket": "invocies", "customer": customer}
        await site.enqueue(half, kind="upload", queue=queue, args=args)
    await site.work(("live", 20))
    await count_reaches(half, state="failed")

    await operator.bulk("edit_args", "kind:upload", set="bucket=invoice")
    await operator.undo((await site.client.list_batch_operations())[0]["id"])
    await operator.bulk("edit_args", "in:bucket=invocies", set="bucket=invoices")
    assert (await site.client.list_batch_operations())[0]["processed"] == jobs
    await operator.bulk("retry", "state:failed")
    await count_reaches(half, state="completed")

    await operator.bulk("rerun", "kind:upload ended:<2h")
    await count_reaches(jobs, state="completed")

    await operator.bulk("erase", 'args:{"customer":1}')
    assert (await site.count(), await site.count(queue="backlog")) == (half, half)


@pytest.mark.slow
async def test_repair_with_a_paced_retry_takes_ten_actions(site: Site, page: Page) -> None:
    @site.client.task(dict, kind="upload")
    async def upload(job: awa.Job[dict[str, Any]]) -> None:
        if job.args["bucket"] != "invoices":
            raise awa.TerminalError("HTTP 404")

    async def count_reaches(state: str) -> None:
        async def is_reached() -> bool:
            return await site.count(state=state) == jobs

        await eventually(is_reached)

    jobs = TYPED_ABOVE_JOBS + 1  # so that both confirmations take an action more
    await site.enqueue(jobs, kind="upload", queue="live", args={"bucket": "invocies"})
    await site.work(("live", 50))
    await count_reaches("failed")
    await visit(page, "")

    cause = page.locator(".causes li").first
    await cause.locator("summary").click()  # 1
    await shoot(page, "repair-menu")
    await follow(page, cause.locator("a[href*=edit_args]"))  # 2
    await page.locator("[name='edit_args.set']").fill("bucket=invoices")  # 3
    await follow(page, page.locator("button[name=check]"))  # 4
    await page.locator("[name=typed]").fill(str(jobs))  # 5
    await follow(page, page.locator("#go button").last)  # 6
    await page.locator("#retry [name='retry.spread_seconds']").fill("2s", timeout=END_WAIT_MS)  # 7
    await shoot(page, "repair-result")
    await follow(page, page.locator("#retry button"))  # 8
    await page.locator("[name=typed]").fill(str(jobs))  # 9
    await follow(page, page.locator("#go button").last)  # 10

    await count_reaches("completed")
    assert (await site.client.list_batch_operations())[0]["spec"] == {"spread_seconds": 2}


SIZES = pytest.mark.parametrize("jobs", [200, pytest.param(10_000, marks=pytest.mark.soak)])


@SIZES
@pytest.mark.slow
async def test_incidents_in_the_console(site: Site, page: Page, jobs: int) -> None:
    await solve(site, Console(page), jobs)
    await expect(page.locator("h1")).to_have_text(re.compile(rf"{jobs:,} jobs erased"))


@SIZES
@pytest.mark.slow
async def test_incidents_with_the_command_line(site: Site, jobs: int) -> None:
    await solve(site, CommandLine(site), jobs)
