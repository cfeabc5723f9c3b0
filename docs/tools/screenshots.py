"""`make screenshots`: take the pictures of the console that the guides show. It needs Chromium.

The jobs are those of the guides, from `tests/docs/situations.py`. The overview's charts need
real traffic, so the command takes about five minutes. To renew only some pictures, name them:
`python -m docs.tools.screenshots preview rule`.
"""

import asyncio
import math
import sys
from collections.abc import Awaitable, Callable
from typing import Final
from urllib.parse import urlencode

from docs.tools.reference import ROOT
from playwright.async_api import Browser, async_playwright

import awa
from awa.embedded.temporary import memory_base, temporary_server
from awa.toolkit.console.time_axis import period_of
from awa.toolkit.history import DAY, series
from tests.docs import situations
from tests.fixtures.engine import World
from tests.fixtures.history import fill_week
from tests.fixtures.outage import fail_at
from tests.fixtures.site import site_of
from tests.fixtures.watched import launch, opened, visit

HEIGHT_PX: Final = 2000
TRAFFIC_S: Final = 250

Prepare = Callable[[awa.AsyncClient], Awaitable[str]]


async def console(client: awa.AsyncClient) -> str:
    """The overview, while invoices are sent and an operation moves a newsletter."""

    @client.task(queue="billing")
    async def send_invoice(job: awa.Job, order: int) -> awa.RetryAfter | None:
        return awa.RetryAfter(5) if job.id % 40 == 0 and job.attempt == 1 else None

    @client.task(queue="mail")
    async def send_newsletter(to: str) -> None:
        await asyncio.sleep(2)

    @client.task(queue="mail")
    async def reset_password(user: int) -> None: ...

    await client.start([("billing", 10), ("mail", 1), ("slow", 1)])
    for second in range(TRAFFIC_S):
        if second == TRAFFIC_S - 25:
            await situations.newsletter(client)
        if second == TRAFFIC_S - 20:
            await client.bulk.move_queue(
                {"kind": "send_newsletter"}, queue="slow", max_rows_per_second=40
            )
        orders = range(round(40 + 12 * math.sin(second / 45)))
        await send_invoice.enqueue_many(send_invoice.draft(order) for order in orders)
        await asyncio.sleep(1)
    return ""


async def history(client: awa.AsyncClient) -> str:
    """A day of a queue, in which an outage is selected."""
    async with client.connection() as conn:
        await fill_week(conn)
        steps = await series(conn, DAY, queue="email")
        spike = [step for step in steps if step["seconds"] and step["retried"] > step["completed"]]
        outage, world = period_of(spike), await World.on(conn)
        error = {"kind": "ConnectionError", "error": "refused", "at": outage.start.isoformat()}
        for jobs, delay_s in ((60, 3600), (570, 0)):  # still failing, and about to recover
            await world.enqueue(jobs, "email")
            claimed = await world.claim(jobs, "email")
            await world.finish(claimed, "retried", error=error, delay_s=delay_s)
        await world.promote()
        await world.finish(await world.claim(1000, "email"))
        for step in spike:
            await fail_at(world, step["at"], step["failed"])
            await world.enqueue(step["completed"], "email")
            while claimed := await world.claim(1000, "email"):
                await world.finish(claimed)
        await conn.execute("UPDATE awa.attempt_closures SET closed_at = %s", [outage.start])
        await conn.execute(
            """INSERT INTO awa.events (at, actor, action, subject, details)
               VALUES (%s, current_user, 'release.deployed', '1.5.0', '{}'),
                      (%s, current_user, 'release.deployed', '1.5.1', '{}')""",
            [outage.start, spike[-1]["at"]],
        )
    return f"queues/email?range=24h&{urlencode(outage.query)}"


async def preview(client: awa.AsyncClient) -> str:
    """The preview of a move."""

    @client.task(queue="mail")
    async def send_newsletter(to: str) -> None:
        await asyncio.sleep(15)  # longer than the picture takes

    await situations.newsletter(client)
    await situations.mail_settings(client)
    await client.set_queue_limits("slow", rate_limit=60, rate_period_seconds=60)
    await client.start([("mail", 1), ("slow", 1)])
    await situations.jobs(client, "1", "running")
    return "operations/new?q=kind:send_newsletter&check=1&op_kind=move_queue&move_queue.queue=slow"


async def rule(client: awa.AsyncClient) -> str:
    """A rule that holds a tenant's jobs."""
    await situations.leader(client)
    await situations.invoices(client)
    hold = await client.create_rule("hold", {}, {"tag": "tenant:acme"}, reason="wrong prices")
    await situations.held(client, "240")
    return f"rules/{hold['id']}"


async def workflow(client: awa.AsyncClient) -> str:
    """A workflow that waits for its children."""
    await situations.leader(client)
    await situations.order(client)
    (job,) = await client.list_jobs(kind="fulfil")
    return f"jobs/{job.id}"


# Each function creates the jobs and returns the path of the page. A picture shows an element in a
# window of this width, down to this height at most.
PICTURES: dict[Prepare, tuple[str, int, int]] = {
    workflow: ("body", 1100, 430),
    preview: ("#check", 1100, HEIGHT_PX),
    rule: ("body", 1100, 520),
    history: ("#history", 1100, HEIGHT_PX),
    console: ("body", 1100, 1047),
}


async def take(browser: Browser, database_url: str, prepare: Prepare) -> None:
    """Save one picture in docs/images."""
    async with site_of(database_url) as site, opened(browser, site.url) as watched:
        page = watched.page
        await page.context.add_cookies(
            [{"name": name, "value": text, "url": site.url} for name, text in site.cookies.items()]
        )
        element, width, height = PICTURES[prepare]
        await page.set_viewport_size({"width": width, "height": HEIGHT_PX})
        await visit(page, await prepare(site.client))
        await page.evaluate("document.fonts.ready")
        await page.get_by_text("Connecting", exact=True).wait_for(state="hidden")
        path = ROOT / f"docs/images/{prepare.__name__}.png"
        box = await page.locator(element).bounding_box()
        await page.screenshot(path=path, clip={**box, "height": min(height, box["height"])})


async def main(database_url: str, prepare: Prepare) -> None:
    """Create the schema, and start a browser."""
    async with awa.AsyncClient(database_url) as client, async_playwright() as playwright:
        await client.migrate()
        browser = await launch(playwright)
        await take(browser, database_url, prepare)
        await browser.close()


if __name__ == "__main__":
    for picture in PICTURES:
        if sys.argv[1:] and picture.__name__ not in sys.argv[1:]:
            continue
        with temporary_server(base=memory_base()) as server:
            asyncio.run(main(server.url(), picture))
