"""The kind `retry`: ended jobs run again, except dead letters."""

from datetime import timedelta
from itertools import pairwise
from typing import Any

import pytest

from awa.batch.preview.preview import preview
from awa.batch.run.runner import Runner
from awa.batch.submit.submit import submit
from awa.core.engine import change as engine
from awa.dead_letters import service as dead_letters
from tests.batch.kinds.states import add_one_in_each_state, fail
from tests.batch.kit import (
    WORK,
    Conn,
    add_jobs,
    check_sums,
    claim_jobs,
    jobs_by,
    operate,
    pictures,
    rows,
    run_to_end,
    undone,
)


async def test_ended_jobs_are_retried_and_the_undo_restores_them(
    conn: Conn, runner: Runner
) -> None:
    await add_one_in_each_state(conn)
    before = await pictures(conn)
    ended = "SELECT id, finalized_at, attempted_at FROM awa.jobs ORDER BY id"
    times = await rows(conn, ended)
    seen = await preview(conn, "retry", WORK, {})
    assert seen["breakdown"]["state"] == {"failed": 1, "cancelled": 1, "retryable": 1}
    search = WORK | {"states": ["failed", "cancelled", "retryable"]}
    done = await operate(conn, runner, "retry", {}, search)
    assert done["totals"] == {"processed": {"changed": 3}}
    assert await jobs_by(conn, "state") == {"available": 4, "scheduled": 1}
    after = await pictures(conn)
    back = await undone(conn, runner, done)
    assert back["totals"] == {"processed": {"changed": 3}}
    assert await pictures(conn) == before
    assert await rows(conn, ended) == times
    assert (await undone(conn, runner, back))["totals"] == {"processed": {"changed": 3}}
    assert await pictures(conn) == after


async def test_dead_letters_are_skipped(conn: Conn, runner: Runner) -> None:
    await dead_letters.enable(conn, "letters", enabled=True)
    await fail(conn, 2, queue="letters")
    await fail(conn, 1)
    for where in (WORK, {"state": "failed"}, {"queue": "letters"}):
        seen = await preview(conn, "retry", where, {})
        assert seen["total_matched"] == (0 if "queue" in where else 1)
    done = await operate(conn, runner, "retry", {}, WORK)
    assert done["total_matched"] == 1
    assert await jobs_by(conn, "state") == {"failed": 2, "available": 1}


async def test_job_whose_unique_key_is_taken_is_reported_with_its_holder(
    conn: Conn, runner: Runner
) -> None:
    unique: dict[str, Any] = {"unique_opts": {"key": "k"}}
    await fail(conn, 1, **unique)
    (holder,) = await add_jobs(conn, 1, **unique)
    await fail(conn, 1, queue="other")
    done = await operate(conn, runner, "retry", {}, WORK)
    assert done["totals"] == {"processed": {"changed": 1}, "errored": {"unique_conflict": 1}}
    (item,) = await rows(
        conn, "SELECT error FROM awa.batch_operation_items WHERE state = 'errored'"
    )
    assert item["error"] == f"job {holder} holds its unique key"
    assert await jobs_by(conn, "state") == {"failed": 1, "available": 2}


async def test_retried_jobs_get_the_wanted_number_of_attempts(conn: Conn, runner: Runner) -> None:
    await fail(conn, 1, max_attempts=1)
    await operate(conn, runner, "retry", {"max_attempts": 5}, WORK)
    assert await jobs_by(conn, "max_attempts") == {5: 1}
    await fail(conn, 1, queue="other", max_attempts=1)
    await operate(conn, runner, "retry", {"max_attempts": 1}, {"queue": "other"})
    assert await jobs_by(conn, "max_attempts") == {5: 1, 2: 1}, "one attempt more than before"


async def test_retries_are_distributed_evenly(conn: Conn, runner: Runner) -> None:
    await fail(conn, 90)
    done = await operate(conn, runner, "retry", {"spread_seconds": 9_000}, WORK)
    assert done["processed"] == 90
    times = [row["run_at"] for row in await rows(conn, "SELECT run_at FROM awa.jobs ORDER BY id")]
    assert {later - earlier for earlier, later in pairwise(times[1:])} == {timedelta(seconds=100)}
    assert await jobs_by(conn, "state") == {"available": 1, "scheduled": 89}


async def test_undo_skips_retried_jobs_that_have_started(conn: Conn, runner: Runner) -> None:
    await fail(conn, 2)
    done = await operate(conn, runner, "retry", {}, WORK)
    await claim_jobs(conn, "default", 1)
    assert (await undone(conn, runner, done))["totals"] == {
        "processed": {"changed": 1},
        "skipped": {"claimed": 1},
    }


async def test_jobs_retried_by_others_after_the_scan_are_skipped(
    conn: Conn, runner: Runner
) -> None:
    first, _ = await fail(conn, 2)
    operation = await submit(conn, "retry", WORK, {})
    while (await check_sums(conn, operation["id"]))["state"] != "running":
        assert await runner.step()
    await engine.retry_jobs(conn, [first])
    await run_to_end(runner)
    assert (await check_sums(conn, operation["id"]))["totals"] == {
        "processed": {"changed": 1},
        "skipped": {"filter_drift": 1},
    }


@pytest.mark.parametrize("by_id", [False, True])
async def test_available_jobs_are_spread_on_request(
    conn: Conn, runner: Runner, by_id: bool
) -> None:
    await add_one_in_each_state(conn)
    await add_jobs(conn, 2, concurrency_key="one at a time")
    before = await pictures(conn)
    states = ["failed", "cancelled", "retryable", "available"]
    where = {"ids": list(range(1, 100))} if by_id else WORK | {"states": states}
    spec = {"available": True, "spread_seconds": 60_000}
    assert (await preview(conn, "retry", where, spec))["total_matched"] == 6
    done = await operate(conn, runner, "retry", spec, where)
    assert done["totals"] == {"processed": {"changed": 6}}
    assert await jobs_by(conn, "state") == {"available": 1, "scheduled": 6}
    await undone(conn, runner, done)
    assert await pictures(conn) == before
