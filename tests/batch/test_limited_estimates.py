"""Estimates respect the limits of an operation, and its status names only real waits."""

from datetime import UTC, datetime, timedelta

import pytest

from awa.batch.preview.counting import estimate
from awa.batch.preview.preview import preview
from awa.batch.report.progress import operation_status
from awa.batch.request.records import remaining
from awa.batch.run import steps
from awa.batch.submit import control
from awa.batch.submit.continuation import preview_continuation
from awa.batch.submit.submit import submit
from tests.batch.kit import WORK, add_jobs, add_scheduled, operate, run_to_end
from tests.batch.ordering import now


@pytest.mark.parametrize(
    ("options", "duration_s"),
    [
        ({"max_rows_per_second": 2}, 30),
        ({"max_rows_per_second": 2, "max_jobs": 10}, 5),
        ({"max_rows_per_second": 2, "max_jobs": 1_000}, 30),
        ({"max_rows_per_second": 1_000_000}, 60 / estimate.ASSUMED_PER_S),
    ],
)
async def test_estimate_respects_the_rate_and_the_number_of_jobs(conn, options, duration_s):
    await add_jobs(conn, 60)
    limited = estimate.within_limits(await preview(conn, "cancel", WORK, {}), options)
    assert limited["estimate"]["duration_s"] == duration_s
    assert estimate.is_founded(limited["estimate"]) == (duration_s > 1)


@pytest.mark.parametrize("option", ["--preview", "--yes"])
def test_command_shows_the_duration_at_its_rate(awa, option):
    awa("enqueue", "--kind", "work", "--repeat", "120")
    shown = awa("bulk", "cancel", "kind:work", "--max-rows-per-second", "1", option).out
    assert "about 2 min" in shown


async def test_rate_applies_in_each_database_of_a_fleet(conn):
    part = await preview(conn, "cancel", WORK, {})
    databases = {"eu": part | {"total_matched": 60}, "us": part | {"total_matched": 20}}
    whole = part | {"total_matched": 80, "databases": databases}
    limited = estimate.within_limits(whole, {"max_rows_per_second": 2})["estimate"]
    assert (limited["duration_s"], limited["rate_per_s"]) == (30, 4)


async def test_estimate_of_a_continuation_has_the_inherited_rate(conn, runner):
    await add_jobs(conn, 61)
    first = await operate(conn, runner, "cancel", {}, WORK, max_jobs=1, max_rows_per_second=2)
    assert (await preview_continuation(conn, first["id"]))["estimate"]["duration_s"] == 30


async def test_time_left_follows_a_lower_rate_at_once(conn, runner):
    await add_jobs(conn, 400)
    operation = await submit(conn, "cancel", WORK, {})
    while not (await now(conn, operation))["processed"]:
        assert await runner.step()
    slowed = await control.change(conn, operation["id"], {"max_rows_per_second": 1})
    status = operation_status(slowed, now=slowed["updated_at"], led=True)
    assert status.seconds_left == slowed["pending"]


def wait_after_chunk(operation):
    return operation_status(operation, now=operation["updated_at"], led=True).held


async def test_operation_does_not_wait_for_locks_while_it_counts_the_remaining_jobs(
    conn, runner, monkeypatch
):
    waits = []
    store = remaining.store

    async def watched(*arguments):
        waits.append(wait_after_chunk(await now(conn, operation)))
        await store(*arguments)

    monkeypatch.setattr(steps.remaining, "store", watched)
    await add_jobs(conn, 3)
    operation = await submit(conn, "cancel", WORK, {})
    await run_to_end(runner)
    assert waits == [None]


async def test_operation_waits_for_a_job_that_is_locked(conn, connect, runner):
    locked, _ = await add_scheduled(conn, 2)
    operation = await submit(conn, "cancel", WORK, {})
    other = await connect()
    async with other.transaction():
        await other.execute("SELECT FROM awa.deferred_jobs WHERE job_id = %s FOR UPDATE", [locked])
        while not (await now(conn, operation))["processed"]:
            assert await runner.step(now=datetime.now(UTC) + timedelta(seconds=1))
        assert "have locked" in wait_after_chunk(await now(conn, operation))
