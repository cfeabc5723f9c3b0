"""A list keeps its search, filters and order after a search, a link or a button."""

from urllib.parse import parse_qsl, urlsplit

import pytest

from tests.fixtures.pages import ORIGIN

SCHEDULES = {"search": "da", "kind": "report", "retired": "1", "sort": "-name"}
QUEUES = {"search": "ma", "unused": "shown", "sort": "-queue"}


def view_of(address):
    return urlsplit(address).path, dict(parse_qsl(urlsplit(address).query))


def link_named(page, text):
    return next(link.attributes["href"] for link in page.all("a") if link.text == text)


@pytest.fixture(autouse=True)
async def subjects(client):
    await client.insert({}, kind="report", queue="email")
    await client.set_dlq("email", True)
    await client.set_cron_job("daily", "0 9 * * *", {}, kind="report")


@pytest.mark.parametrize(
    ("path", "view"),
    [
        ("/cron", SCHEDULES),
        ("/queues", QUEUES),
        ("/kinds", {"search": "re", "range": "24h", "sort": "-kind"}),
    ],
)
async def test_search_keeps_the_view(console, path, view):
    assert (await console.get(path, **view)).form(path).fields == view


@pytest.mark.parametrize(
    ("path", "view", "actions"),
    [
        ("/cron", SCHEDULES, ["/pause", "/resume"]),
        ("/cron/schedule", {"name": "daily"}, ["/pause", "/resume"]),
        ("/queues", QUEUES, ["/pause", "/resume"]),
        ("/queues/email", {"range": "24h", "sort": "host"}, ["/pause", "/resume"]),
        ("/dead-letters", {"sort": "-depth"}, ["/keep"]),
    ],
)
@pytest.mark.parametrize("update", [{}, {"part": "live"}], ids=["loaded", "updated"])
async def test_button_returns_to_the_view(console, path, view, actions, update):
    for action in actions:
        answer = await console.send(await console.get(path, **view, **update), action)
        assert view_of(answer.location) == (path, view)


async def test_form_with_fields_returns_to_the_view_that_the_browser_names(client, console):
    operation = await client.bulk.cancel("kind:report")
    address = f"/operations/{operation['id']}?outcome=pending&sort=-job_id"
    form = (await console.follow(address)).form("/cancel")
    headers = {"Origin": ORIGIN, "Referer": ORIGIN + address}
    answer = await console.client.post(form.action, data=form.fields, headers=headers)
    assert answer.headers["location"] == address


@pytest.mark.parametrize("page", ["https://example.org/cron", "//example.org", "/a/../b", ""])
async def test_button_returns_only_to_a_page_of_the_console(console, page):
    answer = await console.send(await console.get("/cron"), "/pause", form_page=page)
    assert answer.location == "/cron"


@pytest.mark.parametrize(
    ("path", "view", "text", "changes"),
    [
        ("/cron", SCHEDULES, "Hide retired schedules", {"retired": None}),
        ("/cron", {"sort": "name"}, "Show retired schedules", {"retired": "1"}),
        ("/queues", {"search": "none", "sort": "queue"}, "All queues", {"search": None}),
        ("/operations", {"sort": "state"}, "Completed", {"state": "completed"}),
    ],
)
async def test_filter_keeps_the_rest_of_the_view(console, path, view, text, changes):
    link = link_named(await console.get(path, **view), text)
    assert view_of(link)[1] == {name: value for name, value in (view | changes).items() if value}


async def test_removal_of_a_schedule_returns_to_the_view(console, conn):
    await conn.execute("UPDATE awa.cron_jobs SET retired_at = now()")
    question = await console.follow(link_named(await console.get("/cron", **SCHEDULES), "Remove…"))
    assert view_of((await console.send(question, "/remove")).location) == ("/cron", SCHEDULES)


async def test_change_of_many_schedules_returns_to_the_view(client, console):
    await client.pause_cron_job("daily")
    link = link_named(await console.get("/cron", **SCHEDULES), "Change many…")
    preview = await console.follow(f"{link}&action=resume")
    assert view_of((await console.send(preview, "/change")).location) == ("/cron", SCHEDULES)
