"""Jobs that a change stops or revives indirectly: through a rule, an expiry or their workflow."""

import json
from datetime import UTC, datetime, timedelta

import pytest
from psycopg import sql
from psycopg.types.json import Jsonb

import awa
from awa.batch.preview.preview import preview
from awa.batch.request import approval
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import preview_undo, undo
from awa.core.db import run
from awa.testing import drain
from tests.batch.kinds.states import end
from tests.batch.kit import add_jobs, operate, run_to_end, value

WORK = {"kind": "work"}
EXPIRING = """SELECT awa.enqueue('work', metadata => jsonb_build_object('_awa_expires', %s::int))"""


@pytest.fixture
async def client(database_url):
    async with awa.AsyncClient(database_url) as made:
        yield made


async def waits(conn, runner, op_kind, spec, search=WORK):
    """Return whether an operation needs an approval. The preview and SQL must agree."""
    warnings = (await preview(conn, op_kind, search, spec))["warnings"]
    call = "SELECT awa.submit_batch_operation(%s, %s::jsonb, %s::jsonb)"
    by_python = (await submit(conn, op_kind, search, spec))["id"]
    by_sql = await value(conn, call, op_kind, json.dumps(search), json.dumps(spec))
    is_requested = "SELECT approval ->> 'state' = 'requested' FROM awa.batch_operations WHERE id=%s"
    at_once = await value(conn, is_requested, by_python)
    await run_to_end(runner)
    assert sum("must approve" in text for text in warnings) == at_once
    assert await value(conn, is_requested, by_sql) is at_once
    return at_once


@pytest.mark.parametrize(
    ("op_kind", "spec", "rule"),
    [
        ("move_queue", {"queue": "trash"}, {"queue": "trash"}),
        ("set_priority", {"priority": 4}, {"priority": 4}),
        ("add_tags", {"tags": ["trash"]}, {"tag": "trash"}),
        ("set_kind", {"kind": "trash"}, {"kind": "trash"}),
        ("edit_args", {"set": {"to": "trash"}}, {"args_contains": {"to": "trash"}}),
    ],
)
async def test_policy_for_cancel_covers_a_change_into_a_cancel_rule(
    client, conn, runner, *, op_kind, spec, rule
):
    await add_jobs(conn, 1)
    await client.create_rule("cancel", {}, rule)
    await approval.set_policy(conn, kinds=["cancel"])
    assert await waits(conn, runner, op_kind, spec)
    assert not await waits(conn, runner, "move_queue", {"queue": "slow"})


async def test_other_policies_and_jobs_that_have_ended_need_no_approval(client, conn, runner):
    await add_jobs(conn, 1)
    await end(conn, "default", "failed")
    await client.create_rule("cancel", {}, {"queue": "trash"})
    await client.create_rule("cancel", {}, {"queue": "default"})
    await approval.set_policy(conn, kinds=["cancel"])
    assert not await waits(conn, runner, "retry", {})
    await approval.set_policy(conn, kinds=["discard"], irreversible=True)
    assert not await waits(conn, runner, "move_queue", {"queue": "trash"})


@pytest.mark.parametrize(
    ("expires_s", "spec", "expected"),
    [
        (3_600, {"shift_seconds": 7_200}, True),
        (3_600, {"shift_seconds": 1, "spread_seconds": 7_200}, True),
        (3_600, {"shift_seconds": 60}, False),
        (0, {"shift_seconds": 7_200}, False),
    ],
)
async def test_policy_for_cancel_covers_a_time_past_the_expiry(
    conn, runner, expires_s, spec, expected
):
    await conn.execute(EXPIRING, [expires_s])
    await approval.set_policy(conn, kinds=["cancel"])
    assert await waits(conn, runner, "reschedule", spec) is expected


async def test_policy_for_cancel_covers_an_undo_into_a_cancel_rule(client, conn, runner):
    await add_jobs(conn, 1)
    move = await operate(conn, runner, "move_queue", {"queue": "saved"}, WORK)
    await client.create_rule("cancel", {}, {"queue": "default"})
    await approval.set_policy(conn, kinds=["cancel"])
    assert "must approve" in (await preview_undo(conn, move["id"]))["warnings"][-1]
    assert approval.is_requested((await undo(conn, move["id"]))["approval"])


async def test_jobs_that_cannot_be_checked_in_time_wait(conn, runner, monkeypatch):
    async def too_slow(conn, *_):
        await conn.execute("SET LOCAL statement_timeout = 200")
        await run.rows_of(conn, sql.SQL("SELECT pg_sleep(60)"), {})

    monkeypatch.setattr("awa.batch.request.consequence_counts.stopped", too_slow)
    await conn.execute(EXPIRING, [3_600])
    await approval.set_policy(conn, kinds=["cancel"])
    assert await waits(conn, runner, "reschedule", {"shift_seconds": 60})


async def test_all_parts_of_a_fleet_wait_if_one_would_lose_jobs(two):
    async with awa.Fleet(two.urls) as fleet:
        await fleet.insert({}, kind="work", database="eu")
        await fleet.insert({}, kind="work", database="us", expires=3_600)
        await fleet.set_approval_policy(kinds=["cancel"])
        request = ("reschedule", {"shift_seconds": 7_200}, WORK)
        seen = await fleet.preview_batch_operation(*request)
        parts = (await fleet.submit_batch_operation(*request))["databases"]
    assert sum("must approve" in text for text in seen["warnings"]) == 1
    assert [part["approval"]["state"] for part in parts.values()] == ["requested"] * 2


async def test_discard_that_cancels_children_says_so_and_waits(client, conn, runner):
    @client.task(kind="child", queue="idle")
    async def child() -> None: ...

    @client.workflow(kind="work")
    async def parent() -> None:
        await child.run()

    job = await parent.enqueue()
    await drain(client, "default")
    await client.retry(job.id)  # wakes it, to fail as if a release couldn't replay it
    await end(conn, "default", "failed")
    await approval.set_policy(conn, kinds=["cancel"])
    assert "1 child" in str((await preview(conn, "discard", WORK, {}))["warnings"])
    assert await waits(conn, runner, "discard", {})
    await client.insert({}, kind="plain")
    await end(conn, "default", "failed")
    assert not await waits(conn, runner, "discard", {}, {"kind": "plain"})


@pytest.mark.parametrize("depth", [0, 1])
@pytest.mark.parametrize("has_expired", [True, False])
async def test_retry_of_a_workflow_announces_its_expired_descendant(
    client, conn, depth, has_expired
):
    expires = datetime.now(UTC) + timedelta(hours=-1 if has_expired else 9)

    @client.task(kind="child")
    async def child() -> None:
        raise awa.TerminalError("declined")

    @client.workflow(kind="work")
    async def parent(levels: int) -> None:
        await (parent.run(levels - 1) if levels else child.options(expires=expires).run())

    job = await parent.enqueue(depth)
    await drain(client, now=datetime.now(UTC) + timedelta(hours=2))
    assert (await client.get_job(job.id)).state == "failed"
    warnings = (await preview(conn, "retry", {"ids": [job.id]}, {}))["warnings"]
    assert ("`expires` has passed for 1 descendant" in str(warnings)) is has_expired

    interrupted = {"_awa_expires": expires.isoformat(), "_awa_resumes": True}
    await conn.execute(
        "UPDATE awa.finished_jobs SET metadata = metadata || %s WHERE kind = 'child'",
        [Jsonb(interrupted)],
    )
    warnings = (await preview(conn, "retry", {"ids": [job.id]}, {}))["warnings"]
    assert ("`expires` has passed for 1 descendant" in str(warnings)) is has_expired


async def test_retry_announces_a_job_that_a_worker_has_found_expired(client, conn):
    @client.task(kind="work")
    async def work() -> None: ...

    await client.insert({}, kind="work", expires=datetime.now(UTC) - timedelta(hours=1))
    await drain(client)
    seen = await preview(conn, "retry", WORK | {"state": "cancelled"}, {})
    assert [(each["jobs"], each["without"]) for each in seen["consequences"]] == [
        (1, "-is:expiring")
    ]
    assert (await preview(conn, "retry", WORK | {"ties_none": ["expiring"]}, {}))["sample"] == []
