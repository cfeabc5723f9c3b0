"""The pages of an operation say what happens: while it awaits an approval, and in later parts."""

from datetime import UTC, datetime

import pytest

from awa.batch.preview.preview import preview
from awa.batch.report.unmatched_values import TITLE
from awa.batch.submit.submit import submit
from tests.batch.kit import LATER, add_jobs, operate, run_to_end, value

EDIT = {"set": {"bucket": "new"}}
CAN_START = "can start until the operation is approved"


@pytest.mark.parametrize(
    ("more_than", "kind", "is_late"),
    [(2, "cancel", True), (3, "cancel", False), (2, "set_priority", False)],
)
async def test_preview_says_that_jobs_can_start_until_the_approval(
    console, client, conn, *, more_than, kind, is_late
):
    await add_jobs(conn, 3)
    await client.set_approval_policy(more_than=more_than)
    fields = {"q": "queue:default", "op_kind": kind, "set_priority.priority": "1", "check": "1"}
    page = await console.get("/operations/new", **fields)
    assert page.says(CAN_START) == is_late
    assert page.says("After the approval, keep the jobs from starting") == is_late
    spec = {"priority": 1} if kind == "set_priority" else {}
    summary = await client.preview_batch_operation(kind, spec, "queue:default")
    assert any(CAN_START in warning for warning in summary["warnings"]) == is_late


async def test_hold_that_was_asked_for_does_not_wait_for_the_approval(client, conn):
    await add_jobs(conn, 3)
    await client.set_approval_policy(more_than=2)
    summary = await preview(conn, "cancel", {"queue": "default"}, {}, hold_jobs=True)
    assert "must approve" in str(summary["warnings"])
    assert CAN_START not in str(summary["warnings"])


async def orders(conn, *others):
    """Enqueue three orders, and return the search for them and for the `others`."""
    for order in "123":
        await add_jobs(conn, 1, args={"order": order})
    return {"args_in": {"path": "order", "values": [*"123", *others]}}


async def stopped_edit(client, conn, runner, search):
    edit = await submit(conn, "edit_args", search, EDIT, max_rows_per_second=1)
    for _ in range(50):
        if await value(conn, "SELECT processed FROM awa.batch_operations"):
            break
        await runner.step(now=datetime.now(UTC) + LATER)
    await client.cancel_batch_operation(edit["id"])
    await run_to_end(runner)
    return edit["id"]


@pytest.mark.parametrize("others", [(), ("9",)])
async def test_first_part_only_warns_of_what_its_continuation_has_left(
    console, client, conn, runner, others
):
    first = await stopped_edit(client, conn, runner, await orders(conn, *others))
    assert (await console.get(f"/operations/{first}")).says("2 jobs were found, but not changed")
    await client.continue_batch_operation(first)
    await run_to_end(runner)
    page = await console.get(f"/operations/{first}")
    assert page.says("3 jobs in all")
    assert not page.says("but not changed")
    assert not page.says("Not all jobs were changed")
    assert page.says(TITLE) == page.says("No job for 1 value: 9") == bool(others)


async def test_values_beyond_a_limit_are_no_misses_once_they_are_continued(
    console, client, conn, runner
):
    first = await operate(conn, runner, "edit_args", EDIT, await orders(conn), max_jobs=1)
    assert (await console.get(f"/operations/{first['id']}")).says(TITLE)
    await client.continue_batch_operation(first["id"])
    await run_to_end(runner)
    assert not (await console.get(f"/operations/{first['id']}")).says(TITLE)
