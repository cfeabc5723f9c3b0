"""A mistake leads back to its form, and other things that a user does by accident."""

from html import escape
from typing import Any
from urllib.parse import urlencode

import pytest

import awa
from awa.timeline import service as timeline_service
from awa.toolkit.console.refill import PageForm
from awa.toolkit.http.forms import Form
from tests.fixtures.engine import World
from tests.fixtures.pages import TOKENS, Visit, Visitor
from tests.fixtures.reading import Page


async def rule_page(console: Visitor) -> Page:
    fields: dict[str, Any] = {"q": "kind:mail", "action": "hold"}
    return await console.submit(await console.get("/rules/new", **fields), "/rules/new")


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


async def test_an_internal_error_of_an_export_is_a_page_for_browsers(
    console: Visitor, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(timeline_service, "export", None)
    page = await console.get("/api/events/export.csv", 500)
    assert page.one("h1").text == "Internal error"
    answer = await console.client.get("/api/events/export.csv", headers={"Accept": "*/*"})
    assert answer.json()["error"]["code"] == "internal"


@pytest.mark.parametrize("number", ["2.0", "0" * 5_000 + "2"], ids=["fraction", "zeros"])
async def test_odd_numbers_in_a_url_are_no_internal_error(console: Visitor, number: str) -> None:
    answer = await console.client.get("/api/jobs", params={"priority": number})
    assert answer.status_code in (200, 422)


async def test_thousands_of_digits_in_a_step_are_refused(client: awa.AsyncClient) -> None:
    for start in ("*", "50-10"):
        with pytest.raises(awa.ValidationError):
            await client.set_cron_job("a", f"{start}/{'9' * 5_000} * * * *", {}, kind="report")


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
    assert "args_match" not in page.text.lower()


async def test_a_job_is_rescheduled_on_its_page(console: Visitor, world: World) -> None:
    (job_id,) = await world.enqueue()
    page = await console.get(f"/jobs/{job_id}")
    for text in ("soon", "99999999d"):
        page = await console.send(page, "/reschedule", 422, run_at=text)
        assert page.one("input", name="run_at", aria_invalid="true").attributes["value"] == text
    page = await console.submit(page, "/reschedule", run_at="2099-01-02 09:00")
    assert page.confirmation == f"Job {job_id} is now due at 2099-01-02 09:00:00.000 UTC."
