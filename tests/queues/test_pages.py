"""The list of queues and the page of a queue, with pause, limits and drain."""

import re
from typing import Any
from uuid import uuid4

import pytest

from awa.core.engine.working import runtimes
from awa.core.units.formatting import ZERO, Count
from awa.queues import api as queues_api
from awa.queues import service as queues
from awa.toolkit.console.render import environment
from tests.fixtures.engine import World
from tests.fixtures.pages import TOKENS, Visit, Visitor
from tests.fixtures.reading import Page

ODD_NAMES = ["billing:eu/1", "a b", "..", ".", "50%", "<b>", "ünïcode", "a/../b", "?", "#"]


async def test_list_shows_waiting_jobs_and_missing_workers(console: Visitor, world: World) -> None:
    await world.enqueue(3, queue="email")
    await world.enqueue(2, queue="reports", priority=4)
    await world.pause("reports")
    page = await console.get("/queues")
    rows = {row.one("th").text: row for row in page.one("tbody").all("tr")}
    assert list(rows) == ["email", "reports paused"]
    assert rows["email"].one("td", data_label="Available").text == "3"
    assert rows["email"].one("td", data_label="Workers").text == "none"


@pytest.mark.parametrize(
    ("row", "shown"),
    [
        ({"empty_in_s": 240.0, "trend": "shrinking"}, "empty in about 4 min"),
        ({"empty_in_s": 0.3, "trend": "shrinking"}, "empty in under 1 s"),
        ({"trend": "growing"}, "growing"),
        ({"trend": "empty", "runnable": ZERO}, "empty"),
        ({"obstacle": "paused", "trend": "shrinking"}, "paused"),
        ({"obstacle": "paused", "trend": "empty", "runnable": ZERO}, "empty"),
    ],
)
def test_backlog_shows_when_the_queue_will_be_empty(row: dict[str, Any], shown: str) -> None:
    figures: Any = environment().get_template("macros/figures.html").module
    unknown = dict.fromkeys(("empty_in_s", "worked_off_in_s", "obstacle"))
    outlook = unknown | {"runnable": Count(5), "not_runnable": ZERO} | row
    assert re.sub(r"<[^>]*>", "", figures.backlog(outlook)) == shown


async def test_queue_links_work_with_any_name(console: Visitor, world: World) -> None:
    for name in ODD_NAMES:
        await world.enqueue(queue=name)
    listed = (await console.get("/queues")).one("tbody")
    links = {link.text: link.attributes["href"] for link in listed.all("a")}
    for name in ODD_NAMES:
        page = await console.get(links[name])
        assert page.one("h1").text == name
        await console.send(page, "/queue/pause")
        assert (await queues.stats(world.conn, name))[0]["paused"]


async def test_pause_shows_who_paused_until_it_is_resumed(visit: Visit, world: World) -> None:
    await world.enqueue(queue="email")
    console = visit(tokens=TOKENS)
    await console.log_in("operator")
    await console.send(await console.get("/queues/email"), "/queue/pause")
    page = await console.get("/queues/email")
    assert page.says("olga")
    await console.send(page, "/queue/resume")
    assert (await queues.stats(world.conn, "email"))[0]["paused"] is False


async def test_depth_by_priority_links_to_the_jobs(console: Visitor, world: World) -> None:
    await world.enqueue(3, queue="email", priority=1)
    await world.enqueue(9, queue="email", priority=4)
    page = await console.get("/queues/email")
    bars = page.one("ul", class_="bars")
    assert [one.text for one in bars.all("strong")] == ["3", "0", "0", "9"]
    (*_, last) = bars.all("a")
    jobs = await console.get(last.attributes["href"])
    assert "9 jobs " in jobs.one(class_="lede").text


async def test_queue_links_to_a_new_operation_on_all_its_jobs(
    console: Visitor, world: World
) -> None:
    await world.enqueue(3, queue="a queue")
    page = await console.get("/queue", name="a queue")
    links = [a.attributes.get("href", "") for a in page.all("a", class_="button")]
    for kind in ("move_queue", "set_priority"):
        (link,) = [link for link in links if f"op_kind={kind}" in link]
        assert (await console.get(link)).says("a queue")


async def test_drain_shows_the_number_of_jobs_before_confirmation(
    console: Visitor, world: World
) -> None:
    ids = await world.enqueue(7, queue="email")
    other = await world.enqueue(1, queue="other")
    page = await console.get("/queue/drain", name="email")
    (button,) = page.all("button", class_="danger")
    assert "7 jobs" in button.text
    await console.send(page, "/queue/drain", reason="sent twice")
    done = (await console.get("/queues/email")).one(role="status").text
    assert ("7 jobs" in done, "email" in done) == (True, True)
    assert set(await world.states(ids)) == {"cancelled"}
    assert await world.states(other) == ["available"]


async def test_drain_of_a_large_queue_needs_the_typed_number(
    console: Visitor, world: World
) -> None:
    await world.enqueue(1_200, queue="email")
    page = await console.get("/queue/drain", name="email")
    for typed in ("", "1200000", "yes"):
        again = await console.send(page, "/queue/drain", status=422, typed=typed)
        assert "1,200" in again.one(id="h-typed", class_="problem").text
    assert (await queues.stats(world.conn, "email"))[0]["available"] == 1_200
    await console.send(page, "/queue/drain", typed="1,200")
    assert (await queues.stats(world.conn, "email"))[0]["available"] == 0


async def test_drain_leaves_out_jobs_that_were_added(console: Visitor, world: World) -> None:
    await world.enqueue(5, queue="email")
    page = await console.get("/queue/drain", name="email")
    await world.enqueue(500, queue="email")
    await console.send(page, "/queue/drain")
    assert (await queues.stats(world.conn, "email"))[0]["available"] == 500


async def test_drain_needs_another_confirmation_if_older_jobs_have_joined(
    console: Visitor, world: World
) -> None:
    await world.enqueue(5, queue="email")
    await world.enqueue(500, queue="sms", run_at=await world.now(later_s=3600))
    page = await console.get("/queue/drain", name="email")
    await world.conn.execute("UPDATE awa.deferred_jobs SET queue = 'email'")
    again = await console.send(page, "/queue/drain", status=409)
    assert re.findall(r"\d+", again.one(class_="notice").text) == ["505", "5"]
    assert (await queues.stats(world.conn, "email"))[0]["available"] == 5


async def test_empty_queue_cannot_be_drained(console: Visitor, world: World) -> None:
    await world.finish([], "completed")
    await world.enqueue(queue="email")
    await world.claim(queue="email")
    page = await console.get("/queue/drain", name="email")
    assert list(page.all("form", action="/queue/drain")) == []


async def test_unfinished_drain_is_reported(
    console: Visitor, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(queues_api, "DRAIN_MAX_S", -1.0)
    await world.enqueue(5, queue="email")
    await console.send(await console.get("/queue/drain", name="email"), "/queue/drain")
    assert (await console.get("/operations")).says("Cancel jobs")


def held(page: Page) -> bool:
    """Return whether the page shows that a limit delays the queue's jobs."""
    return bool(list(page.all("div", class_="info")))


async def test_limits_are_set_shown_and_removed(console: Visitor, world: World) -> None:
    await world.enqueue(3, queue="email")
    page = await console.get("/queue/limits", name="email")
    await console.send(page, "/queue/limits", max_running="2", rate="100/min")
    page = await console.get("/queues/email")
    assert (page.says("2 jobs"), page.says("100/min")) == (True, True)
    assert not held(page)
    assert len(await world.claim(queue="email")) == 2
    page = await console.get("/queues/email")
    assert held(page)
    assert (await console.get("/queues")).says("limited")
    page = await console.get("/queue/limits", name="email")
    await console.send(page, "/queue/limits", max_running="", rate="")
    (row,) = await queues.stats(world.conn, "email")
    assert [row[name] for name in ("max_running", "rate_limit", "rate_period_s")] == [None] * 3
    assert not held(await console.get("/queues/email"))


@pytest.mark.parametrize(
    "fields",
    [
        {"max_running": "many"},
        {"max_running": "0"},
        {"rate": "fast"},
        {"rate": "5/1ms"},
        {"rate": "0/s"},
    ],
)
async def test_invalid_limits_are_reported_at_their_field(
    console: Visitor, world: World, fields: dict[str, str]
) -> None:
    await world.enqueue(queue="email")
    page = await console.get("/queue/limits", name="email")
    again = await console.send(page, "/queue/limits", status=422, **fields)
    (name,) = fields
    assert again.one(id=f"h-{name}", class_="problem").text


async def test_queue_shows_kinds_that_no_worker_knows(console: Visitor, world: World) -> None:
    await world.enqueue(2, queue="email", kind="send_sms")
    await world.return_unknown("email")
    page = await console.get("/queues/email")
    assert "send_sms" in page.one(class_="notice").text
    await runtimes.register(world.conn, uuid4(), ["worker"], {"email": 1}, kinds=["send_sms"])
    assert not list((await console.get("/queues/email")).all(class_="notice"))
    await runtimes.register(world.conn, uuid4(), ["worker"], {"email": 1}, kinds=[])
    assert "1 of 2" in (await console.get("/queues/email")).one(class_="notice").text


async def test_queue_shows_the_buttons_that_fit_and_the_rest_in_a_menu(console, world):
    async def buttons():
        head = (await console.get("/queues/email")).one(data_part="head")
        menu = [one.text for one in head.one(class_="menu-in").all("a")]
        shown = [one.text for one in head.all(class_="button") if one.text not in menu]
        assert len(shown + menu) == 11
        return shown

    await world.enqueue(3, queue="email")
    assert await buttons() == ["Pause this queue", "Move all…", "More"]
    await world.finish(await world.claim(queue="email"), "failed", error={"error": "no"})
    assert await buttons() == ["Pause this queue", "Retry all…", "More"]


async def test_queue_is_paused_and_resumed_from_the_list(console: Visitor, world: World) -> None:
    await world.enqueue(1, queue="email")
    address = "/queues?search=mail&sort=-depth.available"
    for action, badges in (("/queue/pause", 1), ("/queue/resume", 0)):
        assert (await console.send(await console.get(address), action)).location == address
        assert len(list((await console.get(address)).all(class_="paused"))) == badges


async def test_read_only_list_disables_the_pause(visit: Visit, world: World) -> None:
    await world.enqueue(1, queue="email")
    row = (await visit(read_only=True).get("/queues")).row("email")
    assert row.one("button").attributes["aria-disabled"] == "true"
