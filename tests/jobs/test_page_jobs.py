"""The list of jobs: search, pages, and the selection for an operation."""

from datetime import UTC, datetime, timedelta
from urllib.parse import parse_qs, urlsplit

import pytest

from awa.core.paging import BY_JOB
from awa.jobs import read as jobs
from tests.fixtures.engine import World
from tests.fixtures.pages import TOKENS, Visit, Visitor
from tests.fixtures.reading import Page


def ids(page: Page) -> list[int]:
    return [int(box.attributes["value"]) for box in page.all("input", name="id")]


def tabs(page: Page) -> dict[str, str]:
    listed = page.one("nav", aria_label="States").all("a")
    return {label: count for label, _, count in (tab.text.partition(" ") for tab in listed)}


async def test_empty_list_explains_how_to_enqueue_a_job(console: Visitor) -> None:
    page = await console.get("/jobs")
    assert "awa enqueue --kind send_email" in page.one(class_="empty").text


async def test_jobs_are_paged(console: Visitor, world: World) -> None:
    made = await world.enqueue(120, queue="email")
    seen: list[int] = []
    page = await console.get("/jobs", q="queue:email")
    assert "120 jobs " in page.one(class_="lede").text
    for _ in range(2):
        seen += ids(page)
        page = await console.get(page.one("a", rel="next").attributes["href"])
    seen += ids(page)
    assert seen == sorted(made, reverse=True)
    assert list(page.all("a", rel="next")) == []


async def test_tabs_show_the_matches_by_state(console: Visitor, world: World) -> None:
    await world.enqueue(5, queue="email")
    await world.finish(await world.claim(2, queue="email"), "failed", error={"error": "no"})
    await world.claim(1, queue="email")
    await world.enqueue(7, queue="other")
    page = await console.get("/jobs", q="queue:email state:failed")
    assert tabs(page)["All"] in {"5", "~5"}
    assert {tabs(page)[name] for name in ("Available", "Failed")} == {"2"}
    assert tabs(page)["Running"] == "1"
    assert len(ids(page)) == 2
    (current,) = page.one("nav", aria_label="States").all("a", aria_current="page")
    assert current.text.startswith("Failed")
    every = next(iter(page.one("nav", aria_label="States").all("a")))
    assert parse_qs(urlsplit(every.attributes["href"]).query) == {"q": ["queue:email"]}


async def test_search_terms_can_be_removed(console: Visitor, world: World) -> None:
    await world.enqueue(queue="email", tags=["customer:acme"])
    page = await console.get("/jobs", q="queue:email tag:customer:acme")
    chips = {chip.text: chip.one("a").attributes["href"] for chip in page.all(class_="chip")}
    assert list(chips) == ["queue:email", "tag:customer:acme"]
    assert parse_qs(urlsplit(chips["queue:email"]).query) == {"q": ["tag:customer:acme"]}


async def test_invalid_search_keeps_the_text_and_suggests_a_correction(console: Visitor) -> None:
    page = await console.get("/jobs", q="queu:email", status=422)
    box = page.one("input", id="q")
    assert box.attributes["value"] == "queu:email"
    assert box.attributes["aria-invalid"] == "true"
    suggestion = page.one(id="q-problems").one("a")
    assert parse_qs(urlsplit(suggestion.attributes["href"]).query) == {"q": ["queue:email"]}


async def test_selected_rows_become_an_operation_on_their_ids(
    console: Visitor, world: World
) -> None:
    first, second = await world.enqueue(2, queue="email")
    chosen = await console.get(f"/jobs/change?q=&scope=rows&id={first}&id={second}", status=303)
    assert parse_qs(urlsplit(chosen.location).query) == {"q": [f"id:{first},{second}"]}
    await console.get(chosen.location)


async def test_all_matches_become_an_operation_on_the_search(console: Visitor) -> None:
    chosen = await console.get("/jobs/change", q="queue:email age:>1h", scope="all", status=303)
    assert parse_qs(urlsplit(chosen.location).query) == {"q": ["queue:email age:>1h"]}


async def test_empty_selection_is_reported(console: Visitor) -> None:
    back = await console.get("/jobs/change", q="tag:email", status=303)
    assert (await console.get(back.location)).one(class_="notice").text
    # The notice appears only once.
    assert list((await console.get(back.location)).all(class_="notice")) == []


async def test_selection_is_described_in_words(console: Visitor, world: World) -> None:
    await world.enqueue(60, queue="email")
    page = await console.get("/jobs", q="queue:email state:available")
    form = page.one("form", action="/jobs/change")
    assert "all 60 matches" in form.one(role="status").text


async def test_list_links_to_the_workflows(console: Visitor, world: World) -> None:
    await world.enqueue(2)
    page = await console.follow((await console.get("/jobs")).link("is%3Aworkflow"))
    assert page.says("no jobs that are workflows")


async def test_callback_state_has_one_name(console: Visitor) -> None:
    for path in ("/jobs", "/operations/new"):
        text = (await console.get(path, q="state:waiting_external")).text.lower()
        assert "that are waiting for a callback" in text
        assert "waiting external" not in text


async def test_empty_page_of_an_unfinished_search_offers_to_continue(
    console: Visitor, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    await world.enqueue(kind="rare")

    async def out_of_time(*_: object, **__: object) -> jobs.Page:
        return jobs.Page([], BY_JOB.encode(7))

    monkeypatch.setattr("awa.jobs.fleet.list_jobs", out_of_time)
    page = await console.get("/jobs", q="kind:rare")
    further = page.one("a", class_="primary")
    assert parse_qs(urlsplit(further.attributes["href"]).query)["cursor"] == [BY_JOB.encode(7)]


async def test_search_without_results_says_so(console: Visitor, world: World) -> None:
    await world.enqueue(queue="email")
    page = await console.get("/jobs", q="queue:other")
    assert ("other" in page.one(class_="lede").text, page.says("awa enqueue")) == (True, False)
    assert "other" in page.one(class_="empty").text


async def test_secrets_in_arguments_are_hidden(visit: Visit, world: World) -> None:
    (job_id,) = await world.enqueue(
        queue="email", args_json='{"user": "ada", "password": "hunter2"}'
    )
    console = visit(tokens=TOKENS)
    await console.log_in("viewer")
    page = await console.get(f"/jobs/{job_id}")
    assert page.says('"ada"')
    assert page.one(class_="masked").text == "•••"
    assert "hunter2" not in page.html
    assert "hunter2" not in (await console.get("/jobs")).html


async def test_due_times_are_shown(console: Visitor, world: World) -> None:
    due = datetime.now(UTC) + timedelta(hours=2, minutes=30)
    await world.enqueue(queue="email", run_at=due)
    when = (await console.get("/jobs")).one("td", data_label="When")
    assert "in 2" in when.text
    assert when.one("time").attributes["datetime"] == due.isoformat()


async def test_tag_without_its_prefix_gets_a_suggestion(console: Visitor, world: World) -> None:
    await world.enqueue(queue="email", tags=["customer:acme", "region:eu"])
    page = await console.get("/jobs", q="queue:email tag:acme")
    assert [link.text for link in page.one(id="similar").all("a")] == [
        "queue:email tag:customer:acme"
    ]
