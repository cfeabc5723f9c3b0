"""The kind `reschedule`: new due times, distributed ones, and its undo."""

from datetime import UTC, datetime, timedelta
from itertools import pairwise
from typing import Any

import pytest

from awa.batch.kinds import get
from awa.batch.preview.preview import preview
from awa.batch.run.runner import Runner
from awa.core.errors import ValidationError
from awa.core.options import RUN_AT_LAST
from tests.batch.kit import (
    Conn,
    add_jobs,
    add_scheduled,
    claim_jobs,
    jobs_by,
    operate,
    pictures,
    promote,
    rows,
    undone,
    value,
)
from tests.fixtures.engine import World

WORK = {"kind": "work"}
TOMORROW = datetime.now(UTC).replace(microsecond=0) + timedelta(days=1)


async def run_ats(conn: Conn) -> list[datetime]:
    """Return when the jobs are due, by job id."""
    return [row["run_at"] for row in await rows(conn, "SELECT run_at FROM awa.jobs ORDER BY id")]


async def add_one_in_each_state(conn: Conn) -> None:
    """Add an available, a scheduled and a retryable job."""
    world = await World.on(conn)
    await add_jobs(conn, 1)
    await world.finish(await world.claim(limit=1), "retried", delay_s=3600.0)
    await add_jobs(conn, 1, tags=["t"])
    await add_scheduled(conn, 1, priority=4)


async def test_jobs_get_a_new_time_and_the_undo_restores_the_old_one(
    conn: Conn, runner: Runner
) -> None:
    await add_one_in_each_state(conn)
    before = await pictures(conn)
    done = await operate(conn, runner, "reschedule", {"run_at": TOMORROW.isoformat()}, WORK)
    assert done["totals"] == {"processed": {"changed": 3}}
    assert await run_ats(conn) == [TOMORROW] * 3
    assert await jobs_by(conn, "state") == {"scheduled": 2, "retryable": 1}
    after = await pictures(conn)
    back = await undone(conn, runner, done)
    assert await pictures(conn) == before
    await undone(conn, runner, back)
    assert await pictures(conn) == after


async def test_jobs_with_a_past_time_are_available_at_once(conn: Conn, runner: Runner) -> None:
    await add_one_in_each_state(conn)
    spec = {"run_at": "2020-01-01T00:00:00Z"}
    assert (await preview(conn, "reschedule", WORK, spec))["noop"] == 1
    done = await operate(conn, runner, "reschedule", spec, WORK)
    assert done["totals"] == {"processed": {"changed": 2}, "skipped": {"noop": 1}}
    assert len(await claim_jobs(conn, "default", 10)) == 3


async def test_shift_counts_from_the_planned_time_or_from_now(conn: Conn, runner: Runner) -> None:
    await add_jobs(conn, 1)
    await add_scheduled(conn, 1)
    (_, planned) = await run_ats(conn)
    began = datetime.now(UTC)
    await operate(conn, runner, "reschedule", {"shift_seconds": 3600}, WORK)
    overdue, shifted = await run_ats(conn)
    assert began < overdue - timedelta(hours=1) < datetime.now(UTC)
    assert shifted == planned + timedelta(hours=1)


async def test_jobs_are_distributed_evenly_across_chunks(conn: Conn, runner: Runner) -> None:
    await add_jobs(conn, 250)
    spec = {"run_at": TOMORROW.isoformat(), "spread_seconds": 500}
    await operate(conn, runner, "reschedule", spec, WORK)
    times = await run_ats(conn)
    assert times[0] == TOMORROW
    assert {later - earlier for earlier, later in pairwise(times)} == {timedelta(seconds=2)}


async def test_undo_skips_jobs_that_were_rescheduled_or_started_since(
    conn: Conn, runner: Runner
) -> None:
    again, started, _ = await add_jobs(conn, 3)
    done = await operate(conn, runner, "reschedule", {"shift_seconds": 3600}, WORK)
    await operate(conn, runner, "reschedule", {"shift_seconds": 60}, {"ids": [again]})
    await promote(conn, [started])
    await claim_jobs(conn, "default", 1)
    assert (await undone(conn, runner, done))["totals"] == {
        "processed": {"changed": 1},
        "skipped": {"changed_since": 1, "claimed": 1},
    }
    assert await value(conn, "SELECT state FROM awa.jobs WHERE id = %s", again) == "scheduled"


@pytest.mark.parametrize(
    ("spec", "field"),
    [
        ({}, "run_at"),
        ({"run_at": "2026-06-01T09:00:00Z", "shift_seconds": 1}, "run_at"),
        ({"run_at": "2026-06-01T09:00:00"}, "run_at"),
        ({"shift_seconds": "1"}, "shift_seconds"),
        ({"shift_seconds": 1, "spread_seconds": 0}, "spread_seconds"),
    ],
)
def test_invalid_specs_are_rejected(spec: dict[str, Any], field: str) -> None:
    with pytest.raises(ValidationError) as refused:
        get("reschedule").parse(spec)
    assert [problem.field for problem in refused.value.fields] == [field]


async def test_shift_stops_at_the_latest_valid_time(conn: Conn, runner: Runner) -> None:
    world = await World.on(conn)
    await world.enqueue(run_at=RUN_AT_LAST.replace(day=28))
    await operate(conn, runner, "reschedule", {"shift_seconds": 864_000}, {"queue": "default"})
    assert await world.fetch("SELECT run_at FROM awa.jobs") == (RUN_AT_LAST,)
