"""Batch operations through the Python client."""

import asyncio
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from uuid import uuid4

import pytest

import awa
from tests.fixtures.plans import unbounded
from tests.fixtures.refusals import details, fields


@dataclass
class Work:
    n: int = 0


async def test_operation_can_be_previewed_submitted_read_and_purged(
    client: awa.AsyncClient,
) -> None:
    jobs = await client.insert_many([Work(n) for n in range(250)], tags=["vip"])
    await client.insert_many([Work(n) for n in range(50)])
    seen = await client.preview_move_queue("escalations", 1, filter={"tag": "vip"})
    assert seen["total_matched"] == 250
    assert [row["id"] for row in seen["sample"][:2]] == [jobs[0].id, jobs[1].id]

    submitted = await client.move_queue("escalations", 1, filter={"tag": "vip"}, reason="urgent")
    assert (submitted["op_kind"], submitted["state"]) == ("move_queue", "pending")
    assert submitted["spec"] == {"queue": "escalations", "priority": 1}
    assert submitted["submitted_by"]

    await client.start(roles=["maintenance"])
    ended = await client.wait_batch_operation(submitted["id"], timeout=60)
    assert (ended["state"], ended["total_matched"]) == ("completed", 250)
    assert (ended["processed"], ended["skipped"], ended["errored"]) == (250, 0, 0)
    moved = await client.get_job(jobs[7].id)
    assert (moved.queue, moved.priority) == ("escalations", 1)

    items = await client.list_batch_operation_items(submitted["id"], outcome="processed", limit=3)
    assert [item["job_id"] for item in items] == [job.id for job in jobs[:3]]
    assert [row["id"] for row in await client.list_batch_operations(state="completed")] == [
        submitted["id"]
    ]
    with pytest.raises(awa.Conflict, match="completed"):
        await client.cancel_batch_operation(submitted["id"])
    assert await client.purge_batch_operations(datetime.now(UTC) - timedelta(hours=1)) == 0
    assert await client.purge_batch_operations(datetime.now(UTC)) == 1
    with pytest.raises(awa.NotFound):
        await client.get_batch_operation(submitted["id"])


async def test_running_operation_can_be_changed(client: awa.AsyncClient) -> None:
    await client.insert_many([Work(n) for n in range(20)])
    operation = await client.set_priority(1, filter={"queue": "default"})
    assert (await client.hold_batch_operations(reason="a look first"))["reason"] == "a look first"
    assert (await client.batch_operations_held())["held"]
    await client.start(roles=["maintenance"])
    paused = await client.pause_batch_operation(operation["id"], reason="wait")
    assert (paused["state"], paused["paused_reason"]) == ("paused", "wait")
    changed = await client.change_batch_operation(
        operation["id"], max_rows_per_second=5_000, priority=1
    )
    assert (changed["max_rows_per_second"], changed["priority"]) == (5_000, 1)
    unlimited = await client.change_batch_operation(operation["id"], max_rows_per_second=None)
    assert (unlimited["max_rows_per_second"], unlimited["priority"]) == (None, 1)
    with pytest.raises(awa.ValidationError):
        await client.change_batch_operation(operation["id"])
    assert (await client.resume_batch_operation(operation["id"]))["state"] == "pending"
    with pytest.raises(awa.Conflict):
        await client.resume_batch_operation(operation["id"])
    assert not (await client.release_batch_operations())["held"]
    ended = await client.wait_batch_operation(operation["id"], timeout=60)
    assert (ended["state"], ended["processed"]) == ("completed", 20)


async def test_priority_can_be_changed_by_an_operation(client: awa.AsyncClient) -> None:
    job = await client.insert(Work())
    assert (await client.preview_set_priority(1, filter={"queue": "default"}))["total_matched"] == 1
    operation = await client.set_priority(1, filter={"ids": [job.id]})
    await client.start(roles=["maintenance"])
    assert (await client.wait_batch_operation(operation["id"], timeout=60))["processed"] == 1
    assert (await client.get_job(job.id)).priority == 1


async def test_pending_operation_is_cancelled_at_once(
    client: awa.AsyncClient,
) -> None:
    await client.insert(Work())
    operation = await client.set_priority(1, allow_all=True)
    assert (await client.cancel_batch_operation(operation["id"]))["state"] == "cancelled"


async def test_empty_filter_needs_a_confirmation(client: awa.AsyncClient) -> None:
    with pytest.raises(awa.ValidationError, check=fields("filter")):
        await client.set_priority(1)


async def test_same_idempotency_key_submits_only_once(client: awa.AsyncClient) -> None:
    first = await client.set_priority(1, allow_all=True, idempotency_key="k")
    assert (await client.set_priority(1, allow_all=True, idempotency_key="k"))["id"] == first["id"]
    with pytest.raises(awa.Conflict, check=details(id=str(first["id"]))):
        await client.set_priority(2, allow_all=True, idempotency_key="k")


@unbounded
async def test_submission_with_a_plan_token_rejects_a_changed_backlog(
    client: awa.AsyncClient,
) -> None:
    await client.insert_many([Work(n) for n in range(30)])
    where = {"queue": "default"}
    seen = await client.preview_set_priority(1, filter=where)
    moving = await client.preview_move_queue("bulk", filter=where)
    with pytest.raises(awa.ValidationError, check=fields("op_kind", "spec")):
        await client.move_queue("bulk", filter=where, plan_token=seen["plan_token"])
    await client.insert_many([Work(n) for n in range(20)])
    with pytest.raises(awa.PlanDrifted) as refused:
        await client.set_priority(1, filter=where, plan_token=seen["plan_token"])
    assert isinstance(refused.value, awa.Conflict)
    drift = refused.value.drift
    assert (drift.planned.jobs, drift.now.jobs) == (30, 50)
    assert [(share.value, share.by) for share in drift.queues + drift.states] == [
        ("default", 20),
        ("available", 20),
    ]
    with pytest.raises(awa.PlanDrifted):
        await client.move_queue("bulk", filter=where, plan_token=moving["plan_token"])
    assert await client.list_batch_operations() == []
    anew = await client.preview_set_priority(1, filter=where)
    await client.set_priority(1, filter=where, plan_token=anew["plan_token"])


async def test_tolerance_is_a_setting(database_url: str) -> None:
    settings = awa.Settings(plan_drift_percent=100, plan_minutes=5)
    async with awa.AsyncClient(database_url, settings=settings) as client:
        await client.insert(Work())
        seen = await client.preview_set_priority(1, filter={"queue": "default"})
        left = seen["plan_expires_at"] - datetime.now(UTC)
        assert left <= timedelta(minutes=5)
        await client.insert(Work())
        await client.set_priority(1, filter={"queue": "default"}, plan_token=seen["plan_token"])


async def test_wait_for_an_operation_times_out_or_reports_that_it_is_unknown(
    client: awa.AsyncClient,
) -> None:
    operation = await client.set_priority(1, allow_all=True)
    with pytest.raises(TimeoutError, match="pending"):
        await client.wait_batch_operation(operation["id"], timeout=0.01)
    with pytest.raises(awa.NotFound):
        await client.wait_batch_operation(uuid4(), timeout=0.01)


async def test_wait_for_an_operation_can_be_cancelled(client: awa.AsyncClient) -> None:
    operation = await client.set_priority(1, allow_all=True)
    waiting = asyncio.create_task(client.wait_batch_operation(operation["id"]))
    await asyncio.sleep(0)
    waiting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await waiting


async def test_operations_and_items_are_paged(client: awa.AsyncClient) -> None:
    jobs = await client.insert_many([Work(n) for n in range(7)], tags=["vip"])
    wanted = [
        (await client.set_priority(p, filter={"tag": "vip"}, reason=str(p)))["id"]
        for p in (1, 3, 4)
    ]
    seen: list[object] = []
    cursor = None
    while True:
        page, cursor = await client.batch_operations_page(limit=2, cursor=cursor)
        seen += [row["id"] for row in page]
        if cursor is None:
            break
    assert seen == wanted[::-1]

    await client.start(roles=["maintenance"])
    for operation_id in wanted:
        await client.wait_batch_operation(operation_id, timeout=60)
    ids: list[int] = []
    while True:
        page, cursor = await client.batch_operation_items_page(wanted[0], limit=3, cursor=cursor)
        ids += [row["job_id"] for row in page]
        if cursor is None:
            break
    assert ids == [job.id for job in jobs]
    with pytest.raises(awa.ValidationError, check=fields("cursor")):
        await client.batch_operations_page(cursor="x")


async def test_misspelt_option_submits_nothing(client: awa.AsyncClient) -> None:
    with pytest.raises(awa.ValidationError, match="mean 'max_jobs'", check=fields("max_job")):
        await client.bulk.cancel({"queue": "default"}, max_job=5)
    assert await client.list_batch_operations() == []
