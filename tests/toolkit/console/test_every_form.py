"""A mistake in any field of any form leads back to the form. The forms are found by their links."""

import re
from dataclasses import dataclass, field
from itertools import product
from urllib.parse import parse_qsl, urlsplit

import psycopg
import pytest

import awa
from awa.testing import drain
from awa.toolkit.console.pages import TYPED_FIELD, PageRoute
from awa.toolkit.http.errors import all_routes
from tests.batch.kit import new_runner, operate, pool_of
from tests.fixtures.api import local_app
from tests.fixtures.deploys import worker_of
from tests.fixtures.engine import World
from tests.fixtures.pages import ORIGIN, Visitor
from tests.fixtures.reading import Element, Page

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(600)]

MISTAKES = ("9" * 5_000, "1,5", '"><b>soon')
# Other tests send these: they need a login, an outage, an approver or a running handler.
NOT_REACHED = {
    "/login",
    "/operations/{operation_id}/answer",
    "/operations/{operation_id}/missing",
    "/jobs/{job_id}/stack",
}
# Previews, to which only a filled form leads.
PREVIEWS = (
    "/cron/change?kind=report",
    "/queue/drain?name=email",
    "/cron/backfill?name=daily&since=30d",
    "/operations/new?q=queue:email&op_kind=set_priority&set_priority.priority=1&check=1",
)
_DATABASE = re.compile(r"^/db/\w+")


@pytest.fixture(autouse=True)
def without_waiting(monkeypatch: pytest.MonkeyPatch) -> None:
    """The registered workers and the leader don't run, so nothing waits for them."""
    monkeypatch.setattr("awa.core.engine.confirm.CONFIRM_MAX_S", 0.01)
    monkeypatch.setattr("awa.dead_letters.api.WORK_MAX_S", 0.01)
    monkeypatch.setattr("awa.queues.api.DRAIN_MAX_S", 0.01)


@dataclass
class FoundForm:
    page: Page
    element: Element

    @property
    def action(self) -> str:
        return self.element.attributes["action"]

    @property
    def method(self) -> str:
        return self.element.attributes.get("method", "get")

    def controls(self) -> list[Element]:
        found = [*self.element.all("input"), *self.element.all("textarea")]
        return [one for one in found if "name" in one.attributes and "form" not in one.attributes]

    def typed(self) -> list[str]:
        return [
            one.attributes["name"]
            for one in self.controls()
            if one.attributes.get("type", "text") in ("text", "search")
            and "maxlength" not in one.attributes
        ]

    async def send(self, console: Visitor, **typed: str) -> Page:
        """Send it as a browser does, with its first button."""
        fields = {
            one.attributes["name"]: one.attributes.get("value", one.text)
            for one in self.controls()
            if one.attributes.get("type") not in ("checkbox", "radio", "file")
            or "checked" in one.attributes
        }
        for select in self.element.all("select"):
            option = max(select.all("option"), key=lambda one: "selected" in one.attributes)
            fields[select.attributes["name"]] = option.attributes.get("value", option.text)
        for button in list(self.element.all("button"))[:1]:
            if "name" in button.attributes:
                fields[button.attributes["name"]] = button.attributes["value"]
        headers = {"Origin": ORIGIN, "Referer": str(self.page.response.url)}
        sent = {"data" if self.method == "post" else "params": fields | typed}
        return Page(await console.client.request(self.method, self.action, headers=headers, **sent))


@dataclass
class Crawl:
    """One form of each shape on the pages that links lead to."""

    console: Visitor
    routes: list[PageRoute]
    forms: dict[object, FoundForm] = field(default_factory=dict)

    def route_of(self, link: str, method: str) -> str | None:
        path = _DATABASE.sub("", urlsplit(link).path)
        matching = (one for one in self.routes if one.path_regex.match(path))
        return next((one.path for one in matching if method.upper() in one.methods), None)

    async def visit(self, *links: str, follow: bool = True) -> None:
        waiting, seen = list(links), set()
        while waiting:
            url = urlsplit(link := waiting.pop(0))
            query = dict(parse_qsl(url.query))
            shape = (url.path, *map(query.get, ("name", "check", "since")))
            if shape in seen or not self.route_of(link, "get"):
                continue
            seen.add(shape)
            page = Page(await self.console.client.get(link))
            assert page.response.status_code < 500, link
            assert len(seen) < 1_000, link
            waiting += [one.attributes.get("href", "") for one in page.all("a") if follow]
            for element in page.all("form"):
                form = FoundForm(page, element)
                route = self.route_of(form.action, form.method)
                in_database = bool(_DATABASE.match(form.action))
                key = (route, form.method, in_database, *form.typed())
                self.forms.setdefault(key, form)


async def fill(url: str) -> list[str]:
    """Store something for each form, and return the pages that no list shows."""
    async with (
        awa.AsyncClient(url) as client,
        pool_of(url) as pool,
        await psycopg.AsyncConnection.connect(url, autocommit=True) as conn,
    ):
        world = await World.on(conn)
        await client.set_dlq("default", True)
        await world.enqueue()
        await world.finish(await world.claim(), "failed", error={"error": "no card"})
        callback_job, _ = await world.waiting()

        @client.workflow(queue="flows")
        async def order() -> None:
            await awa.receive("paid")

        workflow = await order.enqueue()
        await drain(client, "flows")
        await client.signal(workflow, "other")
        (job_id, *_) = await world.enqueue(3, queue="email", kind="mail")
        runner = await new_runner(conn, pool)
        done = await operate(conn, runner, "set_priority", {"priority": 3}, {"queue": "email"})
        for change in (None, client.pause_batch_operation, client.cancel_batch_operation):
            operation = await client.submit_batch_operation("cancel", {}, {"queue": "email"})
            if change:
                await change(operation["id"])
        await client.create_rule("limit", {"rate_limit": 5}, filter={"kind": "mail"})
        await client.pause_queue("flows")
        for name in ("daily", "paused"):
            await client.set_cron_job(name, "@daily", {}, kind="report")
        await client.pause_cron_job("paused")
        await conn.execute(
            "UPDATE awa.cron_jobs SET created_at = now() - interval '9 days',"
            " recorded_since = now() - interval '9 days'"
        )
        await conn.execute("UPDATE awa.leases SET expires_at = '-infinity'")
        for release in ("v1", "v2"):
            await worker_of(conn, release)
        await client.pause_release("v1")
    jobs = [f"/jobs/{number}" for number in (job_id, callback_job, workflow.id)]
    return [*jobs, f"/operations/{done['id']}/undo", f"/operations/{operation['id']}/continue"]


def error_of(answer: Page) -> str | None:
    if answer.response.status_code >= 500 or list(answer.all(class_="big-code")):
        return answer.one("main").text[:150]
    return None


async def try_all_forms(crawl: Crawl) -> None:
    faults, refused = [], set()
    fields = {(*key[:3], name): form for key, form in crawl.forms.items() for name in key[3:]}
    for text, ((route, _, _, name), form) in product(MISTAKES, fields.items()):
        if name in ("reason", "payload") and len(text) < 100:  # valid, so it would end the form
            continue
        # The fields of a spec count only if its kind is chosen.
        kind, _, in_spec = name.partition(".")
        chosen = {"action" if "rules" in route else "op_kind": kind} if in_spec else {}
        answer = await form.send(crawl.console, **chosen, **{name: text})
        place = f"{form.method} {form.action} {name}={text[:9]}"
        again = [
            control
            for one in answer.all("form", action=form.action)
            for control in one.all(name=name)
        ]
        if error := error_of(answer):
            faults.append(f"{place}: {error}")
        elif answer.response.status_code == 422 and again and name != TYPED_FIELD:
            refused.add(name)
            if text not in [one.attributes.get("value", one.text) for one in again]:
                faults.append(f"{place}: the input is lost")
    assert refused >= {"spread", "expires_at", "max_rows_per_second", "rate", "run_at", "until"}
    posted = [one for key, one in crawl.forms.items() if key[1] == "post" and key[0] != "/logout"]
    for form in posted * 2:  # as from pages that are out of date
        error = error_of(await form.send(crawl.console))
        faults += [f"{form.action}: {error}"] if error else []
    assert not faults, "\n".join(faults)


def page_routes(app) -> list[PageRoute]:
    return [route for route in all_routes(app) if isinstance(route, PageRoute)]


async def test_no_form_ends_on_the_error_page(visit, pool, database_url, client):
    app = local_app(pool)
    crawl = Crawl(visit(app=app), page_routes(app))
    await crawl.visit(*PREVIEWS, *await fill(database_url))
    await client.hold_batch_operations()
    await crawl.visit("/operations", follow=False)
    posts = {route.path for route in crawl.routes if "POST" in route.methods}
    assert posts - {route for route, *_ in crawl.forms} == NOT_REACHED
    await try_all_forms(crawl)


async def test_no_form_of_a_fleet_ends_on_the_error_page(visit, two, fleet_app):
    crawl = Crawl(visit(app=fleet_app), page_routes(fleet_app))
    await crawl.console.log_in("operator")
    await crawl.visit(*PREVIEWS, *await fill(two.urls["us"]))
    await try_all_forms(crawl)
