"""List, preview, scan and recheck compile a filter in the same way and select the same jobs."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from psycopg import sql

from awa.batch.preview.preview import preview
from awa.batch.request.records import read as batch
from awa.batch.run.runner import Runner
from awa.batch.submit import control as batch_control
from awa.batch.submit.submit import submit
from awa.core.db import run
from awa.core.query.fields import FIELDS
from awa.core.query.filter import NOT_IN_EXCLUSIONS, JobFilter
from awa.core.query.sql import compile_filter
from tests.batch.kit import Conn, Row, add_jobs, claim_jobs, operate, rows, run_to_end, value

# The conditions of filters are built in Python, so the record of SQL has no names for them.
pytestmark = [pytest.mark.server, pytest.mark.storage]

NOON = datetime(2026, 6, 1, 12, tzinfo=UTC)


async def fill(conn: Conn) -> list[Row]:
    """Create jobs of all kinds, and return them as awa.jobs shows them."""
    metadata = {"n": 1, "_awa_context": {"n": 2, "a.b": 3}}
    await add_jobs(
        conn, 3, queue="email", kind="send_email", tags=["a", "b"], args={"to": {"x": 1}}
    )
    await add_jobs(
        conn, 2, queue="email", kind="send_text", tags=["b", "c"], priority=1, metadata=metadata
    )
    await add_jobs(conn, 2, queue="bulk", kind="send_email", priority=4, args=[1, {"k": "v"}])
    await add_jobs(conn, 2, queue="bulk", kind="report", run_at=datetime(2100, 1, 1, tzinfo=UTC))
    await add_jobs(conn, 1, queue="bulk", kind="report", run_at=datetime(2101, 1, 1, tzinfo=UTC))
    await conn.execute(
        "UPDATE awa.deferred_jobs SET state = 'retryable', attempt = 2,"
        """ errors = '[{"attempt": 1, "error": "read timeout"},"""
        """ {"attempt": 2, "error": "boom", "at": "2026-06-01T12:00:00Z"}]'"""
        " WHERE run_at > '2100-06-01'"
    )
    await conn.execute(
        "UPDATE awa.deferred_jobs SET concurrency_key = 'report-' || state, concurrency_limit = 1"
    )
    return await rows(conn, "SELECT * FROM awa.jobs ORDER BY id")


CASES: list[tuple[dict[str, Any], Callable[[Row], bool]]] = [
    ({"kind": "send_email"}, lambda j: j["kind"] == "send_email"),
    ({"kinds": ["report", "send_text"]}, lambda j: j["kind"] in {"report", "send_text"}),
    ({"kind_prefix": "send_"}, lambda j: j["kind"].startswith("send_")),
    ({"kind_prefix": "send%"}, lambda j: False),
    ({"queue": "email"}, lambda j: j["queue"] == "email"),
    ({"queues": ["email", "none"]}, lambda j: j["queue"] == "email"),
    ({"ids": [1, 4, 9, 999]}, lambda j: j["id"] in {1, 4, 9}),
    ({"tag": "b"}, lambda j: "b" in j["tags"]),
    ({"tags_any": ["a", "c"]}, lambda j: bool({"a", "c"} & set(j["tags"]))),
    ({"tags_all": ["b", "c"]}, lambda j: {"b", "c"} <= set(j["tags"])),
    ({"tags_none": ["a"]}, lambda j: "a" not in j["tags"]),
    ({"state": "available"}, lambda j: j["state"] == "available"),
    ({"state": "scheduled"}, lambda j: j["state"] == "scheduled"),
    ({"state": "retryable"}, lambda j: j["state"] == "retryable"),
    ({"priority": 4}, lambda j: j["priority"] == 4),
    ({"attempt_gte": 1}, lambda j: j["attempt"] >= 1),
    ({"attempt_lt": 2}, lambda j: j["attempt"] < 2),
    ({"run_at_gte": "2100-06-01T00:00:00Z"}, lambda j: j["run_at"].year > 2100),
    ({"run_at_lt": "2100-06-01T00:00:00Z"}, lambda j: j["run_at"].year <= 2100),
    ({"created_at_gte": NOON - timedelta(days=36_500)}, lambda j: True),
    ({"created_at_lt": NOON - timedelta(days=36_500)}, lambda j: False),
    ({"error_contains": "timeout"}, lambda j: j["state"] == "retryable"),
    ({"error_contains": "TIMEOUT"}, lambda j: False),
    ({"args_contains": {"to": {"x": 1}}}, lambda j: j["args"] == {"to": {"x": 1}}),
    ({"args_contains": [{"k": "v"}]}, lambda j: j["args"] == [1, {"k": "v"}]),
    ({"args_match": "$.to.x > 0"}, lambda j: j["args"] == {"to": {"x": 1}}),
    ({"args_match": '$[*].k like_regex "^v"'}, lambda j: j["args"] == [1, {"k": "v"}]),
    ({"metadata_in": {"path": "n", "values": [1]}}, lambda j: j["kind"] == "send_text"),
    ({"context_in": {"path": "n", "values": [2]}}, lambda j: j["kind"] == "send_text"),
    ({"context_in": {"path": "a.b", "values": [3]}}, lambda j: j["kind"] == "send_text"),
    ({"tag_prefix": "c"}, lambda j: "c" in j["tags"]),
    ({"concurrency_key": "report-retryable"}, lambda j: j["state"] == "retryable"),
    ({"concurrency_keys": ["report-scheduled", "report"]}, lambda j: j["state"] == "scheduled"),
    ({"concurrency_key_prefix": "report"}, lambda j: j["kind"] == "report"),
    ({"ties": ["labelled"]}, lambda j: bool(j["tags"])),
    ({"ties_none": ["labelled", "child"]}, lambda j: not j["tags"]),
    ({"text": "BULK send_"}, lambda j: j["id"] in {6, 7}),
    ({"text": "c"}, lambda j: "c" in j["tags"]),
    ({"text": "b_lk"}, lambda j: False),
    ({"failed_at_gte": NOON}, lambda j: j["state"] == "retryable"),
    ({"failed_at_lt": NOON}, lambda j: False),
    ({"errored_at_gte": NOON}, lambda j: j["state"] == "retryable"),
    ({"errored_at_lt": NOON}, lambda j: False),
    ({"queue": "bulk", "kind": "send_email", "priority": 4}, lambda j: j["id"] in {6, 7}),
    ({"queue": "email", "kind": "report"}, lambda j: False),
    (
        {
            "priority": 1,
            "context_in": [{"path": "n", "values": [2]}, {"path": "a.b", "values": [3]}],
        },
        lambda j: j["kind"] == "send_text",
    ),
    ({"ids": []}, lambda j: False),
    ({}, lambda j: True),
    (
        {"queue": "bulk", "exclude": [{"kind": "send_email"}, {"kind": "x"}, {"attempt_gte": 1}]},
        lambda j: j["id"] in {8, 9},
    ),
]
CASES += [
    ({"exclude": [job_filter]}, lambda j, holds=holds: not holds(j))
    for job_filter, holds in CASES
    if len(job_filter) == 1 and not job_filter.keys() & NOT_IN_EXCLUSIONS.keys()
]


async def selected(conn: Conn, relation: str, job_filter: dict[str, Any]) -> list[int]:
    """Return the ids that the compiled filter selects from a relation."""
    predicate = compile_filter(JobFilter.parse(job_filter))
    statement = run.statement("request/sample").format(filter=predicate.sql, jobs=sql.SQL(relation))
    selected_rows = await run.rows_of(conn, statement, predicate.params | {"limit": 1000})
    return [row["id"] for row in selected_rows]


async def scanned(conn: Conn, runner: Runner, job_filter: dict[str, Any]) -> list[int]:
    """Return the ids that a scan lists.

    The operation is cancelled afterwards, so that nothing changes.
    """
    submitted = await submit(conn, "set_priority", job_filter, {"priority": 1}, allow_all=True)
    while (operation := await batch.get(conn, submitted["id"]))["state"] != "running":
        assert operation["state"] != "failed", operation
        await runner.step()
    await batch_control.cancel(conn, submitted["id"])
    await run_to_end(runner)
    items, _ = await batch.items_page(conn, submitted["id"])
    return [item["job_id"] for item in items]


async def rechecked(conn: Conn, job_filter: dict[str, Any], ids: list[int]) -> list[int]:
    """Return the ids that a chunk over these jobs would still change. Everything is rolled back."""
    predicate = compile_filter(JobFilter.parse(job_filter), recheck=True)
    apply = sql.SQL(
        "SELECT unnest(ids) AS job_id, 'moved' AS outcome, NULL AS detail, NULL::jsonb AS before,"
        " NULL::int AS lane_id, NULL::bigint AS lane_seq, NULL::smallint AS slot, NULL::smallint "
        "AS attempt FROM jobs_to_change"
    )
    statement = run.statement("run/change").format(
        filter=predicate.sql,
        skip_reason=sql.SQL("NULL::text"),
        other_skips=sql.SQL(""),
        apply=apply,
    )
    submitted = await submit(conn, "set_priority", job_filter, {"priority": 1}, allow_all=True)
    add = (
        "INSERT INTO awa.batch_operation_blocks (operation_id, first_id) SELECT %s, "
        "unnest(%s::bigint[])"
    )
    params: dict[str, Any] = {
        "id": submitted["id"],
        "spread_s": None,
        "takes_running": False,
        "cursor": "{}",
        "pause_s": None,
        "runner": None,
        "ended": False,
    }
    async with conn.transaction(force_rollback=True):
        await conn.execute(add, [submitted["id"], ids])
        await run.row(conn, "run/pick", params | {"rows": 100, "walk": 100})
        await run.rows_of(conn, statement, params | predicate.params)
        items, _ = await batch.items_page(conn, submitted["id"], outcome="processed")
    await batch_control.cancel(conn, submitted["id"])
    return [item["job_id"] for item in items]


async def test_list_preview_scan_and_recheck_see_the_same_jobs(conn: Conn, runner: Runner) -> None:
    jobs = await fill(conn)
    everything = [job["id"] for job in jobs]
    cause = await value(conn, """SELECT awa.error_fingerprint('{"error": "boom"}')""")
    for job_filter, holds in [*CASES, ({"error_fingerprint": cause}, lambda j: j["attempt"] == 2)]:
        expected = [job["id"] for job in jobs if holds(job)]
        for relation in ("awa.jobs", "awa.waiting_jobs", "awa.waiting_backlog"):
            assert await selected(conn, relation, job_filter) == expected, (relation, job_filter)
        seen = await preview(conn, "set_priority", job_filter, {"priority": 1})
        assert seen["total_matched"] == len(expected), job_filter
        assert [job["id"] for job in seen["sample"]] == expected[:10], job_filter
        assert await scanned(conn, runner, job_filter) == expected, job_filter
        admitted = await rechecked(conn, job_filter, everything)
        if job_filter.get("state") in {"scheduled", "retryable"}:
            expected = [job["id"] for job in jobs if holds(job) or job["state"] == "available"]
        assert admitted == expected, job_filter


async def test_filter_finalized_at_selects_ended_jobs(conn: Conn) -> None:
    (failed,) = await add_jobs(conn, 1)
    await add_jobs(conn, 1)
    (job,) = await claim_jobs(conn, "default", 1)
    assert job.job_id == failed
    await conn.execute(
        "SELECT * FROM awa.finish((SELECT id FROM awa.runtimes),"
        " ARRAY[%s], ARRAY[%s::bigint], ARRAY[%s::bigint], ARRAY['cancelled'])",
        [job.lane_id, job.claim_no, job.lane_seq],
    )
    assert await selected(conn, "awa.jobs", {"finalized_at_gte": "2020-01-01T00:00:00Z"}) == [
        failed
    ]
    assert await selected(conn, "awa.jobs", {"finalized_at_lt": "2020-01-01T00:00:00Z"}) == []


def test_every_field_of_the_filter_has_a_condition_and_a_cost() -> None:
    assert set(FIELDS) == set(JobFilter.model_fields)
    assert all(condition.note for condition in FIELDS.values())


def test_recheck_of_a_chunk_does_not_send_the_ids_of_the_filter() -> None:
    job_filter = JobFilter.parse({"ids": [1, 2], "queue": "a"})
    assert set(compile_filter(job_filter).params) == {"f_ids", "f_queue"}
    assert set(compile_filter(job_filter, ids=False).params) == {"f_queue"}
    nothing = JobFilter.parse({"ids": []})
    assert compile_filter(nothing, ids=False) == compile_filter(nothing)


def test_filter_cost_is_index_if_one_field_uses_an_index() -> None:
    assert compile_filter(JobFilter.parse({"queue": "a", "tag": "b"})).cost == "index"
    assert compile_filter(JobFilter.parse({"tag": "b"})).cost == "scan"
    assert compile_filter(JobFilter.parse({})).cost == "scan"
    assert compile_filter(JobFilter.parse({"ids": []})).cost == "index"


async def test_arguments_that_jsonb_cannot_store_match_no_filter(
    conn: Conn, runner: Runner
) -> None:
    await conn.execute("""SELECT awa.enqueue('odd', '{"a": "\\u0000"}')""")
    await conn.execute("""SELECT awa.enqueue('odd', '{"a": 1e999999}')""")
    await conn.execute("""SELECT awa.enqueue('fine', '{"a": 1}')""")
    done = await operate(conn, runner, "set_priority", {"priority": 1}, {"args_contains": {"a": 1}})
    assert (done["state"], done["processed"]) == ("completed", 1)


async def test_filter_values_are_always_sent_as_parameters(conn: Conn) -> None:
    await add_jobs(conn, 1, queue="a")
    for text in ("' OR true --", "{filter}", "%(f_queue)s", "$1", "\\", 'x"'):
        for field in ("queue", "kind", "kind_prefix", "tag", "error_contains", "text"):
            assert await selected(conn, "awa.jobs", {field: text}) == []
