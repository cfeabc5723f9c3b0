"""A number that was counted from a shortened list says so."""

import asyncio
from datetime import UTC, datetime, timedelta

import pytest

from awa import Draft
from awa.batch import service
from awa.batch.report import statuses
from awa.core.settings import Settings
from tests.batch.kit import add_jobs, lead


@pytest.mark.parametrize(("queues", "least"), [(30, ""), (120, "at least ")])
async def test_preview_counts_the_other_queues(client, console, awa, queues, least):
    await client.insert_many([Draft({}, kind="work", queue=f"q{n}") for n in range(queues)])
    listed = min(queues, 100)
    printed = await asyncio.to_thread(awa, "bulk", "cancel", "kind:work", "--preview")
    assert f"and {least}{listed - 5} more" in " ".join(printed.out.split())
    page = await console.get("/operations/new?q=kind:work&op_kind=cancel&check=1")
    assert f"and {least}{listed - 8} more" in page.text


@pytest.mark.parametrize(("due_in", "ahead"), [(timedelta(hours=5), None), (None, "19 or more")])
async def test_only_due_operations_are_ahead(client, conn, due_in, ahead):
    await lead(conn)
    *others, last = await add_jobs(conn, 26)
    options = {"not_before": datetime.now(UTC) + due_in} if due_in else {}
    for job_id in others:
        await client.submit_batch_operation("cancel", {}, {"ids": [job_id]}, **options)
    submitted = await client.submit_batch_operation("cancel", {}, {"ids": [last]})
    operation = await service.get(conn, submitted["id"])
    (status,) = await statuses.read(conn, [operation], await service.present_hold(conn), Settings())
    assert (status.held and status.held.split(": ")[1].split(".")[0]) == ahead
