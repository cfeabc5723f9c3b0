"""Text from jobs is never interpreted as HTML, wherever a page shows it."""

from typing import Any, Final
from urllib.parse import quote

import pytest
from playwright.async_api import Page, expect

import awa
from tests.fixtures.browser import OpenPage
from tests.fixtures.site import Site
from tests.fixtures.waiting import eventually
from tests.fixtures.watched import visit

HOSTILE: Final = (
    """<img src=x onerror="window.hit=1"><script>window.hit=1</script>"'><svg onload=window.hit=1>{{7*7}}{% raw %}${1}""",
    "javascript:window.hit=1//../..?x=1#y",
)


async def create_texts(site: Site, text: str) -> dict[str, Any]:
    """Create a failed job, a waiting job and an operation that contain the text everywhere
    possible.
    """

    @site.client.task(dict, kind="fails", queue="broken")
    async def fail(_job: awa.Job[Any]) -> None:
        raise awa.TerminalError(text)

    waiting = await site.client.insert(
        {text: [text, {text: text}]},
        kind=text,
        queue=text,
        tags=[text, "tag"],
        metadata={text: text},
    )
    failed = await site.client.insert({"a": text}, kind="fails", queue="broken", tags=[text])
    await site.client.pause_queue(text, paused_by=text)
    await site.work(("broken", 2))
    await eventually(lambda: site.count(state="failed"))
    row = await site.client.submit_batch_operation(
        "set_priority", {"priority": 1}, {"queue": text, "tag": text, "kind": text}, reason=text
    )
    await site.client.wait_batch_operation(row["id"], timeout=60)
    return {"waiting": waiting.id, "failed": failed.id, "operation": row["id"]}


async def stays_text(page: Page, text: str, *, shown: bool) -> None:
    """Check that the text created no element, ran no script, and is shown unchanged."""
    assert await page.evaluate("window.hit") is None
    assert await page.locator("img[src=x], main svg[onload], script:not([src])").count() == 0
    links: list[str] = await page.locator("a").evaluate_all(
        "all => all.map((link) => new URL(link.getAttribute('href'), document.baseURI).protocol)"
    )
    assert set(links) <= {"http:"}
    if shown:
        words = await page.locator("main").inner_text()
        values = await page.locator("main input").evaluate_all("all => all.map((one) => one.value)")
        assert text in "\n".join([words, *values])


@pytest.mark.long
@pytest.mark.parametrize("text", HOSTILE, ids=["markup", "link"])
async def test_text_of_jobs_is_never_interpreted_as_html(
    site: Site, open_page: OpenPage, text: str
) -> None:
    seen = await create_texts(site, text)
    watched = await open_page(site)
    page = watched.page
    page.on("dialog", lambda _dialog: watched.errors.append("a dialog was opened"))
    search = quote(f"queue:{_quoted(text)}")
    for path, shown in (
        ("", False),
        ("jobs", True),
        (f"jobs?q={search}", True),
        (f"jobs/{seen['waiting']}", True),
        (f"jobs/{seen['failed']}", True),
        ("queues", True),
        (f"queue?name={quote(text, safe='')}", True),
        ("kinds", True),
        ("runtimes", False),
        ("operations", True),
        (f"operations/{seen['operation']}", True),
        (f"operations/new?q={search}", True),
        (
            f"operations/new?check=1&op_kind=move_queue&q={search}&move_queue.queue={quote(text)}",
            True,
        ),
        (f"operations/new?check=1&op_kind={quote(text)}&q={search}", True),
    ):
        await visit(page, path)
        await stays_text(page, text, shown=shown)


async def test_text_of_an_invalid_search_is_never_interpreted_as_html(
    site: Site, open_page: OpenPage
) -> None:
    watched = await open_page(site)
    watched.expect_status(422)
    page = watched.page
    await visit(page, "operations/new")
    await page.locator("#q").fill('queu:<img/src=x/onerror="window.hit=1">')
    await expect(page.get_by_role("alert")).to_contain_text("is not a valid term")
    await stays_text(page, "", shown=False)
    await visit(page, f"jobs?q={quote('queu:<img/src=x/onerror=window.hit=1>')}", 422)
    await stays_text(page, "<img/src=x/onerror=window.hit=1>", shown=True)


def _quoted(text: str) -> str:
    escaped = text.replace("\\", "\\\\").replace('"', '\\"')
    return f'"{escaped}"'
