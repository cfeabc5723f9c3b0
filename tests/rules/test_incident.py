"""An operator stops one kind in a shared queue while producers and workers run."""

import asyncio
import json
import os
import sys
from collections import Counter
from contextlib import asynccontextmanager

import pytest
from playwright.async_api import expect

from tests.fixtures.commands import with_limits
from tests.fixtures.steps import DONE, button_to, follow
from tests.fixtures.waiting import eventually
from tests.fixtures.watched import visit

pytestmark = pytest.mark.long

CONFIRM = "awa.core.engine.confirm.CONFIRM_MAX_S"


class Traffic:
    """Invoices and mails in one queue, with the number of times that each has started."""

    def __init__(self, client):
        self.enqueued = Counter()
        self.started = {"send_invoice": Counter(), "send_mail": Counter()}
        self._tasks = {kind: self._task(client, kind) for kind in self.started}

    def _task(self, client, kind):
        async def run(number: int) -> None:
            self.started[kind][number] += 1
            await asyncio.sleep(0.005)

        return client.task(kind=kind, queue="shared")(run)

    @asynccontextmanager
    async def flowing(self):
        stop = asyncio.Event()

        async def produce():
            while not stop.is_set():
                for kind, task in self._tasks.items():
                    await task.enqueue(self.enqueued[kind])
                    self.enqueued[kind] += 1
                await asyncio.sleep(0.02)

        producer = asyncio.create_task(produce())
        try:
            await self.more_mails_start()
            yield
        finally:
            stop.set()
            await producer
        await eventually(self._all_have_started, invariant=True)
        assert {times for kind in self.started.values() for times in kind.values()} == {1}

    async def more_mails_start(self):
        wanted = self.enqueued["send_mail"] + 20

        async def has_started():
            return wanted in self.started["send_mail"]

        await eventually(has_started)

    async def no_invoice_starts(self):
        before = self.started["send_invoice"].total()
        await self.more_mails_start()
        assert self.started["send_invoice"].total() == before < self.enqueued["send_invoice"]

    async def _all_have_started(self):
        return all(len(self.started[kind]) == jobs for kind, jobs in self.enqueued.items())


async def test_kind_is_stopped_in_four_steps_and_released_in_the_console(
    site, open_page, monkeypatch
):
    monkeypatch.setattr(CONFIRM, 60.0)
    traffic = Traffic(site.client)
    await site.work(("shared", 4))
    page = (await open_page(site)).page
    async with traffic.flowing():
        await visit(page, "")
        await follow(page, page.locator('.nav a[href$="/queues"]'))
        await follow(page, page.locator('main a[href$="/queues/shared"]').first)
        await follow(page, page.get_by_role("link", name="Hold the kind send_invoice").first)
        await follow(page, button_to(page.locator("#check"), "rules/new"))
        await expect(page.locator(DONE)).to_be_visible()
        await traffic.no_invoice_starts()
        await follow(page, button_to(page, "end"))


async def test_preview_cant_be_confirmed_after_the_form_has_changed(site, open_page):
    page = (await open_page(site)).page
    await visit(page, "rules/new?q=kind:mail&action=limit&limit.max_running=2&check=1")
    await expect(page.locator("#go")).to_be_visible()
    await page.locator('#rule [name="limit.max_running"]').fill("1")
    await expect(page.locator("#go")).to_have_count(0)


async def test_kind_is_stopped_and_released_on_the_command_line(site):
    async def awa(*words):
        command = ("-m", "awa", "--database-url", site.database_url, "--json", "rule", *words)
        process = await asyncio.create_subprocess_exec(
            sys.executable,
            *command,
            stdout=asyncio.subprocess.PIPE,
            env=os.environ | with_limits({CONFIRM: 60.0}),
        )
        return json.loads((await process.communicate())[0])

    traffic = Traffic(site.client)
    await site.work(("shared", 4))
    async with traffic.flowing():
        rule = await awa("hold", "kind:send_invoice", "--reason", "bad deploy", "--yes")
        await traffic.no_invoice_starts()
        assert (await awa("end", rule["id"]))["affected"] > 0
