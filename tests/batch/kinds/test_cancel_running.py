"""Cancelling running jobs, which an operator has to request and can't undo."""

import pytest

from awa.batch.preview.preview import preview
from awa.batch.run.runner import Runner
from awa.batch.submit.submit import submit
from awa.core.errors import ValidationError
from tests.batch.kit import Conn, add_jobs, check_sums, jobs_by, operate, run_to_end, undone
from tests.fixtures.engine import World

WORK = {"kind": "work"}
RUNNING = {"running": True}


async def test_running_jobs_are_cancelled_on_request(conn: Conn, runner: Runner) -> None:
    world = await World.on(conn)
    await add_jobs(conn, 5)
    claimed = await world.claim(limit=2)
    seen = await preview(conn, "cancel", WORK, RUNNING)
    assert (seen["total_matched"], seen["ineligible"]) == (5, {})
    assert seen["breakdown"]["state"] == {"available": 3, "running": 2}
    assert "can't be undone" in seen["warnings"][0]
    done = await operate(conn, runner, "cancel", RUNNING, WORK)
    assert done["totals"] == {"processed": {"changed": 5}}
    assert await jobs_by(conn, "state") == {"cancelled": 5}
    assert await world.finish(claimed) == {}, "the worker no longer owns the attempts"
    assert (await undone(conn, runner, done))["totals"] == {
        "processed": {"changed": 3},
        "skipped": {"was_running": 2},
    }


async def test_jobs_that_start_or_end_after_the_scan_are_accounted_for(
    conn: Conn, runner: Runner
) -> None:
    world = await World.on(conn)
    await add_jobs(conn, 4)
    ends, retries = await world.claim(limit=2)
    operation = await submit(conn, "cancel", WORK, RUNNING)
    while (await check_sums(conn, operation["id"]))["state"] != "running":
        assert await runner.step()
    await world.finish([ends])
    await world.finish([retries], "retried", delay_s=60.0)
    await world.claim(limit=1)
    await run_to_end(runner)
    assert (await check_sums(conn, operation["id"]))["totals"] == {
        "processed": {"changed": 3},
        "skipped": {"finished": 1},
    }
    assert await jobs_by(conn, "state") == {"cancelled": 3, "completed": 1}


async def test_running_jobs_that_do_not_match_the_filter_are_not_cancelled(
    conn: Conn, runner: Runner
) -> None:
    world = await World.on(conn)
    await add_jobs(conn, 2, queue="a")
    await add_jobs(conn, 2, queue="b")
    await world.claim(queue="a", limit=1)
    await world.claim(queue="b", limit=1)
    done = await operate(conn, runner, "cancel", RUNNING, {"state": "running", "queue": "a"})
    assert done["totals"] == {"processed": {"changed": 1}}
    assert await jobs_by(conn, "state") == {"cancelled": 1, "running": 1, "available": 2}


async def test_filter_for_running_jobs_requires_their_confirmation(conn: Conn) -> None:
    with pytest.raises(ValidationError) as refused:
        await submit(conn, "cancel", {"state": "running"}, {})
    assert refused.value.fields[0].field == "state"
    assert '"running": true' in (refused.value.hint or "")


async def test_scan_that_was_stored_in_the_phase_of_running_jobs_finds_all(conn, runner):
    world = await World.on(conn)
    await add_jobs(conn, 5)
    await world.claim(limit=2)
    operation = await submit(conn, "cancel", WORK, RUNNING, hold_jobs=False)
    assert await runner.step()
    await conn.execute(
        """UPDATE awa.batch_operations SET cursor = cursor || '{"phase": "running"}'"""
    )
    await run_to_end(runner)
    assert (await check_sums(conn, operation["id"]))["processed"] == 5
