"""Marker values go through every feature. No secret leaves Awa, every change names its actor, and
an erasure leaves nothing. The tests share one planted database, which each of them copies.
"""

import asyncio
import base64
import io
import logging
import re
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from uuid import uuid4

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

import awa
from awa.batch.report import webhook
from awa.core import webhooks
from awa.core.engine.maintaining.leases import LeaseGuard
from awa.monitoring.notifying.notices import Notifier
from awa.toolkit.cli import logs
from awa.toolkit.http.access import Right, right_of
from tests.batch.kit import new_runner, operate, rows, value
from tests.concurrency.markers import publishing, readers
from tests.concurrency.markers.plant import CUSTOMER, plant
from tests.concurrency.markers.shop import SECRET
from tests.conftest import PATIENCE
from tests.fixtures.deploys import worker_of

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

LEAK = rf"{SECRET}[\w-]*"
CONTROL = "[\x07\x1b\x9b]"
# The webhook's requests are caught before they are sent.
SETTINGS = awa.Settings(operation_webhook_url="http://localhost/notices")


@pytest.fixture(scope="module")
def original(databases, tmp_path_factory):
    """The URL of the planted database, what is in it, and the logs and notices of its worker."""
    texts = {"text log": io.StringIO(), "JSON log": io.StringIO(), "notices": io.StringIO()}
    handlers = [logging.StreamHandler(texts[name]) for name in ("text log", "JSON log")]
    handlers[0].setFormatter(logs._text_formatter())
    handlers[1].setFormatter(logs.JsonFormatter())
    # A file, because Celery's tasks run in other processes.
    task_log = logging.FileHandler(tmp_path_factory.mktemp("markers") / "tasks.log")

    def post(_url, _secret, body, **_options):
        texts["notices"].write(body.decode())

    with databases.migrated() as url, pytest.MonkeyPatch.context() as patch:
        for name, patience in PATIENCE.items():  # the fixtures of a test come after this one
            patch.setattr(name, patience)
        patch.setenv("AWA_DATABASE_URL", url)
        patch.setattr(logging.getLogger("awa"), "handlers", handlers)
        patch.setattr(logging.getLogger("celery"), "handlers", [task_log])
        patch.setattr(webhooks, "post", post)
        planted = asyncio.run(plant(url, SETTINGS))
        asyncio.run(_send_notices(url))
        patch.undo()
        task_log.close()
        texts["task log"] = io.StringIO(Path(task_log.baseFilename).read_text())
        yield url, planted, {name: text.getvalue() for name, text in texts.items()}


async def _send_notices(url):
    async with awa.AsyncClient(url) as client, client.connection():
        while await webhook.send_next(client.pool, SETTINGS):
            pass
        # The notices of the second receiver stay in the database, for the erasure.
        settings = replace(SETTINGS, notify_urls="http://localhost/unsent")
        leader = Notifier(client.pool, settings, LeaseGuard(uuid4(), None))
        await leader.check()
        await leader.check()
        while await leader.send_next(leader.receivers[-1]):
            pass


@pytest.fixture
def database_url(databases, original):
    with databases.copy_of(original[0]) as url:
        yield url


@pytest.fixture
def planted(original):
    return original[1]


def leaks(texts, pattern=LEAK):
    found = {where: set(re.findall(pattern, text)) for where, text in texts.items()}
    return {where: markers for where, markers in found.items() if markers}


async def test_every_way_to_publish_has_stored_its_secret(conn):
    stored = await value(
        conn,
        "SELECT concat((SELECT string_agg(concat(j, awa.result_of(j.id)), ' ') FROM awa.jobs j),"
        " (SELECT string_agg(c::text, ' ') FROM awa.cron_jobs c),"
        " (SELECT string_agg(s::text, ' ') FROM awa.workflow_steps s))",
    )
    ways = {marker.removeprefix(f"{SECRET}-") for marker in re.findall(LEAK, stored)}
    assert publishing.WAYS - ways == set()


async def test_no_route_shows_a_secret_to_a_viewer(database_url, planted, monkeypatch):
    monkeypatch.setattr("awa.toolkit.http.sse.STREAM_MAX_S", 0.01)
    monkeypatch.setattr("awa.toolkit.http.sse.HEARTBEAT_S", 0.5)
    texts, unread = await readers.read_routes(database_url, planted)
    assert leaks(texts) == {}
    assert len(leaks(texts, CUSTOMER)) > len(planted.jobs)
    # These need a fleet, an upload, a selection of jobs or the name of a file.
    assert [p for p in unread if not re.search("missing|jobs/change|static", p)] == []


def test_no_command_shows_a_secret_to_a_viewer_or_controls_the_terminal(
    database_url, planted, bare
):
    role = f"viewer_{uuid4().hex}"
    with psycopg.connect(database_url, autocommit=True) as conn:
        conn.execute(f"CREATE ROLE {role}; SELECT awa.grant_role('{role}', 'viewer')")
    url = make_conninfo(database_url, options=f"-c role={role}")
    texts, succeeded = readers.run_commands(
        lambda *words: bare("--database-url", url, *words), planted
    )
    assert leaks(texts) == {}
    # An export keeps its characters, unless it is written to a terminal.
    assert leaks(texts, CONTROL).keys() <= {"job export", "job export --json"}
    assert succeeded >= {"job show", "job export", "batch-ops items", "cron show", "workflow show"}


def test_no_command_shows_a_secret_to_the_owner_without_reveal(database_url, planted, bare):
    texts, succeeded = readers.run_commands(
        lambda *words: bare("--database-url", database_url, *words), planted
    )
    assert "job export" in leaks(texts)  # JSON lines stay whole
    assert [words for words in leaks(texts) if not words.startswith("job export")] == []
    assert succeeded >= {"job list", "job show", "cron show", "workflow show", "bulk cancel"}


def test_no_log_or_notice_has_a_secret_or_controls_the_terminal(original):
    texts = original[2]
    assert (leaks(texts), leaks(texts | {"notices": ""}, CONTROL)) == ({}, {})
    assert "was refused" in texts["text log"]
    assert f"{CUSTOMER} tries •••" in texts["task log"]
    assert "bobby-tables tries •••" in texts["task log"]
    assert "edit_args" in texts["notices"]
    assert "rule_active" in texts["notices"]


async def test_an_erasure_leaves_nothing_of_the_customer(conn, pool):
    where = {"args_contains": {"customer": CUSTOMER}}
    done = await operate(conn, await new_runner(conn, pool), "erase", {}, where)
    data = CUSTOMER.encode()
    forms = [base64.b64encode(b"x" * n + data).decode()[4:-4] for n in range(3)]
    look = "SELECT true FROM ONLY awa.{} t, unnest(%s::text[]) f WHERE strpos(t::text, f) > 0"
    tables = await rows(conn, "SELECT tablename FROM pg_tables WHERE schemaname = 'awa'")
    names = [table["tablename"] for table in tables]
    forms += [CUSTOMER, data.hex()]
    assert [name for name in names if await value(conn, look.format(name), forms)] == []
    assert done["remains"] == {}
    assert await value(conn, "SELECT count(*) FROM awa.jobs WHERE kind = 'price'") == 3


# The timeline has no events for new jobs. Approvals and fleets test their own actors.
UNRECORDED = {
    "POST /api/jobs",
    *(f"POST /api/batch-ops/{{id}}/{action}" for action in ("approve", "reject", "missing")),
}
CHANGES = [
    ("POST /api/batch-ops/hold", {}),
    ("POST /api/batch-ops/release", {}),
    ("POST /api/batch-ops", {"op_kind": "cancel", "spec": {}, "filter": {"kind": "none"}}),
    ("PATCH /api/batch-ops/{id}", {"state": "cancelling"}, "pending"),
    ("POST /api/batch-ops/{id}/continue", {}, "first"),
    ("POST /api/batch-ops/{id}/undo", {}, "ended"),
    ("DELETE /api/batch-ops", None),
    ("POST /api/rules", {"action": "hold", "spec": {}, "filter": {"kind": "none"}}),
    ("PATCH /api/rules/{id}", {"expires_at": "2099-01-01T00:00:00Z"}, "rule"),
    ("DELETE /api/rules/{id}", None, "rule"),
    ("PATCH /api/jobs/{id}", {"priority": 3}, "upload"),
    ("POST /api/workflows/{id}/signals", {"name": "go"}, "upload"),
    ("POST /api/jobs/{id}/cancel", {}, "upload"),
    ("POST /api/jobs/{id}/retry", None, "upload"),
    ("PATCH /api/queues/{queue:name}", {"max_running": 3}, "idle"),
    ("POST /api/queues/{queue:name}/resume", {}, "idle"),
    ("POST /api/queues/{queue:name}/pause", {}, "idle"),
    ("POST /api/queues/{queue:name}/drain", {}, "idle"),
    ("POST /api/releases/{release:name}/pause", {}, "1.5"),
    ("POST /api/releases/{release:name}/resume", {}, "1.5"),
    ("PUT /api/dlq/queues/{queue:name}", None, "idle"),
    ("DELETE /api/dlq/queues/{queue:name}", None, "idle"),
    ("POST /api/dlq/{id}/retry", {}, "provider"),
    ("POST /api/dlq/retry", {"kind": "refuse"}),
    ("POST /api/dlq/purge", {"queue": "celery"}),
    *((f"POST /api/cron/{{name:name}}/{verb}", {}, "nightly") for verb in ("pause", "resume")),
    ("POST /api/cron/{name:name}/trigger", {}, "nightly"),
    ("POST /api/cron/{name:name}/backfill", {"since": "2024-01-01"}, "nightly"),
    ("PUT /api/cron/{name:name}", {"cron_expr": "@yearly", "kind": "report"}, "report-42"),
    ("PATCH /api/cron", {"action": "pause", "search": "report-42"}),
    ("DELETE /api/cron/{name:name}", None, "old"),
]


async def test_each_change_has_an_event_with_its_actor(database_url, planted, conn):
    ids = {row["kind"]: row["id"] for row in await rows(conn, "SELECT kind, id FROM awa.jobs")}
    ids |= {"ended": planted.operations[-2], "pending": planted.operations[-1]}
    ids |= {"rule": planted.rules[0], "first": planted.operations[0]}
    await worker_of(conn, "1.5")
    await conn.execute("UPDATE awa.cron_jobs SET created_at = '2024-01-01Z'")  # for a missed tick
    newest = "SELECT max(id) FROM awa.events"
    actors = (
        "SELECT array_agg(DISTINCT actor) FROM awa.events WHERE id > %s AND actor !~ '^runtime'"
    )
    seen = {}
    async with readers.caller(database_url, "admin") as (http, routes):
        for route, body, *subject in CHANGES:
            method, path = route.split()
            path = re.sub("{.*}", "".join(str(ids.get(one, one)) for one in subject), path)
            is_purge = route == "DELETE /api/batch-ops"
            params = {"before": datetime.now(UTC).isoformat()} if is_purge else None
            before = await value(conn, newest)
            response = await http.request(method, path, json=body, params=params)
            seen[route] = (
                await value(conn, actors, before) if response.is_success else response.text
            )
    changing = {
        f"{min(route.methods)} {route.path}"
        for route in routes
        if route.path.startswith("/api") and right_of(route.endpoint) in (Right.CHANGE, Right.ADMIN)
    }
    assert seen == {route: ["root"] for route in changing - UNRECORDED}
    revocations = "SELECT count(*) FROM awa.events WHERE details ->> 'change' LIKE '%%revoke%%'"
    assert await value(conn, revocations) == 1
