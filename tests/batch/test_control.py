"""An operation can be paused in each phase and continues from there."""

import pytest

from awa.batch.operation import OPERATION_MOVES, OperationState
from awa.batch.request.records import read as batch
from awa.batch.run.runner import Runner
from awa.batch.submit import control as batch_control
from awa.batch.submit.submit import submit
from awa.core.db.pool import Pool
from awa.core.errors import Conflict, NotFound, ValidationError
from tests.batch.kit import (
    Conn,
    Row,
    add_jobs,
    add_scheduled,
    check_sums,
    jobs_by,
    new_runner,
    rows,
    run_to_end,
)

UNKNOWN = "00000000-0000-0000-0000-000000000000"


async def begun(conn: Conn, runner: Runner, phase: str, jobs: int = 250) -> Row:
    """Return an operation of several chunks in this phase.

    A running one has changed some jobs already.
    """
    await add_jobs(conn, jobs)
    operation = await submit(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    while operation["state"] != phase or (phase == "running" and not operation["processed"]):
        await runner.step()
        operation = await check_sums(conn, operation["id"])
    return operation


async def trail(conn: Conn, operation: Row) -> list[tuple[str, str, str | None]]:
    """Return the new state, the actor and the reason of each event."""
    events = await batch.events(conn, operation["id"])
    return [
        (event["to_state"], event["actor"].partition(" ")[0], event["reason"]) for event in events
    ]


@pytest.mark.parametrize("phase", ["pending", "scanning", "running"])
async def test_resumed_operation_continues_where_it_was_paused(
    conn: Conn, runner: Runner, phase: str
) -> None:
    before = await begun(conn, runner, phase)
    paused = await batch_control.pause(conn, before["id"], actor="ada", reason=" too fast ")
    assert (paused["state"], paused["paused_from"]) == ("paused", phase)
    assert (paused["paused_by"], paused["paused_reason"]) == ("ada", "too fast")
    assert paused["paused_at"] == paused["updated_at"]
    assert await run_to_end(runner) == 0, "there is nothing to do"
    assert await check_sums(conn, before["id"]) == paused
    resumed = await batch_control.resume(conn, before["id"], actor="bob", reason="again")
    where = ("state", "cursor", "scan_bound", "total_matched", "processed", "started_at")
    assert {name: resumed[name] for name in where} == {name: before[name] for name in where}
    assert {resumed[name] for name in resumed if name.startswith("paused_")} == {None}
    assert (await trail(conn, before))[-2:] == [
        ("paused", "ada", "too fast"),
        (phase, "bob", "again"),
    ]
    await run_to_end(runner)
    done = await check_sums(conn, before["id"])
    assert (done["state"], done["totals"]) == ("completed", {"processed": {"changed": 250}})
    assert await jobs_by(conn, "priority") == {1: 250}


async def test_resumed_scan_lists_no_job_that_was_enqueued_meanwhile(
    conn: Conn, pool: Pool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Jobs that were already listed are not listed twice."""
    monkeypatch.setattr("awa.batch.run.step_sizes.PAGE_START_ROWS", 10)
    monkeypatch.setattr("awa.batch.run.step_sizes.PAGE_AIM", 0.0)  # one page per transaction
    runner = await new_runner(conn, pool)
    await add_scheduled(conn, 30)
    await add_jobs(conn, 30)
    operation = await submit(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    while not (operation["total_matched"] or 0):
        await runner.step()
        operation = await check_sums(conn, operation["id"])
    assert (operation["state"], operation["total_matched"] < 60) == ("scanning", True)
    await batch_control.pause(conn, operation["id"])
    await add_jobs(conn, 5)
    resumed = await batch_control.resume(conn, operation["id"])
    assert (resumed["state"], resumed["cursor"]) == ("scanning", operation["cursor"])
    await run_to_end(await new_runner(conn, pool))
    done = await check_sums(conn, operation["id"])
    assert (done["total_matched"], done["scan_bound"]) == (60, operation["scan_bound"])
    assert await jobs_by(conn, "priority") == {1: 60, 2: 5}


async def test_pause_without_an_actor_records_the_session_user(conn: Conn, runner: Runner) -> None:
    operation = await begun(conn, runner, "pending", 1)
    (user,) = await rows(conn, "SELECT session_user AS name")
    assert (await batch_control.pause(conn, operation["id"]))["paused_by"] == user["name"]


@pytest.mark.parametrize("phase", ["pending", "scanning", "running"])
async def test_paused_operation_is_cancelled_at_once(
    conn: Conn, runner: Runner, phase: str
) -> None:
    operation = await begun(conn, runner, phase)
    await batch_control.pause(conn, operation["id"])
    cancelled = await batch_control.cancel(conn, operation["id"], actor="ada", reason="a mistake")
    assert (cancelled["state"], cancelled["paused_from"]) == ("cancelled", None)
    assert cancelled["retention_until"] > cancelled["finalized_at"]
    assert (await trail(conn, operation))[-1] == ("cancelled", "ada", "a mistake")
    assert await run_to_end(runner) == 0
    done = await check_sums(conn, operation["id"])
    assert done["processed"] == operation["processed"]
    assert await jobs_by(conn, "priority") == {
        priority: count
        for priority, count in ((1, done["processed"]), (2, 250 - done["processed"]))
        if count
    }


async def in_state(conn: Conn, state: str) -> Row:
    """Return an operation and set its state directly."""
    operation = await submit(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    await conn.execute(
        "UPDATE awa.batch_operations SET state = %s, paused_from = %s, paused_by = 'ada' WHERE id "
        "= %s",
        [state, "running" if state == "paused" else None, operation["id"]],
    )
    return operation


@pytest.mark.parametrize("state", list(OperationState))
async def test_invalid_state_changes_of_an_operation_are_rejected_with_its_state(
    conn: Conn, state: str
) -> None:
    changed = {"pause": batch_control.pause, "resume": batch_control.resume}
    possible = {
        "pause": (state, "paused") in OPERATION_MOVES,
        "resume": state == "paused",
    }
    for name, control in changed.items():
        operation = await in_state(conn, state)
        if possible[name]:
            await control(conn, operation["id"])
            continue
        with pytest.raises(Conflict, match=rf"{state}.* {name}") as refused:
            await control(conn, operation["id"])
        assert refused.value.details is not None
        assert refused.value.details["state"] == state
        assert len(await batch.events(conn, operation["id"])) == 1


@pytest.mark.parametrize("state", list(OperationState))
async def test_rate_and_priority_of_an_ended_operation_cannot_be_changed(
    conn: Conn, state: str
) -> None:
    operation = await in_state(conn, state)
    changes = {"max_rows_per_second": 5, "priority": 1}
    if state in ("pending", "scanning", "running", "paused"):
        changed = await batch_control.change(
            conn, operation["id"], changes, actor="ada", reason="why"
        )
        assert (changed["state"], changed["max_rows_per_second"]) == (state, 5)
        return
    with pytest.raises(Conflict) as refused:
        await batch_control.change(conn, operation["id"], changes)
    assert refused.value.details == {"state": state}
    assert (await batch.get(conn, operation["id"]))["max_rows_per_second"] is None


async def test_control_of_an_unknown_operation_fails_with_not_found(conn: Conn) -> None:
    for unknown in (UNKNOWN, "no uuid"):
        for control in (batch_control.pause, batch_control.resume):
            with pytest.raises(NotFound):
                await control(conn, unknown)
        with pytest.raises(NotFound):
            await batch_control.change(conn, unknown, {"priority": 1})


async def test_change_of_an_operation_is_recorded_with_old_and_new_values(conn: Conn) -> None:
    operation = await submit(conn, "set_priority", {"queue": "a"}, {"priority": 1})
    new_values = {"max_rows_per_second": 500, "priority": 1}
    changed = await batch_control.change(
        conn, operation["id"], new_values, actor="ada", reason="urgent"
    )
    assert (changed["max_rows_per_second"], changed["priority"]) == (500, 1)
    await batch_control.change(conn, operation["id"], {"max_rows_per_second": None})
    await batch_control.change(
        conn, operation["id"], {"priority": 1}
    )  # the present values: nothing is recorded
    events = await batch.events(conn, operation["id"])
    assert [event["changes"] for event in events] == [
        None,
        {"max_rows_per_second": [None, 500], "priority": [2, 1]},
        {"max_rows_per_second": [500, None]},
    ]
    assert (events[1]["actor"], events[1]["reason"]) == ("ada", "urgent")
    assert {(event["from_state"], event["to_state"]) for event in events[1:]} == {
        ("pending", "pending")
    }


async def test_paused_operation_is_not_purged_and_does_not_delay_others(
    conn: Conn, pool: Pool
) -> None:
    runner = await new_runner(conn, pool, batch_concurrency=1)
    first = await begun(conn, runner, "running")
    await batch_control.pause(conn, first["id"])
    second = await submit(conn, "set_priority", {"kind": "work"}, {"priority": 3})
    await run_to_end(runner)
    assert (await batch.get(conn, second["id"]))["state"] == "completed"
    assert (await batch.get(conn, first["id"]))["retention_until"] is None


@pytest.mark.parametrize("field", ["actor", "reason"])
async def test_actor_and_reason_have_a_maximum_length(conn: Conn, field: str) -> None:
    operation = await submit(conn, "set_priority", {"queue": "a"}, {"priority": 1})
    with pytest.raises(ValidationError):
        await batch_control.pause(conn, operation["id"], **{field: "x" * 2_001})
    assert (await batch.get(conn, operation["id"]))["state"] == "pending"
