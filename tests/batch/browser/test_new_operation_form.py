"""The form of a new operation accepts links and forms, and shows errors at their fields."""

import re
from dataclasses import replace
from html import unescape
from unittest.mock import Mock
from urllib.parse import urlencode

import httpx
import pytest

from awa.batch.preview.counting.tally import Situation
from tests.fixtures.site import WAIT_S, Site


async def page_of(site: Site, **fields: str) -> str:
    """Return the text of the page."""
    async with httpx.AsyncClient(
        base_url=site.url, cookies=site.cookies, timeout=WAIT_S
    ) as browser:
        response = await browser.get(f"operations/new?{urlencode(fields)}")
    assert response.status_code == 200
    words = re.sub(r"<[^>]+>", " ", response.text)
    return " ".join(unescape(words).split())


async def test_selected_rows_become_search_terms(site: Site) -> None:
    await site.enqueue(9, queue="email")
    page = await page_of(site, ids="2,3,5")
    assert "2, 3 or 5" in page
    assert "3 jobs" in page
    page = await page_of(site, ids="2,3", q="queue:nowhere")
    assert " 0 jobs" in page


async def test_more_than_a_thousand_rows_can_be_selected(site: Site) -> None:
    page = await page_of(site, ids=",".join(str(n) for n in range(1, 1_002)))
    assert "one of 1,001 given ids" in page


@pytest.mark.parametrize(
    ("fields", "value"),
    [
        ({"op_kind": "move_queue"}, "required"),
        ({"op_kind": "move_queue", "move_queue.queue": "x" * 201}, "200"),
        ({"op_kind": "set_priority"}, "required"),
        ({"op_kind": "set_priority", "set_priority.priority": "9"}, "got 9"),
        ({"op_kind": "purge_everything"}, "'purge_everything'"),
        (
            {"op_kind": "move_queue", "move_queue.queue": "a", "q": "state:running"},
            "scheduled, available or retryable",
        ),
    ],
)
async def test_errors_are_shown_at_their_field(
    site: Site, fields: dict[str, str], value: str
) -> None:
    await site.enqueue(2, queue="email")
    page = await page_of(site, **{"q": "queue:email", "check": "1"} | fields)
    assert value in page


async def test_jobs_that_cannot_be_changed_are_counted_by_state(site: Site) -> None:
    await site.enqueue(5, queue="email")
    await site.client.cancel(1)
    await site.client.cancel(2)
    page = await page_of(site, q="queue:email", op_kind="set_priority")
    assert re.search(r"3 jobs [^.]*\b5 matching jobs\.[^.]*2 cancelled", page)


async def test_jobs_with_the_target_values_are_not_counted(site: Site) -> None:
    await site.enqueue(5, queue="email")
    await site.enqueue(3, queue="bulk")
    fields = {
        "q": "kind:send_email",
        "op_kind": "move_queue",
        "move_queue.queue": "bulk",
        "check": "1",
    }
    page = await page_of(site, **fields)
    assert ("5 jobs" in page, "3 jobs" in page) == (True, True)
    assert page.count("5 jobs") == 2  # in the sentence and on the button
    page = await page_of(site, **fields | {"move_queue.priority": "1"})
    assert page.count("8 jobs") > 2
    assert ("5 jobs" in page, "3 jobs" in page) == (False, False)
    page = await page_of(site, **fields | {"q": "queue:bulk"})
    assert " 0 jobs" in page


async def test_role_without_the_right_to_sign_a_plan_is_informed(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    read = Situation.read

    async def without_key(*args):
        return replace(await read(*args), secret=None)

    await site.enqueue(5, queue="email")
    fields = {"q": "queue:email", "op_kind": "move_queue", "move_queue.queue": "bulk", "check": "1"}
    usual = await page_of(site, **fields)
    monkeypatch.setattr(Situation, "read", without_key)
    page = await page_of(site, **fields)
    assert "awa.plan_secret" in page
    assert page.count("5 jobs") < usual.count("5 jobs")  # there is no button


@pytest.mark.parametrize("is_measured", [False, True])
async def test_preview_shows_only_a_measured_duration(site: Site, monkeypatch, is_measured) -> None:
    await site.enqueue(6, queue="email")
    estimate = {"duration_s": 6.0, "rate_per_s": 1.0, "measured": is_measured}
    fields = {
        "q": "queue:email",
        "op_kind": "set_priority",
        "set_priority.priority": "1",
        "check": "1",
    }
    monkeypatch.setattr("awa.batch.preview.counting.count.estimate", Mock(return_value=estimate))
    assert ("It takes about" in await page_of(site, **fields)) == is_measured
