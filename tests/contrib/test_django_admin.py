"""The admin pages for jobs and queues."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from html import unescape
from io import StringIO
from typing import Any

import psycopg
import pytest
from django.core.management import call_command
from django.test import Client

import awa
from awa.batch.kinds import KINDS
from tests.contrib.django_site import Staff, on_database
from tests.fixtures.waiting import until

JOBS, QUEUES = "/admin/awa/job/", "/admin/awa/queue/"


@pytest.fixture
def client(django_db: Any, database_url: str) -> Iterator[awa.Client]:
    with awa.Client(database_url) as client:
        client.insert_many(
            [{"to": "<ada>", "password": "hunter2"}] * 60, kind="mail", queue="email"
        )
        client.insert({}, kind="other")
        yield client


def browser(*permissions: str) -> Any:
    return Client(staff=Staff(permissions))


def confirm(web: Any, page: Any, **more: str) -> Any:
    shown = page.context_data
    fields = {"plan_token": shown["preview"]["plan_token"], "key": shown["key"], **more}
    return web.post(page.wsgi_request.get_full_path(), fields, follow=True)


def test_jobs_are_searched_and_paged_without_revealing_secrets(client: awa.Client) -> None:
    web = browser("view_job")
    first = web.get(JOBS, {"q": "queue:email"}).context_data
    rows = web.get(JOBS, {"q": "queue:email", "cursor": first["cursor"]}).context_data["rows"]
    assert (len(first["rows"]), len(rows)) == (50, 10)
    text = web.get(f"{JOBS}{rows[0]['id']}/").text
    assert "&lt;ada&gt;" in text
    assert "hunter2" not in text
    assert web.get(JOBS, {"q": 'args:{"to":"<ada>"}'}).context_data["rows"]
    assert "rows" not in web.get(JOBS, {"q": 'args:{"password":"hunter2"}'}).context_data
    assert web.get(f"{JOBS}999999/").status_code == 404


def test_lists_show_the_own_arguments_of_django_tasks(jobs, awa, monkeypatch) -> None:
    monkeypatch.setenv("AWA_MASKED_KEYS", "+ city")
    jobs.log_in.enqueue("ada", "hunter2", 1, city="Paris")
    web = browser("change_job")
    pages = [web.get(JOBS), web.get(f"{JOBS}operation/?action=cancel&q=queue:default&preview=1")]
    for page in pages:
        assert '>name="ada" password="•••" city="•••" args="•••"<' in unescape(page.text)
    for command in [("job", "list"), ("bulk", "cancel", "queue:default", "--preview")]:
        assert ' name="ada"' in awa(*command).out
    assert '"positional"' in awa("job", "list", "--json").out


@pytest.mark.parametrize(
    ("search", "advice"), [("mai", "text:mai"), ("-kind:mial", "write -kind:mail;")]
)
def test_search_with_two_readings_is_listed_but_not_changed(
    client: awa.Client, search: str, advice: str
) -> None:
    web = browser("change_job")
    assert web.get(JOBS, {"q": search}).context_data["rows"]
    page = web.post(f"{JOBS}?q={search}", {"action": "cancel", "all": ""}, follow=True)
    assert (page.status_code, advice in page.text) == (400, True)


def test_action_on_all_matching_jobs_submits_one_operation(client: awa.Client) -> None:
    web = browser("change_job")
    url = web.post(f"{JOBS}?q=queue:email", {"action": "move_queue", "all": ""}).url
    assert "queue" in web.get(f"{url}&preview=1").context_data["form"].errors
    page = web.get(f"{url}&preview=1&queue=slow&priority=4")
    assert "Move 60 jobs to slow" in page.text
    web.post(page.wsgi_request.get_full_path())  # without the preview's token
    assert client.list_batch_operations() == []
    confirm(web, page)
    assert "(pending, with a hold, ada)" in confirm(web, page).text  # a double click
    (operation,) = client.list_batch_operations()
    client.start(roles=["maintenance"])
    client.wait_batch_operation(operation["id"], timeout=120)
    assert [job.priority for job in client.list_jobs(queue="slow", limit=100)] == [4] * 60


@pytest.mark.parametrize(
    ("query", "checkbox"),
    [
        ("action=cancel&q=queue:email", "checked"),
        ("action=move_queue&q=queue:email&preview=1&queue=slow", "checked"),
        ("action=set_priority&q=queue:email&preview=1&priority=1", "unchecked"),
        ("action=cancel&q=queue:email -parent:7", "checked"),
    ],
)
def test_hold_is_offered_as_in_the_console(
    client: awa.Client, query: str, checkbox: str | None
) -> None:
    page = browser("change_job").get(f"{JOBS}operation/?{query}")
    assert ('name="hold_jobs"' in page.text) == (checkbox is not None)
    assert ('name="hold_jobs" value="1" checked' in page.text) == (checkbox == "checked")


@pytest.mark.parametrize("fields", [{"hold_jobs": "1"}, {}])
def test_operation_holds_its_jobs_if_the_checkbox_is_sent(
    client: awa.Client, fields: dict[str, str]
) -> None:
    web = browser("change_job")
    page = web.get(f"{JOBS}operation/?action=cancel&q=queue:email")
    listed = confirm(web, page, hold_proposed="1", **fields)
    (operation,) = client.list_batch_operations()
    assert operation["hold_jobs"] == bool(fields) == ("with a hold" in listed.text)


def test_action_applies_only_to_selected_jobs(client: awa.Client) -> None:
    web, ids = browser("change_job"), sorted(job.id for job in client.list_jobs(limit=2))
    assert web.post(JOBS, {"action": "cancel"}).url == JOBS
    for action in web.get(JOBS).context_data["actions"]:
        page = web.post(JOBS, {"action": action, "selected": ids}, follow=True)
        assert (page.status_code, page.context_data["form"].errors) == (200, {})
    confirm(web, web.post(JOBS, {"action": "cancel", "selected": ids}, follow=True))
    assert [one["filter"] for one in client.list_batch_operations()] == [{"ids": ids}]


def test_jobs_that_arrive_after_the_preview_are_left_out(client: awa.Client) -> None:
    web = browser("view_queue", "change_job")
    page = web.post(QUEUES, {"action": "cancel", "selected": "email"}, follow=True)
    client.insert_many([{}] * 60, kind="mail", queue="email")
    confirm(web, page)
    (operation,) = client.list_batch_operations()
    assert (operation["confirmed"], operation["arrived_later"]) == (60, 60)


def test_queues_are_paused_and_resumed(client: awa.Client) -> None:
    web = browser("change_queue")
    for action, paused in ("pause", True), ("resume", False):
        page = web.post(QUEUES, {"action": action, "selected": "email"}, follow=True)
        assert ("paused by ada" in page.text) == client.queue_stats("email")[0]["paused"] == paused


@pytest.mark.server
def test_change_is_not_confirmed_if_its_wait_for_the_standby_is_cancelled(own_server: Any) -> None:
    url = own_server.url()
    with awa.Client(url) as client, psycopg.connect(url, autocommit=True) as conn:
        client.migrate()
        conn.execute("ALTER SYSTEM SET synchronous_standby_names = 'gone'")
    own_server.halt()
    own_server.restart()
    cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
    with (
        on_database(url),
        ThreadPoolExecutor() as threads,
        psycopg.connect(url, autocommit=True) as conn,
    ):
        pause = {"action": "pause", "selected": "email"}
        posting = threads.submit(browser("change_queue").post, QUEUES, pause)
        until(lambda: conn.execute(cancel) and posting.done())
    assert posting.result().status_code == 503
    assert "synchronous standby" in posting.result().text


def test_pages_require_permissions_and_a_csrf_token(django_db: Any) -> None:
    viewer, pause = browser("view_job", "view_queue"), {"action": "pause", "selected": "email"}
    responses = [
        *(browser().get(url) for url in (JOBS, f"{JOBS}1/", QUEUES)),
        viewer.post(f"{JOBS}operation/?action=cancel"),
        viewer.post(QUEUES, pause),
        Client(enforce_csrf_checks=True, staff=Staff(("change_queue",))).post(QUEUES, pause),
    ]
    assert {response.status_code for response in responses} == {403}


def test_action_that_cannot_be_undone_requires_the_permission_to_delete(
    django_db: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(KINDS["cancel"], "undoable", False)
    for permission, status in ("change_job", 403), ("delete_job", 200):
        assert (
            browser("view_job", permission).get(f"{JOBS}operation/?action=cancel").status_code
            == status
        )


def test_dumpdata_skips_the_models_without_tables(django_db: Any) -> None:
    call_command("dumpdata", "awa", "--all", stdout=(out := StringIO()))
    assert out.getvalue().strip() == "[]"


def test_jobs_of_a_paused_queue_are_marked(client: awa.Client) -> None:
    client.pause_queue("default")
    assert browser("view_job").get(JOBS).text.count("available (queue paused)") == 1
