"""The console leads a newcomer from a finding to its remedy, and from a job back to its search."""

import pytest

from tests.fixtures.engine import World
from tests.fixtures.pages import TOKENS, Visit, Visitor
from tests.fixtures.reading import Page

NEW = "/operations/new"


def link(page: Page, text: str) -> str:
    return next(one.attributes["href"] for one in page.all("a") if one.text == text)


async def test_unserved_queue_links_to_the_preview_of_a_move(console: Visitor, world: World):
    await world.enqueue(3, "newsleter")
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"newsletter": {}, "sms": {}}'""")
    preview = await console.get(link(await console.get("/"), "Move these jobs to newsletter…"))
    assert "Move 3 jobs to newsletter" in [button.text for button in preview.all("button")]


async def test_job_page_leads_back_to_its_search_also_after_a_change(
    console: Visitor, world: World
):
    (job_id,) = await world.enqueue(1, "email", kind="mail")
    search = "queue:email -tag:a&b"
    address = link(await console.get("/jobs", q=search), "mail")
    page = await console.get(address)
    assert link(page, search) == "/jobs?" + address.partition("?")[2]
    console.client.headers["Referer"] = f"http://localhost{address}"
    changed = await console.submit(page, f"/jobs/{job_id}/priority", priority="1")
    assert link(changed, search) == link(page, search)


async def test_job_list_has_the_same_buttons_in_every_state(console: Visitor, world: World):
    await world.enqueue(2)
    await world.finish(await world.claim(1))
    for state, enabled in (("available", ["move_queue", "cancel"]), ("completed", ["rerun"])):
        page = await console.get("/jobs", q=f"state:{state}")
        buttons = [button.attributes for button in page.all("button", name="op_kind")][:4]
        assert [one["value"] for one in buttons] == ["retry", "rerun", "move_queue", "cancel"]
        assert [one["value"] for one in buttons if "disabled" not in one] == enabled


async def test_cancellation_has_one_reason_for_its_jobs_and_its_operation(
    console: Visitor, world: World
):
    await world.enqueue(2, "email")
    typed = {"q": "queue:email", "op_kind": "cancel", "check": "1", "cancel.reason": "twice"}
    page = await console.get(NEW, **typed)
    assert [one.attributes["type"] for one in page.all("input", name="reason")] == ["hidden"]
    await console.send(page, NEW)
    stored = await world.conn.execute("SELECT reason, spec ->> 'reason' FROM awa.batch_operations")
    assert await stored.fetchall() == [("twice", "twice")]


@pytest.mark.parametrize("field", ["arg", "in"])
async def test_arguments_are_suggested_but_nothing_inside_a_hidden_value(
    visit: Visit, world: World, field: str
):
    console = visit(tokens=TOKENS)
    await console.log_in("viewer")
    args = '{"tenant": "acme", "order": {"id": 1}, "password": {"inner": 1}}'
    await world.conn.execute("SELECT awa.enqueue('mail', %s::json, 'email')", [args])
    response = await console.client.get("/jobs/suggestions", params={"field": field})
    assert [text for text, _ in response.json()] == ["order.id=", "password=", "tenant="]
