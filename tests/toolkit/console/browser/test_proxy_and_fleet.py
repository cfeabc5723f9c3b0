"""The console behind a reverse proxy with a prefix, and the console of a fleet."""

import asyncio
import json
from contextlib import asynccontextmanager, closing
from urllib.parse import urlsplit

import pytest
from playwright.async_api import expect

import awa
from tests.fixtures.site import site_of
from tests.fixtures.steps import DONE, button_to, follow
from tests.fixtures.watched import opened, visit

pytestmark = pytest.mark.long

PREFIX = "/ops/awa"


async def pipe(reader, writer):
    with closing(writer):
        while data := await reader.read(65_536):
            writer.write(data)


@asynccontextmanager
async def proxy_to(port, *, removes_prefix):
    """Forward the requests below the prefix, one for each connection. Others get status 404."""

    async def forward(reader, writer):
        with closing(writer):
            line = await reader.readline()
            if f" {PREFIX}/".encode() not in line:
                writer.write(b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n")
                return
            if removes_prefix:
                line = line.replace(PREFIX.encode(), b"", 1)
            head = await reader.readuntil(b"\r\n\r\n")
            responses, requests = await asyncio.open_connection("127.0.0.1", port)
            requests.write(line + head.replace(b"Connection: keep-alive", b"Connection: close"))
            await asyncio.gather(pipe(reader, requests), pipe(responses, writer))

    async with await asyncio.start_server(forward, "127.0.0.1", 0) as server:
        yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}{PREFIX}/"


@pytest.mark.parametrize("removes_prefix", [True, False])
async def test_login_events_updates_and_forms_pass_a_proxy(
    chromium, database_url, start, removes_prefix
):
    started = json.loads(start("--json", "serve", "--port", "0", "--root-path", PREFIX).line())
    async with (
        awa.AsyncClient(database_url) as client,
        proxy_to(urlsplit(started["url"]).port, removes_prefix=removes_prefix) as url,
        opened(chromium, url) as watched,
    ):
        page = watched.page
        job = await client.insert({}, kind="send_email")
        await visit(page, f"login?token={started['token']}")
        await expect(page.locator("[data-live-words]")).to_have_text("Live")

        await visit(page, f"jobs/{job.id}")
        await page.get_by_label("Queue", exact=True).fill("bulk")
        await follow(page, button_to(page, "move"))
        await expect(page.locator(DONE)).to_contain_text("bulk")
        assert page.url == f"{url}jobs/{job.id}"

        await client.cancel(job.id)
        await expect(page.get_by_role("heading", level=1)).to_contain_text("cancelled")


async def test_open_page_of_a_fleet_follows_its_databases(two, open_page):
    async with site_of(two.urls["eu"], fleet=two.urls) as site:
        page = (await open_page(site)).page
        await visit(page, "queues")
        two.value("us", "SELECT awa.enqueue('send', '{}', 'invoices')")
        queue = page.get_by_role("rowheader", name="invoices", exact=True)
        await expect(queue).to_be_visible()

        gap = page.get_by_text("us is missing from this page")
        with two.down("us"):
            await expect(gap).to_be_visible()
            await expect(queue).to_have_count(0)
        await expect(gap).to_have_count(0)
        await expect(queue).to_be_visible()


async def test_form_in_one_database_of_a_fleet_changes_only_that_one(two, open_page):
    async with site_of(two.urls["eu"], fleet=two.urls) as site:
        page = (await open_page(site)).page
        await visit(page, "db/us/jobs/1")
        await page.get_by_label("Queue", exact=True).fill("bulk")
        await follow(page, button_to(page, "move"))
        assert page.url == f"{site.url}db/us/jobs/1"
    assert two.counts("jobs WHERE queue = 'bulk'") == [0, 1]
