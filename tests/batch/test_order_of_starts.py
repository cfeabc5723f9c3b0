"""Jobs start while operations wait. So a stop passes if it can, and a release doesn't."""

from datetime import UTC, datetime, timedelta

import pytest

from awa.batch.run import order
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import undo
from tests.batch.kit import WORK, add_jobs, add_scheduled, jobs_by, operate, run_to_end
from tests.batch.ordering import LIMIT, awaited_by, finish, now, stalled

QUEUE = {"queue": "default"}
CANCELLED = WORK | {"state": "cancelled"}
WITH_CANCELLED = {"states": ["failed", "cancelled", "retryable"]}
TAG = ("add_tags", QUEUE, {"tags": ["audit"]})
EDIT = ("edit_args", WORK, {"set": {"v": "fixed"}})
MOVE = ("move_queue", WORK, {"queue": "b"})
CANCEL_BAD = ("cancel", {"tag": "bad", "state": "scheduled"}, {})
STATES = pytest.mark.parametrize("state", ["pending", "running"])


def due_in(**span):
    return {"run_at": (datetime.now(UTC) + timedelta(**span)).isoformat()}


@STATES
@pytest.mark.parametrize(
    "change", [TAG, EDIT, MOVE, ("reschedule", WORK, {"shift_seconds": 60}), ("cancel", QUEUE, {})]
)
async def test_cancellation_passes_a_change_that_keeps_its_jobs(conn, runner, change, state):
    await add_jobs(conn, 3)
    await stalled(conn, runner, *change, state=state)
    assert await awaited_by(conn, runner, await submit(conn, "cancel", WORK, {})) is None
    assert await jobs_by(conn, "state") == {"cancelled": 3}


async def test_erasure_passes_a_trial(conn, runner):
    await add_jobs(conn, 3)
    await stalled(conn, runner, *MOVE, state="running", trial={"jobs": 1})
    assert await awaited_by(conn, runner, await submit(conn, "erase", WORK, {})) is None


@STATES
@pytest.mark.parametrize(
    "case",
    [
        (MOVE, ("cancel", QUEUE), {"available": 3}),
        (TAG, ("cancel", {"tag": "audit"}), {"cancelled": 3}),
        (("dedupe", WORK, {"per": "args"}), ("cancel", WORK), {"cancelled": 3}),
        (("cancel", WORK, {}), ("erase", WORK | {"state": "available"}), {"cancelled": 3}),
    ],
)
async def test_stop_waits_for_a_change_of_its_selection(conn, runner, case, state):
    change, stop, result = case
    await add_jobs(conn, 3)
    earlier = await stalled(conn, runner, *change, state=state)
    later = await submit(conn, *stop, {}, follows=[earlier["id"]])
    assert await awaited_by(conn, runner, later) == str(earlier["id"])
    await finish(conn, runner, earlier)
    assert await jobs_by(conn, "state") == result


@STATES
@pytest.mark.parametrize("hold_jobs", [None, True, False])
@pytest.mark.parametrize("stop", [("cancel", {}), ("dedupe", {"per": "kind"})])
async def test_stop_leaves_the_jobs_that_an_earlier_edit_repairs(
    conn, runner, stop, hold_jobs, state
):
    await add_jobs(conn, 3, args={"v": "bad"})
    earlier = await stalled(conn, runner, *EDIT, state=state)
    unrepaired = {"args_contains": {"v": "bad"}, "state": "available"}
    later = await submit(conn, stop[0], unrepaired, stop[1], hold_jobs=hold_jobs)
    assert await awaited_by(conn, runner, later) == str(earlier["id"])
    await finish(conn, runner, earlier)
    assert await jobs_by(conn, "state") == {"available": 3}


async def test_dedupe_compares_the_arguments_after_an_earlier_edit(conn, runner):
    for version in range(3):
        await add_jobs(conn, 1, args={"v": version})
    await submit(conn, *EDIT)
    await submit(conn, "dedupe", WORK, {"per": "args"})
    await run_to_end(runner)
    assert await jobs_by(conn, "state") == {"available": 1, "cancelled": 2}


@pytest.mark.parametrize(("stop", "result"), [("cancel", "cancelled"), ("discard", "available")])
async def test_stop_waits_for_a_retry(conn, runner, stop, result):
    await add_jobs(conn, 3)
    await operate(conn, runner, "cancel", {}, WORK)
    earlier = await stalled(conn, runner, "retry", CANCELLED, {}, state="running")
    assert await awaited_by(conn, runner, await submit(conn, stop, WORK, {})) == str(earlier["id"])
    await finish(conn, runner, earlier)
    assert await jobs_by(conn, "state") == {result: 3}


async def test_stop_waits_for_a_rescue_whose_jobs_are_still_being_tagged(conn, runner):
    await add_jobs(conn, 3)
    earlier = await stalled(conn, runner, *TAG, state="running")
    await submit(conn, "move_queue", {"tag": "audit"}, {"queue": "b"})
    assert await awaited_by(conn, runner, await submit(conn, "cancel", QUEUE, {}))
    await finish(conn, runner, earlier)
    assert await jobs_by(conn, "state") == {"available": 3}


@pytest.mark.parametrize("holds", [False, True])
async def test_waiting_stop_says_that_its_jobs_can_start(conn, runner, caplog, holds):
    await add_jobs(conn, 3)
    move = await stalled(conn, runner, *MOVE)
    later = await submit(conn, "cancel", QUEUE, {}, hold_jobs=holds, follows=[move["id"]])
    await run_to_end(runner)
    for text in ((await now(conn, later))["waits_for"].get("warning", ""), caplog.text):
        assert ("hold_jobs" in text) is not holds
        assert "hold doesn't cover" in text
        assert "priority" in text


@STATES
@pytest.mark.parametrize("is_undo", [False, True])
async def test_ended_jobs_are_repaired_before_they_run_again(conn, runner, is_undo, state):
    await add_jobs(conn, 3)
    cancelled = await operate(conn, runner, "cancel", {}, WORK)
    earlier = await stalled(conn, runner, *EDIT, state=state)
    later = await (undo(conn, cancelled["id"]) if is_undo else submit(conn, "retry", CANCELLED, {}))
    assert await awaited_by(conn, runner, later) == str(earlier["id"])
    assert await jobs_by(conn, "state") == {"cancelled": 3}
    await finish(conn, runner, earlier)
    assert (await now(conn, earlier))["processed"] == 3
    assert is_undo or await jobs_by(conn, "state") == {"available": 3}


@STATES
@pytest.mark.parametrize(
    ("kind", "spec"),
    [
        ("move_queue", {"queue": "b"}),
        ("set_priority", {"priority": 1}),
        ("reschedule", due_in(seconds=0)),
        ("reschedule", {"shift_seconds": -86_400}),
        ("set_kind", {"kind": "new"}),
    ],
    ids=["move", "priority", "due", "shift", "rename"],
)
async def test_change_that_can_start_jobs_waits_for_shared_ones(conn, runner, kind, spec, state):
    await add_scheduled(conn, 2, tags=["bad"])
    good = await add_scheduled(conn, 1)
    earlier = await stalled(conn, runner, *CANCEL_BAD, state=state)
    assert await awaited_by(conn, runner, await submit(conn, kind, {"ids": good}, spec)) is None
    later = await submit(conn, kind, WORK, spec)
    assert await awaited_by(conn, runner, later) == str(earlier["id"])
    assert (await now(conn, later))["processed"] == 0


@pytest.mark.parametrize("spec", [{"shift_seconds": 60}, due_in(days=7)], ids=["shift", "due"])
async def test_postponement_passes(conn, runner, spec):
    await add_jobs(conn, 1)
    await add_scheduled(conn, 1)
    await stalled(conn, runner, *LIMIT, state="running")
    assert await awaited_by(conn, runner, await submit(conn, "reschedule", WORK, spec)) is None


@pytest.mark.parametrize("is_held", [False, True])
async def test_edit_waits_only_while_it_can_release_jobs(conn, runner, is_held):
    await add_scheduled(conn, 2, tags=["bad"], args={"v": "wrong"})
    if is_held:
        await conn.execute(
            "INSERT INTO awa.rules (id, action, spec, filter, created_by) VALUES"
            """ (gen_random_uuid(), 'hold', '{}', '{"args_contains": {"v": "wrong"}}', 'ada')"""
        )
    await stalled(conn, runner, *CANCEL_BAD, state="running", hold_jobs=False)
    assert bool(await awaited_by(conn, runner, await submit(conn, *EDIT))) is is_held


async def cancelling_news(conn, runner):
    """Return a stalled cancellation of jobs in `mail`. Another queue has a cancelled job."""
    await add_jobs(conn, 1)
    await operate(conn, runner, "cancel", {}, WORK)
    await add_jobs(conn, 3, kind="news", queue="mail")
    return await stalled(conn, runner, "cancel", {"kind": "news"}, {}, state="running")


async def test_retry_waits_only_for_a_cancellation_whose_jobs_can_match(conn, runner):
    earlier = await cancelling_news(conn, runner)
    assert (
        await awaited_by(conn, runner, await submit(conn, "retry", WITH_CANCELLED | QUEUE, {}))
        is None
    )
    later = await submit(conn, "retry", WITH_CANCELLED | {"queue": "mail"}, {})
    assert await awaited_by(conn, runner, later) == str(earlier["id"])
    await finish(conn, runner, earlier)
    assert await jobs_by(conn, "state") == {"available": 4}


async def test_retry_waits_if_two_operations_together_can_make_jobs_match(conn, runner):
    await cancelling_news(conn, runner)
    await stalled(conn, runner, "move_queue", {"queue": "mail"}, QUEUE, state="running")
    assert await awaited_by(conn, runner, await submit(conn, "retry", QUEUE, {}))


async def test_retry_waits_if_the_comparison_takes_too_long(conn, runner, monkeypatch):
    earlier = await cancelling_news(conn, runner)
    rows_of = order.run.rows_of

    async def slow(own, statement, params=None):
        if params and params.get("other") == earlier["id"]:
            await rows_of(own, "SELECT pg_sleep(60)", None)
        return await rows_of(own, statement, params)

    monkeypatch.setattr(order, "SEARCH_MAX_MS", 20)
    monkeypatch.setattr(order.run, "rows_of", slow)
    later = await submit(conn, "retry", QUEUE, {})
    assert await awaited_by(conn, runner, later) == str(earlier["id"])


@STATES
async def test_dedupe_waits_for_a_stop_of_the_job_that_it_would_keep(conn, runner, state):
    await add_jobs(conn, 1, tags=["bad"])
    await add_jobs(conn, 1)
    earlier = await stalled(conn, runner, "cancel", {"tag": "bad"}, {}, state=state)
    later = await submit(conn, "dedupe", WORK, {"per": "kind"})
    assert await awaited_by(conn, runner, later) == str(earlier["id"])
    await finish(conn, runner, earlier)
    assert await jobs_by(conn, "state") == {"cancelled": 1, "available": 1}
