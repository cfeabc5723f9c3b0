"""Submitting one preview twice makes its change once."""

import asyncio
import json
import pickle
from datetime import UTC, datetime, timedelta, timezone

import pytest

import awa
from awa.batch.request.plan import Plan
from awa.batch.submit.submission import Submission
from awa.testing import drain
from tests.batch.kit import value
from tests.fixtures.refusals import fields
from tests.fixtures.waiting import eventually

LATER = datetime(2100, 1, 1, tzinfo=UTC)


@pytest.fixture(params=["client", pytest.param("fleet", marks=pytest.mark.long)])
async def operator(request, database_url, second_url):
    """A client or a fleet, with two jobs in each database."""
    urls = {"eu": database_url, "us": second_url}
    client = awa.Fleet(urls) if request.param == "fleet" else awa.AsyncClient(database_url)
    async with client:
        await client.migrate()
        for member in members(client):
            await member.insert_many([{"to": "ada"}] * 2, kind="news", queue="mail")
        yield client


def members(client):
    return client.databases.values() if isinstance(client, awa.Fleet) else [client]


async def finish(client):
    for member in members(client):
        await drain(member)


async def preview_move(client):
    return await client.bulk.move_queue("queue:mail", queue="slow", preview=True)


async def submitted(client, preview, **options):
    return (await client.bulk.submit(preview, **options))["id"]


def test_stored_preview_returns_the_first_operation_to_another_client(database_url):
    with awa.Client(database_url) as client, awa.Client(database_url) as other:
        preview = client.bulk.retry("in:n=1,2 age:<1h", spread_seconds=60.0, preview=True)
        first = client.bulk.submit(preview)
        for stored in (
            pickle.loads(pickle.dumps(preview)),
            json.loads(json.dumps(preview, default=str, sort_keys=True)),
            preview | {"spec": {"spread_seconds": 60}},  # as JavaScript writes it
        ):
            assert other.bulk.submit(stored)["id"] == first["id"]


async def test_completed_operation_is_returned_even_if_its_preview_has_expired(
    operator, monkeypatch
):
    preview = await preview_move(operator)
    first = await submitted(operator, preview)
    await finish(operator)
    check_fresh = Plan.check_fresh
    monkeypatch.setattr(Plan, "check_fresh", lambda plan, _: check_fresh(plan, LATER))
    repeat = await operator.bulk.submit(preview)
    assert (repeat["id"], repeat["processed"]) == (first, preview["total_matched"])
    with pytest.raises(awa.ValidationError, check=fields("filter")):
        await operator.bulk.submit(preview | {"filter": {"queue": "slow"}})
    with pytest.raises(awa.ValidationError, check=fields("spec")):
        await operator.bulk.submit(preview | {"spec": {"queue": "fast"}})


async def test_erasure_is_returned_although_its_filter_has_been_erased(operator):
    preview = await operator.bulk.erase({"args_contains": {"to": "ada"}}, preview=True)
    first = await submitted(operator, preview)
    await finish(operator)
    repeat = await operator.bulk.submit(preview)
    assert (repeat["id"], repeat["state"]) == (first, "completed")
    assert "ada" not in str(repeat["filter"])


async def test_new_preview_other_options_and_own_key_create_operations(client):
    preview = await preview_move(client)
    await submitted(client, await preview_move(client))
    choices = [
        {},
        {"reason": "urgent"},
        {"priority": 1},
        {"max_jobs": 1},
        {"max_rows_per_second": 1},
        {"not_before": LATER},
        {"hold_jobs": True},
        {"trial": {}},
        {"idempotency_key": "mine"},
    ]
    ids = [await submitted(client, preview, **options) for options in choices]
    assert [await submitted(client, preview, **options) for options in choices] == ids
    assert len(await client.list_batch_operations()) == len(choices) + 1
    assert (await client.bulk.stop(ids[-1]))["idempotency_key"] == "mine"
    assert await submitted(client, preview, idempotency_key="mine") == ids[-1]


async def test_repeat_also_waits_until_workers_hold_the_jobs(client):
    preview = await preview_move(client)
    await client.bulk.submit(preview, hold_jobs=True)
    assert (await client.bulk.submit(preview, hold_jobs=True))["unconfirmed"] == []


async def test_options_are_compared_by_their_meaning(client):
    preview = await preview_move(client)
    first = await submitted(client, preview, not_before=LATER, trial={})
    same_time = LATER.astimezone(timezone(timedelta(hours=2)))
    defaults = {"priority": 2, "hold_jobs": None, "idempotency_key": None, "trial": {"jobs": 50}}
    assert await submitted(client, preview, not_before=same_time, **defaults) == first


@pytest.mark.parametrize("end", ["stopped", "purged", "failed", "undone"])
async def test_preview_makes_one_new_operation_after_the_first_was_given_up(operator, conn, end):
    preview = await preview_move(operator)
    first = await submitted(operator, preview)
    if end == "undone":
        await finish(operator)
        await operator.bulk.undo(first)
    elif end == "failed":
        await conn.execute("UPDATE awa.batch_operations SET spec = '{}'")
    else:
        await operator.bulk.stop(first)
    await finish(operator)
    second = await submitted(operator, preview)
    if end == "purged":
        assert await operator.purge_batch_operations(await value(conn, "SELECT now()"))
    assert first != second == await submitted(operator, preview)


async def test_pause_or_an_undo_without_effect_allows_no_second_operation(operator):
    preview = await preview_move(operator)
    first = await operator.bulk.submit(preview)
    assert (await operator.bulk.pause(first, reason="lunch"))["paused_reason"] == "lunch"
    assert (await operator.bulk.submit(preview))["state"] == "paused"
    await operator.bulk.resume(first)
    await finish(operator)
    await operator.bulk.stop(await operator.bulk.undo(first))
    await operator.bulk.undo(first, "priority:4")
    await finish(operator)
    assert await submitted(operator, preview) == first["id"]
    await operator.bulk.undo(first)
    assert await submitted(operator, preview) != first["id"]


@pytest.mark.parametrize("verb", ["undo", "continue"])
async def test_undo_and_continuation_are_submitted_once(operator, verb):
    move = await submitted(operator, await preview_move(operator), max_jobs=1)
    await finish(operator)
    preview = await getattr(operator, f"preview_{verb}_batch_operation")(move)
    first, second = await asyncio.gather(*(submitted(operator, preview) for _ in range(2)))
    await finish(operator)
    stored = json.loads(json.dumps(preview, default=str))
    assert first == second == await submitted(operator, stored)


async def test_default_priority_differs_from_the_priority_that_a_continuation_inherits(client):
    await client.insert_many([{}] * 2, kind="news", queue="mail")
    move = await submitted(client, await preview_move(client), max_jobs=1, priority=4)
    await finish(client)
    preview = await client.preview_continue_batch_operation(move)
    assert (await client.bulk.submit(preview))["priority"] == 4
    with pytest.raises(awa.Conflict, match="hasn't ended"):
        await client.bulk.submit(preview, priority=2)


async def test_approval_is_requested_once_until_it_is_rejected(operator):
    await operator.set_approval_policy(kinds=["move_queue"])
    preview = await preview_move(operator)
    first = await submitted(operator, preview)
    assert await submitted(operator, preview) == first
    await operator.reject_batch_operation(first)
    second = await operator.bulk.submit(preview)
    assert (second["id"] != first, second["approval"]["state"]) == (True, "requested")


@pytest.mark.parametrize("after_stop", [False, True])
async def test_submission_waits_for_a_simultaneous_one(operator, conn, monkeypatch, after_stop):
    preview = await preview_move(operator)
    if after_stop:
        await operator.bulk.stop(await submitted(operator, preview))
    inserted, may_commit = asyncio.Event(), asyncio.Event()
    bind = Submission._bind

    async def bind_later(*args):
        inserted.set()
        await may_commit.wait()
        return await bind(*args)

    monkeypatch.setattr(Submission, "_bind", bind_later)
    blocked = """SELECT count(*) FROM pg_stat_activity
                  WHERE datname = current_database() AND wait_event = 'transactionid'"""
    async with asyncio.TaskGroup() as group:
        first = group.create_task(submitted(operator, preview))
        await inserted.wait()
        second = group.create_task(submitted(operator, preview))
        await eventually(lambda: value(conn, blocked))
        may_commit.set()
    assert first.result() == second.result()
    assert len(await operator.list_batch_operations()) == 1 + after_stop


async def test_preview_that_was_stopped_too_often_is_refused(client, monkeypatch):
    monkeypatch.setattr("awa.batch.submit.repeats.PREVIEW_MAX_OPERATIONS", 1)
    preview = await preview_move(client)
    await client.bulk.stop(await submitted(client, preview))
    with pytest.raises(awa.Conflict, match="preview again"):
        await client.bulk.submit(preview)


async def test_form_of_the_console_is_submitted_once(console, client):
    await client.insert({}, kind="news", queue="mail")
    page = await console.get("/operations/new?q=kind:news&check=1&op_kind=cancel")
    await asyncio.gather(*(console.send(page, "/operations/new") for _ in range(2)))
    assert (await console.submit(page, "/operations/new")).says("already been submitted")
    assert len(await client.list_batch_operations()) == 1


async def test_repeat_after_a_limit_names_the_call_that_continues(operator, caplog):
    preview = await preview_move(operator)
    first = await submitted(operator, preview, max_jobs=1)
    await finish(operator)
    repeat = await operator.bulk.submit(preview, max_jobs=1)
    (warning,) = repeat["warnings"]
    assert repeat["id"] == first
    assert f"continue_batch_operation('{first}', max_jobs=1)" in warning
    assert warning in caplog.text
    await operator.continue_batch_operation(first, max_jobs=1)
    await finish(operator)
    assert len(await operator.list_jobs(queue="slow")) == 2


async def test_repeat_warns_only_if_the_limit_has_left_jobs(operator):
    preview = await preview_move(operator)
    limit = preview["total_matched"]
    move = await submitted(operator, preview, max_jobs=limit)
    await finish(operator)
    assert "warnings" not in await operator.bulk.submit(preview, max_jobs=limit)
    undo = await operator.bulk.undo(move, preview=True)
    await submitted(operator, undo, max_jobs=1)
    await finish(operator)
    (warning,) = (await operator.bulk.submit(undo, max_jobs=1))["warnings"]
    assert "bulk.undo" in warning
