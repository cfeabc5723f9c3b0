"""A mistake leads back to its form, and other things that a user does by accident."""

from html import escape
from typing import Any
from urllib.parse import urlencode

import pytest

from awa.toolkit.console.refill import PageForm
from awa.toolkit.http.forms import Form
from tests.fixtures.engine import World
from tests.fixtures.pages import ORIGIN, TOKENS, Visit, Visitor
from tests.fixtures.reading import Element, Page

MISTAKES = ("1,5", "9" * 5_000, '"><b>soon')


async def rule_page(console: Visitor) -> Page:
    fields: dict[str, Any] = {"q": "kind:mail", "action": "hold"}
    return await console.submit(await console.get("/rules/new", **fields), "/rules/new")


async def post(console: Visitor, page: Page, form: Element, **typed: str) -> Page:
    """Send a form as a browser does, which names the page."""
    fields = {
        control.attributes["name"]: control.attributes.get("value", "")
        for control in form.all("input")
        if "name" in control.attributes and control.attributes.get("type") != "checkbox"
    }
    headers = {"Origin": ORIGIN, "Referer": str(page.response.url)}
    action = form.attributes["action"]
    return Page(await console.client.post(action, data=fields | typed, headers=headers))


def typed_fields(form: Element) -> list[str]:
    return [
        control.attributes["name"]
        for control in form.all("input")
        if control.attributes.get("type", "text") == "text"
        and "name" in control.attributes
        and "form" not in control.attributes
    ]


@pytest.mark.parametrize("text", MISTAKES, ids=["comma", "digits", "markup"])
async def test_each_form_keeps_a_refused_input(console: Visitor, world: World, text: str) -> None:
    (job_id,) = await world.enqueue(queue="email", kind="mail")
    new = "/operations/new?q=queue:email&op_kind=set_priority&set_priority.priority=1&check=1"
    operation = await console.submit(await console.get(new), "/operations/new")
    pages = [operation, await rule_page(console)]
    paths = [new, f"/jobs/{job_id}", "/operations", "/queues/email", "/queue/limits?name=email"]
    pages += [await console.get(path) for path in [*paths, "/rules/new?q=kind:other&action=hold"]]
    refused = set()
    for page in pages:
        for form in page.one("main").all("form", method="post"):
            for name in typed_fields(form):
                if name in ("reason", "queue") and len(text) < 100:  # valid there
                    continue
                answer = await post(console, page, form, **{name: text})
                status = answer.response.status_code
                assert status in (200, 303, 409, 422), (form.attributes["action"], name)
                if status == 422:
                    refused.add(name)
                    kept = list(answer.all("input", name=name, value=text))
                    assert kept, (form.attributes["action"], name, answer.one("main").text[:300])
    assert refused >= {"spread", "expires_at", "max_rows_per_second", "max_running", "rate"}


@pytest.mark.parametrize("below", ["", "/ops/awa"])
async def test_a_form_can_be_corrected_after_two_mistakes(visit: Visit, below: str) -> None:
    console = visit(below=below)
    page = await rule_page(console)
    for text in ("soon", "later"):
        page = await console.send(page, "/end", 422, spread=text, reason="it's <fixed>")
        field = page.one("input", aria_invalid="true")
        assert (field.attributes["name"], field.attributes["value"]) == ("spread", text)
        assert page.one(id="problem-spread").text.startswith(f"'{text}' is not a duration.")
        assert page.form("/end").fields["reason"] == "it's <fixed>"
    assert (await console.submit(page, "/end", spread="1m")).confirmation == "The rule has ended."


def test_all_controls_of_the_sent_form_are_refilled() -> None:
    html = """<form method="post" action="/a"><input name="text"></form><details>
    <form method="post" action="/b"><input type="hidden" name="shown.rate" value="new">
    <select name="size"><option selected>1</option><option> 2 </option></select>
    <input type="checkbox" name="all" value="1" checked><textarea name="text">old</textarea>
    <input type="password" name="token"></form></details>"""
    sent = Form([("shown.rate", "old"), ("size", "2"), ("text", "<&>"), ("token", "secret")])
    form = PageForm.find(html, "/b", sent)
    assert form
    page = form.refilled(sent, {"text": "Wrong."}, {})
    assert '<input name="text"></form><details open>' in page
    assert 'name="shown.rate" value="old"' in page
    assert "<option>1</option><option selected> 2 </option>" in page
    assert f'{escape("<&>")}</textarea><span class="problem"' in page
    assert "checked" not in page
    assert "secret" not in page


async def test_a_failed_export_is_a_page_for_browsers(console: Visitor) -> None:
    for path in ("/api/jobs/export.csv", "/api/jobs/export.ndjson"):
        page = await console.get(path, 422, q="colour:red")
        assert page.one("h1").text == "Invalid input"
        answer = await console.client.get(f"{path}?q=colour:red", headers={"Accept": "*/*"})
        assert answer.json()["error"]["code"] == "invalid"


@pytest.mark.parametrize(("role", "status"), [("operator", 303), ("viewer", 403)])
async def test_forms_survive_a_second_login_of_the_same_user(
    visit: Visit, role: str, status: int
) -> None:
    console = visit(tokens=TOKENS)
    await console.log_in("operator")
    tab = await console.get("/")
    for _ in range(2):
        await console.log_in(role)
        await console.send(tab, "/theme", status)


async def test_a_number_that_is_no_job_can_be_searched_in_arguments(
    console: Visitor, world: World
) -> None:
    (job_id,) = await world.enqueue(args_json='{"customer": 70006}')
    missing = await console.get((await console.get("/jobs", 303, q="70006")).location, 404)
    assert (await console.follow(missing.link("/jobs?q="))).link(f"/jobs/{job_id}")


async def test_other_roles_are_not_offered_the_search_of_admins(visit: Visit) -> None:
    console = visit(tokens=TOKENS)
    await console.log_in("operator")
    missing = await console.get("/jobs/70006", 404)
    assert missing.says("arg:NAME=70006")
    assert "anywhere" not in missing.html


@pytest.mark.parametrize(
    "path",
    [
        "/jobs?",
        "/operations/new?",
        "/operations/new?op_kind=cancel&check=1&",
        "/rules/new?action=hold&",
    ],
)
@pytest.mark.parametrize("term", ['match:"$.a ==="', "id:" + "9" * 5_000], ids=["match", "digits"])
async def test_a_refused_search_stays_in_its_field(
    console: Visitor, world: World, path: str, term: str
) -> None:
    await world.enqueue()
    page = Page(await console.client.get(path + urlencode({"q": term})))
    assert page.one("input", name="q", aria_invalid="true").attributes["value"] == term
    assert not page.says("args_match")


async def test_a_job_is_rescheduled_on_its_page(console: Visitor, world: World) -> None:
    (job_id,) = await world.enqueue()
    page = await console.get(f"/jobs/{job_id}")
    for text in ("soon", "99999999d"):
        page = await console.send(page, "/reschedule", 422, run_at=text)
        assert page.one("input", name="run_at", aria_invalid="true").attributes["value"] == text
    page = await console.submit(page, "/reschedule", run_at="2099-01-02 09:00")
    assert page.confirmation == f"Job {job_id} is now due at 2099-01-02 09:00:00.000 UTC."
