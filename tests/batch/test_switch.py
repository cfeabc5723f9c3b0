"""A hold stops all operations. They can still be submitted, changed and cancelled."""

import math

import pytest

from awa.batch.request.records import read as batch
from awa.batch.run.runner import Runner
from awa.batch.submit import control as batch_control
from awa.batch.submit.submit import submit
from awa.core.db.pool import Pool
from awa.core.errors import Conflict
from tests.batch.kit import Conn, add_jobs, check_sums, jobs_by, new_runner, rows, run_to_end
from tests.fixtures.refusals import details


async def test_no_operation_proceeds_during_a_hold(conn: Conn, pool: Pool, runner: Runner) -> None:
    await add_jobs(conn, 250, queue="a")
    await add_jobs(conn, 5, queue="b")
    running = await submit(conn, "set_priority", {"queue": "a"}, {"priority": 1})
    while not running["processed"]:
        await runner.step()
        running = await batch.get(conn, running["id"])
    held = await batch_control.hold_all(conn, actor="ada", reason="replica falls behind")
    assert (held["held"], held["held_by"], held["reason"]) == (True, "ada", "replica falls behind")
    assert await batch_control.present_hold(conn) == held
    pending = await submit(conn, "set_priority", {"queue": "b"}, {"priority": 1})
    assert await run_to_end(runner) == 0
    assert await run_to_end(await new_runner(conn, pool)) == 0
    assert await check_sums(conn, running["id"]) == running
    assert (await batch.get(conn, pending["id"]))["state"] == "pending"
    assert await batch_control.release_all(conn, actor="bob", reason="it has caught up") == {
        "held": False,
        "held_at": None,
        "held_by": None,
        "reason": None,
    }
    await run_to_end(await new_runner(conn, pool))
    assert await jobs_by(conn, "priority") == {1: 255}
    (kept,) = await rows(conn, "SELECT * FROM awa.batch_operation_holds")
    assert (kept["held_by"], kept["released_by"]) == ("ada", "bob")
    assert kept["released_reason"] == "it has caught up"


async def test_operations_can_be_paused_changed_and_cancelled_during_a_hold(
    conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 250)
    operation = await submit(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    while not operation["processed"]:
        await runner.step()
        operation = await batch.get(conn, operation["id"])
    await batch_control.hold_all(conn)
    await batch_control.pause(conn, operation["id"])
    await batch_control.change(conn, operation["id"], {"max_rows_per_second": 5})
    assert (await batch_control.resume(conn, operation["id"]))["state"] == "running"
    assert not await runner.step()
    assert (await batch_control.cancel(conn, operation["id"]))["state"] == "cancelling"
    await run_to_end(runner)
    ended = await check_sums(conn, operation["id"])
    assert (ended["state"], ended["processed"]) == ("cancelled", operation["processed"])


async def test_second_hold_is_rejected_with_the_holder(conn: Conn) -> None:
    with pytest.raises(Conflict, match="not frozen"):
        await batch_control.release_all(conn)
    first = await batch_control.hold_all(conn, actor="ada", reason="incident")
    with pytest.raises(Conflict, check=details(held_by="ada", reason="incident")) as refused:
        await batch_control.hold_all(conn, actor="bob")
    assert refused.value.details is not None
    assert refused.value.details["held_by"] == "ada"
    assert await batch_control.present_hold(conn) == first
    await batch_control.release_all(conn)
    again = await batch_control.hold_all(conn)
    (user,) = await rows(conn, "SELECT session_user AS name")
    assert (again["held_by"], again["reason"]) == (user["name"], None)


async def test_idle_runner_waits_for_a_change_also_during_a_hold(
    conn: Conn, runner: Runner
) -> None:
    """An operation that is due but on hold must not cause the shortest polling interval."""
    assert await runner._idle_s() == math.inf
    await submit(conn, "set_priority", {"queue": "a"}, {"priority": 1})
    await conn.execute("UPDATE awa.batch_operations SET wait_until = '-infinity'")
    await batch_control.hold_all(conn)
    assert not await runner.step()
    assert await runner._idle_s() == math.inf
    await batch_control.release_all(conn)
    assert await runner._idle_s() == 0.01


async def test_hold_takes_effect_although_its_lock_is_taken(
    conn: Conn, pool: Pool, runner: Runner
) -> None:
    await submit(conn, "set_priority", {"queue": "a"}, {"priority": 1})
    await conn.execute("SET lock_timeout = 50")
    async with pool.connection() as other, other.transaction():
        await other.execute("LOCK TABLE awa.operations_gate IN ROW SHARE MODE")
        assert (await batch_control.hold_all(conn))["held"]
    assert await run_to_end(runner) == 0
