"""The first page with the diagnosis, and the lists of kinds and runtimes."""

from uuid import uuid4

import pytest

from awa.core.engine.working import runtimes
from tests.fixtures.engine import World
from tests.fixtures.pages import Visitor

EMPTY = {
    "/queues": "No queues yet",
    "/kinds": "No kinds yet",
    "/runtimes": "No processes",
    "/queues?search=x": "No queue has “x” in its name",
    "/kinds?search=x": "No kind has “x” in its name",
}


async def test_findings_link_to_their_queues(console: Visitor, world: World) -> None:
    await world.enqueue(queue="email")
    items = (await console.get("/")).one(class_="diagnosis").all("li")
    (finding,) = (item for item in items if item.attributes["id"].startswith("unserved_queue"))
    assert next(finding.all("a")).attributes["href"] == "/queues/email"
    assert finding.one("code").text.endswith("--queue=email")


@pytest.mark.lanes
async def test_overview_has_all_sections(console: Visitor, world: World) -> None:
    await world.enqueue(4, queue="email")
    page = await console.get("/")
    parts = {
        element.attributes["data-part"]
        for element in page.all()
        if "data-part" in element.attributes
    }
    assert parts == {
        "causes",
        "diagnosis",
        "stats",
        "history",
        "backlog",
        "operations",
        "totals",
        "runtimes",
        "storage",
    }
    labels = {one.text for one in page.all(class_="stat-label")}
    assert labels >= {
        "Started",
        "Completed",
        "Failed attempts",
        "Waiting",
        "Oldest waiting",
        "Pickup p95",
    }
    assert page.one(class_="ring").attributes["aria-label"].startswith("Slot 0 of 8 is current")


async def test_overview_works_without_jobs(console: Visitor) -> None:
    page = await console.get("/")
    assert page.one(id="no_leader").text
    assert page.says("No data yet")


async def test_live_sections_can_be_requested_separately(console: Visitor) -> None:
    page = await console.get("/")
    (live,) = [one for one in page.all("div") if "data-live" in one.attributes]
    again = await console.get(live.attributes["data-live"])
    assert again.one(class_="diagnosis").text == page.one(class_="diagnosis").text
    assert live.attributes["data-live-events"] == "/api/stats/events"


async def test_kinds_show_counts_and_link_to_their_jobs(console: Visitor, world: World) -> None:
    await world.enqueue(3, kind="send_email", queue="email")
    page = await console.get("/kinds")
    (row,) = page.one("tbody").all("tr")
    assert row.one("td", data_label="Available").text == "3"
    link = row.one("th").one("a").attributes["href"]
    link = (await console.get(link)).one(data_part="states").one(class_="small").attributes["href"]
    assert (await console.get(link)).says("3 jobs of the kind send_email.")


async def test_runtimes_show_their_queues(console: Visitor, world: World) -> None:
    await runtimes.register(world.conn, uuid4(), ["worker"], {"email": 50}, "1.2.3")
    page = await console.get("/runtimes")
    (row,) = [one for one in page.one("tbody").all("tr") if "1.2.3" in one.text]
    assert row.one("td", data_label="Queues").text == "email 50"
    assert page.one(id="no_leader").text


async def test_empty_lists_explain_how_to_fill_them(console: Visitor) -> None:
    for path, word in EMPTY.items():
        page = await console.get(path)
        assert page.one(class_="empty-title").text == word
        way_out = [*page.one(class_="empty").all(class_="code"), *page.one(class_="empty").all("a")]
        assert way_out
