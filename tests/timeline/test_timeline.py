"""The timeline lists who changed what, when and why, whichever interface made the change."""

import asyncio
import csv
from datetime import UTC, datetime, timedelta
from pathlib import Path

import psycopg
import pytest

from awa import batch
from awa.core.errors import ValidationError
from awa.timeline import service
from awa.timeline.service import EventFilter
from awa.timeline.wording import ACTIONS, describe
from tests.fixtures.api import TOKENS, fields_of
from tests.timeline.events import events


async def actions(client, **conditions):
    return [event["action"] for event in await events(client, **conditions)]


async def test_pause_leaves_a_trace_after_it_is_resumed(client, world):
    await client.pause_queue("email", "on-call", "provider is down")
    await client.pause_queue("email", "late", "already paused")
    await client.resume_queue("email")
    await client.resume_queue("email")

    paused, resumed = await events(client)
    assert (paused["action"], paused["subject"]) == ("queue.paused", "email")
    assert (paused["actor"], paused["reason"]) == ("on-call", "provider is down")
    assert (resumed["action"], resumed["reason"]) == ("queue.resumed", None)
    assert (resumed["actor"],) == await world.fetch("SELECT session_user")


def test_pause_without_a_name_records_the_database_user(awa, rows):
    ((user,),) = rows("SELECT session_user")
    assert awa("--json", "queue", "pause", "email").document["paused_by"] == user


async def test_settings_that_are_changed_with_sql_appear(client, conn):
    await conn.execute("INSERT INTO awa.queue_meta (queue, max_running) VALUES ('a', 3)")
    await conn.execute("UPDATE awa.queue_meta SET max_running = 3, description = 'x'")
    await conn.execute("UPDATE awa.queue_meta SET paused = true, dlq_enabled = true")
    await conn.execute("DELETE FROM awa.queue_meta")

    assert [event["description"] for event in await events(client)] == [
        "Changed the limits of the queue a: it runs at most 3 jobs at once (before: no limit)",
        "Paused the queue a",
        "Configured the queue a: it keeps dead letters",
        "Resumed the queue a",
        "Changed the limits of the queue a: it has no limit (before: runs at most 3 jobs at once)",
        "Configured the queue a: it no longer keeps dead letters",
    ]


async def test_events_of_an_operation_outlive_it_and_have_no_personal_data(client, world):
    await world.enqueue(3, "a", kind="k", tags=["customer:acme"])
    selected = {"queue": "a", "tag": "customer:acme"}
    operation = await client.move_queue("b", filter=selected, reason="too slow")
    await client.pause_batch_operation(operation["id"])
    await client.resume_batch_operation(operation["id"])
    await client.cancel_batch_operation(operation["id"])
    await batch.Bulk(client.pool, client.settings).run("cancel", selected, {"reason": "acme"}, None)
    await client.purge_batch_operations(datetime.now(UTC))

    first = await events(client, subject=str(operation["id"])[:8])
    assert [event["action"].removeprefix("operation.") for event in first] == [
        "submitted", "paused", "resumed", "cancelled", "purged",
    ]  # fmt: skip
    assert first[0]["reason"] == "too slow"
    assert first[0]["description"].endswith(
        "move jobs in the queue a, selected by tag (to the queue b)"
    )
    assert await events(client, queue="b") == first
    (completed,) = await events(client, action="operation.completed")
    assert completed["description"].endswith(": 3 jobs cancelled")
    assert "acme" not in str(await events(client))


async def test_rules_schedules_holds_and_single_jobs_appear(client, world):
    rule = await client.create_rule("hold", {}, {"kind": "k"}, reason="bad deploy")
    await client.end_rule(rule["id"], reason="fixed")
    await client.hold_batch_operations()
    await client.release_batch_operations()
    await world.conn.execute("""
        INSERT INTO awa.cron_jobs (name, app, cron_expr, timezone, missed, args, options)
        VALUES ('report', 'a', '0 9 * * *', 'UTC', 'coalesce', '{}', '{"kind": "r"}')""")
    await client.pause_cron_job("report")
    await client.resume_cron_job("report")
    job = await client.trigger_cron_job("report")
    await client.move_job(job.id, "b")
    await client.set_job_priority(job.id, 1)
    await client.reschedule_job(job.id, datetime.now(UTC) + timedelta(hours=1))
    await client.cancel(job.id)
    await client.retry(job.id)

    found = await actions(client)
    assert found == [
        "rule.created", "rule.ended", "operation.all_held", "operation.all_released",
        "schedule.created", "schedule.paused", "schedule.resumed", "schedule.triggered",
        "job.moved", "job.reprioritised", "job.rescheduled", "job.cancelled", "job.retried",
    ]  # fmt: skip
    assert set(found) <= set(ACTIONS)
    assert [event["reason"] for event in await events(client, action="rule")] == [
        "bad deploy",
        "fixed",
    ]
    assert await actions(client, queue="b") == found[-5:]
    assert [one["action"] for one in await service.marks(world.conn, "b")] == found[3::-1]


async def test_requests_are_recorded_with_the_name_of_their_token(new_api, client):
    api = new_api(tokens=TOKENS, token="operator")
    await client.pause_queue("email")
    assert (await api.post("/api/queues/email/resume")).status_code == 200
    await client.pause_queue("email")

    listed = (await api.get("/api/events", params={"actor": "deploy"})).json()
    assert [one["action"] for one in listed["items"]] == ["queue.resumed"]
    first = (await api.get("/api/events", params={"limit": 2, "since": "2h"})).json()
    rest = (await api.get("/api/events", params={"cursor": first["next_cursor"]})).json()
    assert [one["id"] for one in first["items"] + rest["items"]] == [3, 2, 1]
    assert fields_of(await api.get("/api/events", params={"since": "soon"})) == {"since"}


async def test_conditions_are_checked_and_limit_the_period(client):
    await client.pause_queue("a")
    await client.pause_queue("b")
    first, second = await events(client)
    assert await events(client, since=second["at"]) == [second]
    assert await events(client, until=second["at"]) == [first]
    with pytest.raises(ValidationError, match=r"queue\.paused"):
        EventFilter.parse(action="queue.pause")
    with pytest.raises(ValidationError, match="later than since"):
        EventFilter.parse("1h", "2h")


async def test_timeline_is_append_only_and_keeps_a_year(client, conn):
    await conn.execute("""
        INSERT INTO awa.events (at, actor, action, subject, details)
        SELECT now() - days * interval '1 day', 'a', 'later.added', days, '{}'
          FROM unnest('{365,367}'::int[]) days""")
    for statement in ("UPDATE awa.events SET actor = 'b'", "TRUNCATE awa.events"):
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            await conn.execute(statement)
    await client.pause_queue("a")
    assert [event["subject"] for event in await events(client)] == ["365", "a"]
    assert describe("later.added", "365", {}) == "later.added: 365"


async def test_page_filters_events_and_shows_text_as_text(console, client):
    await client.pause_queue("a", reason="<b>now</b>")
    await client.pause_queue("b")
    page = (await console.client.get("/timeline", params={"queue": "a"})).text
    assert "&lt;b&gt;now" in page
    assert "Paused the queue b" not in page
    await console.get("/timeline", 422, since="soon")


def test_command_merges_the_databases_of_a_fleet(bare, two):
    for name in ("eu", "us", "eu"):
        assert bare("--database", name, "queue", "pause", f"q{sum(two.counts('events'))}").code == 0
    items = bare("--json", "events", "--since", "1h").document["items"]
    assert [(one["database"], one["subject"]) for one in items] == [
        ("eu", "q2"), ("us", "q1"), ("eu", "q0"),
    ]  # fmt: skip
    with two.down("us"):
        ran = bare("events")
    assert ran.code == 1
    assert "Paused the queue q2" in ran.out
    assert "us" in ran.err


def test_commands_record_their_reason(awa, rows):
    awa("queue", "limit", "a", "--max-running", "2", "--reason", "overload")
    awa("queue", "pause", "a")
    awa("queue", "resume", "a", "--reason", "fixed")
    assert rows("SELECT reason FROM awa.events ORDER BY id") == [("overload",), (None,), ("fixed",)]


async def test_export_has_every_event_and_no_formula(client, api, awa, monkeypatch):
    monkeypatch.setattr(service, "PAGE_MAX_ROWS", 2)
    for number in range(5):
        await client.pause_queue(f"q{number}", "=SUM(A1)", "-1")
    assert len(await client.list_events(limit=4)) == 4

    download = await api.get("/api/events/export.csv")
    rows = list(csv.DictReader(download.text.splitlines()))
    assert [row["subject"] for row in rows] == ["q4", "q3", "q2", "q1", "q0"]
    assert (rows[0]["actor"], rows[0]["reason"]) == ("'=SUM(A1)", "'-1")
    assert (await asyncio.to_thread(awa, "events", "--output", "all.csv")).code == 0
    assert await asyncio.to_thread(Path("all.csv").read_bytes) == download.content
    assert (await asyncio.to_thread(awa, "events", "--output", "all.xlsx")).code == 2
    lines = (await api.get("/api/events/export.ndjson", params={"queue": "q1"})).json()
    assert lines["actor"] == "=SUM(A1)"


async def test_request_for_approval_follows_its_submission(client):
    await client.set_approval_policy(irreversible=True, reason="audit")
    operation = await client.submit_batch_operation("discard", {}, filter={"queue": "a"})
    await client.reject_batch_operation(operation["id"])
    assert (await actions(client))[:4] == [
        "policy.changed", "operation.submitted", "operation.approval_requested", "operation.rejected",
    ]  # fmt: skip
