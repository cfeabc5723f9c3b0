"""Undo is rejected with the state of the operation, and with the other undo if there is one."""

import pytest

from awa.batch.run.runner import Runner
from awa.batch.submit import control as batch
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import undo
from awa.core.errors import Conflict, NotFound, ValidationError
from tests.batch.kit import Conn, add_jobs, check_sums, operate, run_to_end
from tests.fixtures.refusals import details, fields

TO = {"queue": "esc"}
UNKNOWN = "00000000-0000-0000-0000-000000000000"


@pytest.mark.parametrize("state", ["pending", "scanning", "running", "paused", "cancelling"])
async def test_active_operation_cannot_be_undone(conn: Conn, state: str) -> None:
    operation = await submit(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    await conn.execute(
        "UPDATE awa.batch_operations SET state = %s, paused_from = %s, processed = 1 WHERE id = %s",
        [state, "running" if state == "paused" else None, operation["id"]],
    )
    with pytest.raises(Conflict, match=state) as refused:
        await undo(conn, operation["id"])
    assert refused.value.details == {"state": state}


async def test_operation_that_is_being_undone_cannot_be_undone_again(
    conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 3)
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    begun = await undo(conn, moved["id"])
    with pytest.raises(Conflict, check=details(undo_state="pending")) as refused:
        await undo(conn, moved["id"])
    assert refused.value.details is not None
    assert refused.value.details["undo"] == str(begun["id"])
    await batch.cancel(conn, begun["id"])
    again = await undo(conn, moved["id"])
    await run_to_end(runner)
    assert (await check_sums(conn, again["id"]))["processed"] == 3, "the first one changed nothing"


async def test_operation_without_changes_and_unknown_operation_cannot_be_undone(
    conn: Conn, runner: Runner
) -> None:
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    with pytest.raises(Conflict, match="nothing"):
        await undo(conn, moved["id"])
    for unknown in (UNKNOWN, "no uuid"):
        with pytest.raises(NotFound):
            await undo(conn, unknown)


async def test_operation_run_by_an_older_version_cannot_be_undone(
    conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 1)
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    await conn.execute("UPDATE awa.batch_operations SET keeps_places = false")
    with pytest.raises(Conflict, match="version"):
        await undo(conn, moved["id"])


async def test_undo_with_the_same_idempotency_key_returns_the_first_undo(
    conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 1)
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    first = await undo(conn, moved["id"], idempotency_key="once")
    assert (await undo(conn, moved["id"], idempotency_key="once"))["id"] == first["id"]
    await run_to_end(runner)
    assert (await undo(conn, moved["id"], idempotency_key="once"))["id"] == first["id"]
    with pytest.raises(Conflict, match="'once'"):
        await undo(conn, first["id"], idempotency_key="once")


async def test_undo_cannot_be_submitted_as_an_ordinary_operation(conn: Conn) -> None:
    with pytest.raises(ValidationError, check=fields("op_kind")):
        await submit(conn, "undo", {"kind": "work"}, {"operation_id": UNKNOWN})
