"""An operation doesn't overtake an earlier one if their order can change the result."""

import asyncio
from datetime import UTC, datetime, timedelta

import pytest

from awa.batch.report.progress import operation_status
from awa.batch.request import approval
from awa.batch.run import order, slow_steps, steps
from awa.batch.submit import control
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import undo
from tests.batch.kit import WORK, add_jobs, jobs_by, new_runner, operate, run_to_end
from tests.batch.ordering import LIMIT, awaited_by, now, set_wait, stalled
from tests.fixtures.waiting import eventually

RENAME = ("set_kind", WORK, {"kind": "new"})


@pytest.mark.parametrize("state", ["pending", "scanning", "running"])
async def test_rename_waits_for_an_earlier_repair_of_its_jobs(conn, runner, state):
    await add_jobs(conn, 5)
    earlier = await stalled(conn, runner, *LIMIT, state=state)
    later = await submit(conn, *RENAME)
    assert await awaited_by(conn, runner, later) == str(earlier["id"])
    status = operation_status(await now(conn, later), now=datetime.now(UTC), led=True)
    assert str(earlier["id"]) in status.held
    await set_wait(conn, earlier, None)
    assert await awaited_by(conn, runner, later) is None
    assert (await jobs_by(conn, "max_attempts"), await jobs_by(conn, "kind")) == (
        {3: 5},
        {"new": 5},
    )


@pytest.mark.parametrize("state", ["pending", "running"])
@pytest.mark.parametrize("overlaps", [False, True])
@pytest.mark.parametrize("is_undo", [False, True])
async def test_jobs_decide_whether_two_tags_have_something_in_common(
    conn, runner, state, overlaps, is_undo
):
    await add_jobs(conn, 3, tags=["ada"])
    await add_jobs(conn, 3, tags=["bob", "ada"] if overlaps else ["bob"])
    if is_undo:
        done = await operate(conn, runner, "cancel", {}, {"tag": "bob"})
    await stalled(conn, runner, "move_queue", {"tag": "ada"}, {"queue": "b"}, state=state)
    urgent = ("set_priority", {"tag": "bob"}, {"priority": 1})
    request = undo(conn, done["id"]) if is_undo else submit(conn, *urgent)
    # A scan that has ended doesn't take the restored jobs.
    waits = overlaps and not (is_undo and state == "running")
    assert bool(await awaited_by(conn, runner, await request)) is waits


async def test_operation_waits_for_an_earlier_undo_of_its_jobs_only(conn, runner):
    moved = await add_jobs(conn, 2, queue="a")
    others = await add_jobs(conn, 2, queue="c")
    done = await operate(conn, runner, "move_queue", {"queue": "b"}, {"queue": "a"})
    earlier = await undo(conn, done["id"])
    await set_wait(conn, earlier, datetime.now(UTC) + timedelta(days=1))
    for ids, awaited in ((others, None), (moved, str(earlier["id"]))):
        later = await submit(conn, "set_priority", {"ids": ids}, {"priority": 1})
        assert await awaited_by(conn, runner, later) == awaited


async def test_operation_begins_after_an_earlier_one_that_makes_its_jobs_match(conn, runner):
    await add_jobs(conn, 5)
    earlier = await stalled(conn, runner, *RENAME)
    later = await submit(conn, "cancel", {"kind": "new"}, {})
    assert await awaited_by(conn, runner, later) == str(earlier["id"])
    await set_wait(conn, earlier, None)
    await run_to_end(runner)
    assert await jobs_by(conn, "state") == {"cancelled": 5}


async def test_later_change_of_a_value_is_not_overwritten(conn, runner):
    ids = await add_jobs(conn, 5)
    earlier = await stalled(conn, runner, "set_priority", WORK, {"priority": 4})
    await submit(conn, "set_priority", {"ids": ids[:1]}, {"priority": 1})
    await run_to_end(runner)
    await set_wait(conn, earlier, None)
    await run_to_end(runner)
    assert await jobs_by(conn, "priority") == {1: 1, 4: 4}


async def test_sample_of_a_trial_waits_too(conn, runner):
    await add_jobs(conn, 5)
    earlier = await stalled(conn, runner, *LIMIT)
    later = await submit(conn, *RENAME, trial={"jobs": 2})
    assert await awaited_by(conn, runner, later) == str(earlier["id"])
    assert await jobs_by(conn, "kind") == {"work": 5}


@pytest.mark.parametrize("action", ["pause", "cancel", "raise the priority"])
async def test_operator_can_let_an_operation_pass(conn, runner, action):
    await add_jobs(conn, 5)
    earlier = await stalled(conn, runner, *LIMIT, state="running")
    later = await submit(conn, *RENAME)
    assert await awaited_by(conn, runner, later)
    if action == "raise the priority":
        await control.change(conn, later["id"], {"priority": 1})
    else:
        await getattr(control, action)(conn, earlier["id"])
    assert await awaited_by(conn, runner, later) is None


async def test_scheduled_operation_takes_its_place_when_it_is_due(conn, runner):
    await add_jobs(conn, 5)
    await submit(conn, *LIMIT, not_before=datetime.now(UTC) + timedelta(days=1))
    assert await awaited_by(conn, runner, await submit(conn, *RENAME)) is None


async def test_request_for_an_approval_holds_up_an_edit_but_no_cancellation(conn, runner):
    ids = await add_jobs(conn, 5)
    await approval.set_policy(conn, kinds=["set_max_attempts"])
    earlier = await submit(conn, *LIMIT)
    stop = await submit(conn, "cancel", {"ids": ids[:1]}, {})
    assert await awaited_by(conn, runner, stop) is None
    assert await awaited_by(conn, runner, await submit(conn, *RENAME)) == str(earlier["id"])


async def test_operation_waits_if_there_are_too_many_others_to_compare(conn, runner, monkeypatch):
    monkeypatch.setattr(order, "COMPARED_MAX_OPERATIONS", 1)
    await add_jobs(conn, 1, tags=["c"])
    first, _ = [await stalled(conn, runner, "cancel", {"tag": tag}, {}) for tag in "ab"]
    later = await submit(conn, "move_queue", {"tag": "c"}, {"queue": "b"})
    assert await awaited_by(conn, runner, later) == str(first["id"])


@pytest.mark.parametrize(("places", "passes"), [(2, True), (1, False)])
async def test_short_operation_ends_during_two_slow_steps(conn, pool, monkeypatch, places, passes):
    runner = await new_runner(conn, pool, batch_concurrency=places)
    scan, slow, released = steps.scan, [], asyncio.Event()
    may_overlap, asked = runner._may_overlap, []

    async def slow_scan(own, operation, *more):
        if operation.op_kind == "dedupe":
            slow.append(operation.id)
            await released.wait()
        await scan(own, operation, *more)

    def counted(running):
        asked.append(running)
        return may_overlap(running)

    monkeypatch.setattr(steps, "scan", slow_scan)
    monkeypatch.setattr(slow_steps, "SLOW_STEP_S", 0.01)
    monkeypatch.setattr(runner, "_may_overlap", counted)
    await add_jobs(conn, 1)
    long_ones = [await submit(conn, "dedupe", {"kind": kind}, {"per": "args"}) for kind in "ab"]
    stop = asyncio.Event()
    running = asyncio.create_task(runner.run(stop))
    try:
        await eventually(lambda: len(slow) == places)
        short = await submit(conn, "cancel", WORK, {})

        async def has_ended(operation=short):
            return (await now(conn, operation))["state"] == "completed"

        if passes:
            await eventually(has_ended)
        else:
            asked.clear()
            await eventually(lambda: len(asked) > 2)
            assert (await now(conn, short))["state"] == "pending"
        released.set()
        for operation in (*long_ones, short):
            await eventually(lambda operation=operation: has_ended(operation))
    finally:
        stop.set()
        released.set()
        await running
