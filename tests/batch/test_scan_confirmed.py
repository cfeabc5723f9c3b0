"""A few confirmed jobs are looked up by id, with the same result as a walk through the backlog."""

import pytest
from psycopg.types.json import Json

from awa.batch import service
from awa.batch.preview.preview import preview
from awa.batch.request.records import read, remaining
from awa.batch.run import scan, scan_confirmed, step_sizes, unmatched
from awa.batch.submit.submit import submit
from tests.batch.kit import (
    add_jobs,
    add_scheduled,
    check_sums,
    new_runner,
    operate,
    rows,
    run_to_end,
    value,
)
from tests.batch.trials import advance, work

ACME = {"tenant": 7}
OF_ACME = {"args_contains": ACME}
LISTED = {"args_in": {"path": "tenant", "values": [7]}}
UNREADABLE = {"secret_body": "gASVAA=="}


@pytest.fixture
async def acme(conn, monkeypatch):
    """Four available and two scheduled jobs of a tenant, among many others."""
    monkeypatch.setattr(scan, "IDS_PAGE_ROWS", 2)
    monkeypatch.setattr(unmatched, "ITEMS_PAGE_ROWS", 2)
    await conn.execute("SELECT setval('awa.job_positions', 8188)")  # across two blocks
    ids = await add_jobs(conn, 4, args=ACME) + await add_scheduled(conn, 2, args=ACME)
    await add_jobs(conn, 70, args={"tenant": 8})
    await add_jobs(conn, 1, args=UNREADABLE)
    return ids


@pytest.fixture(params=["lookup", "walk"])
def either_way(request, monkeypatch):
    if request.param == "walk":
        monkeypatch.setattr(scan_confirmed, "CONFIRMED_MAX_JOBS", 0)
    else:
        monkeypatch.delattr(scan.Scan, "_walk")


async def confirm(conn, where=OF_ACME, kind="cancel", spec=None, **options):
    token = (await preview(conn, kind, where, spec or {}))["plan_token"]
    return await submit(conn, kind, where, spec or {}, plan_token=token, **options)


async def result_of(conn, runner, operation):
    await run_to_end(runner)
    done = await check_sums(conn, operation["id"])
    assert await value(conn, "SELECT count(*) FROM awa.confirmed_jobs") == 0
    return done["processed"], done["arrived_later"], done["unchecked"], done["remaining"]


async def scanned(conn, runner, operation):
    while (await read.get(conn, operation["id"]))["state"] != "running":
        assert await runner.step()


@pytest.mark.parametrize(
    ("kind", "spec", "where", "changed", "later"),
    [
        ("cancel", {}, LISTED, 6, 3),
        ("move_queue", {"queue": "new"}, OF_ACME | {"queue": "default"}, 5, 3),
        ("add_tags", {"tags": ["a"]}, {"args_match": "$.tenant == 7"}, 5, 3),
        ("edit_args", {"set": {"tenant": 9}}, LISTED | {"priority": 2}, 5, 3),
        ("cancel", {}, OF_ACME | {"state": "available"}, 4, 1),
    ],
)
async def test_final_report_counts_the_jobs_that_were_left_out(
    *, conn, runner, world, acme, either_way, kind, spec, where, changed, later
):
    operation = await confirm(conn, where, kind, spec, hold_jobs=False)
    await add_jobs(conn, 1, args=ACME)
    await add_scheduled(conn, 2, args=ACME)
    await scanned(conn, runner, operation)
    await world.claim(1, "default")
    await add_jobs(conn, 10, args=ACME)  # newer than the scan
    remaining = {} if kind == "cancel" else {"running": 1}  # which gets no further attempt
    assert await result_of(conn, runner, operation) == (changed, later, 1, remaining)


async def test_job_that_starts_before_the_scan_remains_for_a_continuation(
    *, conn, client, runner, world, acme, either_way
):
    operation = await confirm(conn, OF_ACME, "add_tags", {"tags": ["a"]})
    running = await world.claim(1, "default")
    assert await result_of(conn, runner, operation) == (5, 0, 1, {"running": 1})
    assert (await read.get(conn, operation["id"]))["left_before_scan"] == 1
    await world.finish(running, "retried", delay_s=600.0)
    continuation = await client.continue_batch_operation(operation["id"])
    assert await result_of(conn, runner, continuation) == (1, 0, 1, {})


async def test_unchecked_job_that_runs_meanwhile_is_reported(conn, runner, world, acme, either_way):
    await add_jobs(conn, 1, args=UNREADABLE, queue="other")
    operation = await confirm(conn)
    await scanned(conn, runner, operation)
    await world.finish(await world.claim(1, "other"), "completed")
    assert await result_of(conn, runner, operation) == (6, 0, 2, {})


async def test_older_jobs_that_begin_to_match_count_as_later(conn, runner, acme, either_way):
    others = await add_scheduled(conn, 2, args={"tenant": 9})
    operation = await confirm(conn)
    edit = "UPDATE awa.deferred_jobs SET args = %s WHERE job_id = ANY (%s)"
    await conn.execute(edit, [Json(ACME), others])
    assert await result_of(conn, runner, operation) == (6, 2, 1, {"scheduled": 2})


async def test_jobs_that_a_hold_has_set_aside_are_changed(conn, runner, world, acme, either_way):
    operation = await confirm(conn, hold_jobs=True)
    await add_jobs(conn, 2, args=ACME)
    await world.claim(5, "default")
    assert await result_of(conn, runner, operation) == (6, 2, 1, {})


@pytest.mark.parametrize(("is_paused", "looked_up_max"), [(False, 100), (True, 1)])
async def test_stopped_operation_has_all_counts(
    *, conn, runner, acme, either_way, monkeypatch, is_paused, looked_up_max
):
    monkeypatch.setattr(remaining, "LOOKED_UP_MAX_JOBS", looked_up_max)
    operation = await confirm(conn)
    await add_jobs(conn, 2, args=ACME)
    await scanned(conn, runner, operation)
    if is_paused:
        await service.pause(conn, operation["id"])
    await service.cancel(conn, operation["id"])
    assert await result_of(conn, runner, operation) == (0, 2, 1, {"available": 4, "scheduled": 2})


async def test_operation_with_a_trial_has_all_counts(conn, runner, acme, either_way):
    where = OF_ACME | {"state": "available"}
    operation = await confirm(conn, where, "move_queue", {"queue": "new"}, trial={"jobs": 2})
    await add_jobs(conn, 3, args=ACME)
    await advance(conn, runner, operation)
    await work(conn, succeed=2)
    assert await result_of(conn, runner, operation) == (4, 3, 1, {})


async def test_ended_jobs_are_looked_up_too(conn, runner, acme):
    await operate(conn, runner, "cancel", {}, {"queue": "default"})
    operation = await confirm(conn, OF_ACME | {"ties": ["cancelled"]}, kind="retry")
    await scanned(conn, runner, operation)
    assert await value(conn, "SELECT count(*) FROM awa.confirmed_jobs")
    assert await result_of(conn, runner, operation) == (6, 0, 1, {})


async def test_list_reports_its_unmatched_values(conn, client, runner, acme, either_way):
    await client.cancel(*await add_jobs(conn, 1, args={"tenant": 9}))
    await confirm(conn, {"args_in": {"path": "tenant", "values": [7, 9, 10]}})
    await run_to_end(runner)
    report = await rows(conn, "SELECT value, has_job FROM awa.unmatched_values")
    assert {row["value"]: row["has_job"] for row in report} == {"9": True, "10": False}


async def test_nothing_is_walked_if_each_page_has_another_leader(conn, pool, acme, monkeypatch):
    monkeypatch.setattr(step_sizes, "PAGE_AIM", 1e-9)
    monkeypatch.delattr(scan.Scan, "_walk")
    monkeypatch.delattr(unmatched, "next_range")
    operation = await confirm(conn, LISTED, max_jobs=6)
    await add_jobs(conn, 2, args=ACME)
    for _ in range(6):
        runner = await new_runner(conn, pool)
        await runner.step()
    assert await result_of(conn, runner, operation) == (6, 2, 1, {})


@pytest.mark.parametrize(
    ("where", "kind", "spec", "options"),
    [
        ({"kind": "work"}, "cancel", {}, {}),
        (OF_ACME | {"state": "scheduled"}, "cancel", {}, {}),
        (OF_ACME, "cancel", {}, {"max_jobs": 2}),
        (OF_ACME | {"ids": [8189, 1]}, "cancel", {}, {}),
        (OF_ACME, "dedupe", {"per": "arg:tenant"}, {}),
        (OF_ACME, "erase", {}, {}),
    ],
)
async def test_large_shares_and_special_scans_keep_their_phases(
    *, conn, runner, acme, monkeypatch, where, kind, spec, options
):
    monkeypatch.delattr(scan.Scan, "_confirmed")
    operation = await confirm(conn, where, kind, spec, **options)
    changed, *_ = await result_of(conn, runner, operation)
    assert changed == options.get("max_jobs", operation["confirmed"]) > 0
