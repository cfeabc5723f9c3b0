"""An undo skips the jobs that a later bulk cancellation has selected too, until that is undone."""

import pytest

import awa
from awa.batch.preview.preview import preview
from awa.batch.run import cancelled_again
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import preview_undo, undo
from tests.batch.kit import WORK, add_jobs, check_sums, jobs_by, operate, run_to_end, undone, value
from tests.fixtures.engine import World

pytestmark = pytest.mark.storage

FRAUD = {"tag": "fraud"}


@pytest.fixture
async def fraud(conn):
    await add_jobs(conn, 3)
    return await add_jobs(conn, 2, tags=["fraud"])


@pytest.fixture
async def first(conn, runner, fraud):
    return await operate(conn, runner, "cancel", {}, WORK)


@pytest.mark.parametrize("way", ["search", "plan", "ids"])
async def test_undo_skips_the_jobs_until_the_second_cancellation_is_undone(
    conn, runner, fraud, first, way
):
    search = {"ids": fraud} if way == "ids" else FRAUD
    seen = await preview(conn, "cancel", search, {})
    token = seen["plan_token"] if way == "plan" else None
    second = await operate(conn, runner, "cancel", {}, search, plan_token=token)
    assert (seen["reselected"], second["reselected"], second["processed"]) == (2, 2, 0)

    seen = await preview_undo(conn, first["id"])
    assert (seen["total_matched"], seen["ineligible"]) == (3, {"cancelled_again": 2})
    assert any(f"awa bulk undo {second['id']}" in text for text in seen["warnings"])
    back = await undone(conn, runner, first)
    assert back["totals"] == {"processed": {"changed": 3}, "skipped": {"cancelled_again": 2}}
    detail = "SELECT error FROM awa.batch_operation_items WHERE operation_id = %s AND job_id = %s"
    assert str(second["id"]) in await value(conn, detail, back["id"], fraud[0])

    assert (await preview_undo(conn, second["id"]))["reselected"] == 2
    assert (await undone(conn, runner, second))["reselected"] == 2
    assert await jobs_by(conn, "state") == {"available": 3, "cancelled": 2}
    with pytest.raises(awa.Conflict, match="already been undone"):
        await undo(conn, second["id"])
    assert (await undone(conn, runner, first))["totals"] == {"processed": {"changed": 2}}
    assert await jobs_by(conn, "state") == {"available": 5}


async def test_repeating_the_first_search_is_no_new_decision(conn, runner, first):
    assert (await preview(conn, "cancel", WORK, {}))["reselected"] == 0
    assert (await operate(conn, runner, "cancel", {"reason": "again"}, WORK))["reselected"] == 0
    assert (await undone(conn, runner, first))["processed"] == 5


async def test_repeating_the_second_search_needs_no_undo_of_its_own(conn, runner, first):
    second = await operate(conn, runner, "cancel", {}, FRAUD)
    assert (await operate(conn, runner, "cancel", {}, FRAUD))["reselected"] == 0
    await undone(conn, runner, second)
    assert (await undone(conn, runner, first))["processed"] == 5


async def test_undo_with_a_search_reverses_only_the_matching_decisions(conn, runner, fraud, first):
    second = await operate(conn, runner, "cancel", {}, FRAUD)
    assert (await undone(conn, runner, second, filter={"ids": fraud[:1]}))["reselected"] == 1
    assert (await undone(conn, runner, first))["processed"] == 4


async def test_reversing_the_undo_puts_the_decision_in_force_again(conn, runner, first):
    second = await operate(conn, runner, "cancel", {}, FRAUD)
    await undone(conn, runner, await undone(conn, runner, second))
    assert (await undone(conn, runner, first))["skipped"] == 2


async def test_operations_that_are_submitted_in_a_row_keep_their_meaning(conn, runner, fraud):
    first = await submit(conn, "cancel", WORK, {})
    await submit(conn, "cancel", FRAUD, {})
    await run_to_end(runner)
    await undone(conn, runner, first)
    assert await jobs_by(conn, "state") == {"available": 3, "cancelled": 2}


async def test_undo_waits_for_a_second_cancellation_that_is_submitted_before_it(
    conn, runner, first
):
    await submit(conn, "cancel", FRAUD, {})
    back = await undo(conn, first["id"])
    await run_to_end(runner)
    assert (await check_sums(conn, back["id"]))["skipped"] == 2


async def test_undo_without_a_preview_names_the_second_cancellation(conn, runner, first):
    second = await operate(conn, runner, "cancel", {}, FRAUD)
    (warning,) = (await undo(conn, first["id"]))["warnings"]
    assert warning.endswith(f"undo it first: awa bulk undo {second['id']}")


@pytest.mark.parametrize("search", [FRAUD, FRAUD | {"queue": "default"}])
async def test_decisions_are_recorded_and_reversed_in_pages(conn, runner, monkeypatch, search):
    monkeypatch.setattr(cancelled_again, "PAGE_JOBS", 1)
    for _ in range(3):
        await operate(conn, runner, "cancel", {}, {"ids": await add_jobs(conn, 2, tags=["fraud"])})
    second = await operate(conn, runner, "cancel", {}, search)
    assert second["reselected"] == (await undone(conn, runner, second))["reselected"] == 6


@pytest.mark.parametrize("has_ended", [False, True])
async def test_second_cancellation_covers_a_job_in_its_last_attempt(conn, runner, has_ended):
    world = await World.on(conn)
    await add_jobs(conn, 1, tags=["fraud"])
    claimed = await world.claim()
    first = await operate(conn, runner, "cancel", {}, WORK)
    second = await operate(conn, runner, "cancel", {}, FRAUD)
    assert (second["reselected"], second["remaining"]) == (1, {})
    if has_ended:
        await world.finish(claimed, "retried")
    assert (await preview_undo(conn, first["id"]))["ineligible"] == {"cancelled_again": 1}
    assert (await undone(conn, runner, first))["totals"] == {"skipped": {"cancelled_again": 1}}
    await undone(conn, runner, second)
    assert (await undone(conn, runner, first))["processed"] == 1


async def test_suggested_undo_of_the_second_cancellation_frees_its_jobs(
    conn, runner, fraud, first, follow
):
    await operate(conn, runner, "cancel", {}, FRAUD)
    warnings = "\n".join((await preview_undo(conn, first["id"]))["warnings"])
    in_force = "SELECT id, awa.reselected_by(id) FROM awa.jobs"
    await follow(
        warnings, source="batch/submit/undo.py", changes=fraud, runner=runner, watching=in_force
    )
    assert (await undone(conn, runner, first))["processed"] == 5
