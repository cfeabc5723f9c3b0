"""A call never merges into a job that an operation is about to stop."""

import asyncio

import orjson
import pytest

from awa.batch import service
from awa.batch.preview.preview import preview
from awa.batch.request import approval
from awa.batch.submit import control
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import preview_undo, undo
from awa.core.engine import confirm
from awa.core.engine.inserting.enqueue import enqueue_many, enqueue_one
from awa.core.errors import UniqueConflict
from tests.batch.kit import WORK, check_sums, operate, rows, run_to_end, undone, value
from tests.batch.ordering import confirmed
from tests.fixtures.engine import new_job
from tests.fixtures.waiting import eventually

pytestmark = pytest.mark.storage

BY_USER = {"by_args": ["user"]}
CALLS = {
    "ignore": {"unique_opts": BY_USER | {"on_conflict": "ignore"}},
    "replace": {"unique_opts": BY_USER | {"on_conflict": "replace"}},
    "debounce": {
        "concurrency_key": "user",
        "unique_opts": {
            "key": "user",
            "on_conflict": "replace",
            "by_states": ["scheduled", "available", "retryable"],
            "debounce": {"seconds": 60},
        },
    },
}
EACH_CALL = pytest.mark.parametrize("how", CALLS)


@pytest.fixture(autouse=True)
def _no_wait_for_workers(monkeypatch):
    monkeypatch.setattr(confirm, "CONFIRM_MAX_S", 0.0)


def draft(how, version, user=7, **options):
    args = orjson.dumps({"user": user, "version": version})
    return new_job("work", args, **CALLS[how] | options)


async def call(conn, how, version, **options):
    return await enqueue_one(conn, draft(how, version, **options))


async def left(conn):
    """Return the versions of the jobs that haven't ended."""
    query = "SELECT (args ->> 'version')::int AS version FROM awa.jobs WHERE finalized_at IS NULL"
    return sorted(row["version"] for row in await rows(conn, query))


@EACH_CALL
@pytest.mark.parametrize("kind", ["cancel", "erase"])
@pytest.mark.parametrize("way", [submit, confirmed])
async def test_later_call_gets_a_job_that_survives(conn, runner, how, kind, way):
    await call(conn, how, 1)
    operation = await way(conn, kind, WORK, {})
    later = await call(conn, how, 2)
    assert later.insertion == "inserted"
    assert (await call(conn, how, 2)).job_id == later.job_id
    await run_to_end(runner)
    await check_sums(conn, operation["id"])
    assert await left(conn) == [2]
    assert await value(conn, "SELECT count(*) FROM awa.jobs") == (1 if kind == "erase" else 2)


@pytest.mark.parametrize("state", ["scanning", "running"])
@pytest.mark.parametrize("hold_jobs", [None, False])
async def test_later_call_starts_while_the_operation_is_paused(
    conn, world, runner, state, hold_jobs
):
    await call(conn, "ignore", 1)
    operation = await confirmed(conn, "cancel", WORK, {}, hold_jobs=hold_jobs)
    while await value(conn, "SELECT state FROM awa.batch_operations") != state:
        await runner.step()
    await control.pause(conn, operation["id"])
    later = await call(conn, "ignore", 2)
    assert await world.claim_ids() == [later.job_id]


@pytest.mark.parametrize(("state", "outcome"), [("scheduled", "inserted"), ("failed", "replaced")])
async def test_search_by_state_decides_for_a_scheduled_job(conn, state, outcome):
    await call(conn, "debounce", 1)
    await submit(conn, "erase", {"state": state}, {})
    assert (await call(conn, "debounce", 2)).insertion == outcome


async def test_erasure_by_state_still_finds_the_superseded_job(conn, runner):
    await call(conn, "ignore", 1)
    await confirmed(conn, "erase", {"state": "available"}, {})
    later = await call(conn, "ignore", 2)
    await run_to_end(runner)
    assert await value(conn, "SELECT array_agg(id) FROM awa.jobs") == [later.job_id]


@pytest.mark.parametrize("is_approved", [True, False])
async def test_one_job_is_left_after_an_approval_or_a_stop(conn, runner, is_approved):
    await call(conn, "replace", 1)
    await approval.set_policy(conn, kinds=["cancel"])
    operation = await confirmed(conn, "cancel", WORK, {})
    await call(conn, "replace", 2)
    decide = service.approve if is_approved else service.cancel
    await decide(conn, operation["id"], actor="grace")
    await run_to_end(runner)
    assert await left(conn) == [2]


@pytest.mark.parametrize(("needs_approval", "outcome"), [(False, "inserted"), (True, "ignored")])
async def test_begun_work_is_only_given_up_for_a_decided_operation(
    conn, world, needs_approval, outcome
):
    await call(conn, "ignore", 1)
    (job,) = await world.claim()
    await world.wait(job, await world.register(job))
    if needs_approval:
        await approval.set_policy(conn, kinds=["cancel"])
    await confirmed(conn, "cancel", WORK, {})
    assert (await call(conn, "ignore", 2)).insertion == outcome
    assert await left(conn) == [1 if needs_approval else 2]


@pytest.mark.parametrize(("running", "outcome"), [(True, "inserted"), (False, "ignored")])
async def test_running_job_keeps_its_key_if_its_attempt_may_finish(conn, world, running, outcome):
    await call(conn, "ignore", 1)
    await world.claim()
    await confirmed(conn, "cancel", WORK, {"running": running})
    assert (await call(conn, "ignore", 2)).insertion == outcome


async def test_undo_does_not_revive_the_superseded_job(conn, runner):
    await call(conn, "replace", 1)
    await call(conn, "replace", 3, user=8)
    operation = await confirmed(conn, "cancel", WORK, {})
    await call(conn, "replace", 2)
    await run_to_end(runner)
    await undone(conn, runner, operation)
    assert await left(conn) == [2, 3]


async def test_later_call_survives_the_undo_of_a_retry(conn, world, runner):
    await call(conn, "ignore", 1)
    await world.finish(await world.claim(), "failed")
    retry = await operate(conn, runner, "retry", {}, {"state": "failed"})
    await undo(conn, retry["id"])
    await call(conn, "ignore", 2)
    await run_to_end(runner)
    assert await left(conn) == [2]


@pytest.mark.parametrize("how", ["ignore", "replace"])
async def test_set_of_calls_supersedes_only_the_selected_jobs(conn, runner, how):
    await enqueue_many(conn, [draft(how, 1, user=user) for user in (7, 8)])
    await submit(conn, "cancel", {"args_in": {"path": "user", "values": [7]}}, {})
    later = await enqueue_many(conn, [draft(how, 2, user=user) for user in (7, 7, 8, 9)])
    assert [job.insertion == "inserted" for job in later] == [True, False, False, True]
    await run_to_end(runner)
    assert await left(conn) == [1 if how == "ignore" else 2, 2, 2]


async def test_set_of_calls_supersedes_jobs_wherever_they_wait(conn, world):
    places = [
        {},
        {"priority": 1},
        {"run_at": await world.now(later_s=60)},
        {"concurrency_key": "k"},
        {"concurrency_key": "k"},
    ]
    old = []
    for user, options in enumerate(places):
        old.append(await call(conn, "ignore", 1, user=user, **options))
        await world.rotate()
    await submit(conn, "cancel", WORK, {})
    new = await enqueue_many(conn, [draft("ignore", 2, user) for user in range(len(places))])
    assert await left(conn) == [2] * len(places)
    query = "SELECT id, errors -> -1 ->> 'error' AS error FROM awa.jobs WHERE state = 'cancelled'"
    errors = {row["id"]: row["error"] for row in await rows(conn, query)}
    for holder, later in zip(old, new, strict=True):
        assert f"job {later.job_id}," in errors[holder.job_id]
    assert await value(conn, "SELECT count(*) FROM awa.concurrency_admissions") == 0
    await world.audit()


async def test_rejected_set_cancels_nothing(conn):
    await enqueue_many(conn, [draft("ignore", 1, user=user) for user in (7, 8)])
    await confirmed(conn, "cancel", WORK, {})
    calls = [draft("ignore", 2), draft("ignore", 2, user=8, unique_opts=BY_USER)]
    with pytest.raises(UniqueConflict):
        await enqueue_many(conn, calls)
    assert await left(conn) == [1, 1]


@EACH_CALL
async def test_call_merges_into_a_job_that_no_operation_will_stop(conn, runner, how):
    await enqueue_one(conn, new_job("work"))
    seen = await preview(conn, "cancel", WORK, {})
    first = await call(conn, how, 1)
    await submit(conn, "cancel", WORK, {}, plan_token=seen["plan_token"])
    await submit(conn, "cancel", {"kind": "other"}, {})
    await submit(conn, "edit_args", WORK, {"set": {"v": 1}})
    assert (await call(conn, how, 2)).job_id == first.job_id


async def test_other_scope_keeps_its_job(conn):
    def scope(tenant):
        return {"metadata": {"_awa_scope": ["tenant"], "_awa_context": {"tenant": tenant}}}

    for tenant in "ab":
        await call(conn, "ignore", 1, **scope(tenant))
    await submit(conn, "cancel", {"context_in": {"path": "tenant", "values": ["a"]}}, {})
    outcomes = [(await call(conn, "ignore", 2, **scope(tenant))).insertion for tenant in "ab"]
    assert outcomes == ["inserted", "ignored"]


@pytest.mark.parametrize("commits", [True, False])
async def test_second_call_waits_for_the_first_and_leaves_one_job(conn, connect, commits):
    await call(conn, "ignore", 1)
    await confirmed(conn, "cancel", WORK, {})
    first, second = await connect(), await connect()
    async with first.transaction(force_rollback=not commits):
        await call(first, "ignore", 2)
        waiting = asyncio.create_task(call(second, "ignore", 3))
        blocked = "SELECT pg_blocking_pids(%s) <> '{}'"
        await eventually(lambda: value(conn, blocked, second.info.backend_pid))
    await waiting
    assert await left(conn) == [2 if commits else 3]


async def test_call_gets_a_job_while_another_transaction_keeps_the_old_one(conn, connect, runner):
    await call(conn, "ignore", 1)
    earlier = await connect()
    async with earlier.transaction():
        await call(earlier, "ignore", 1)
        await confirmed(conn, "cancel", WORK, {})
        assert (await call(conn, "ignore", 2)).insertion == "inserted"
    await run_to_end(runner)
    assert await left(conn) == [2]


@pytest.mark.parametrize(
    ("unique_opts", "ties"),
    [
        (BY_USER, ["unique"]),
        ({"key": "user"}, ["unique"]),
        ({"by_args": True}, []),  # a later call with this key has the same arguments
        (CALLS["debounce"]["unique_opts"], ["debounced"]),
    ],
)
async def test_previews_warn_once_that_older_arguments_can_run_last(
    conn, world, runner, unique_opts, ties
):
    await call(conn, "debounce", 1, unique_opts=unique_opts)
    done = await operate(conn, runner, "cancel", {}, WORK)
    await call(conn, "debounce", 2, unique_opts=unique_opts)
    await world.promote(await world.now(later_s=600))
    assert await world.finish(await world.claim())
    retry = await preview(conn, "retry", {"state": "cancelled"}, {})
    for seen in (await preview_undo(conn, done["id"]), retry):
        assert [one["tie"] for one in seen["consequences"] if "older" in one["text"]] == ties
    restored = await undone(conn, runner, done)
    assert await left(conn) == [1]
    assert "older" not in str((await preview_undo(conn, restored["id"]))["warnings"])
