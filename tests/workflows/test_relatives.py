"""The effects of cancelling, retrying and waiting on the relatives of a workflow."""

import asyncio

import pytest

import awa
from awa.core.db import run
from awa.monitoring.diagnosing.workflow_findings import about_workflows
from awa.testing import drain
from awa.workflows import health_query
from tests.batch.kit import rows, value
from tests.workflows.shop import later, open_shop


@pytest.fixture
async def shop(database_url, conn):
    async with open_shop(database_url, conn) as shop:

        @shop.client.task(queue="work", kind="release")
        async def release(what: str) -> None: ...

        @shop.client.workflow(kind="booking")
        async def booking(depth: int) -> None:
            await awa.on_cancel(release.draft(f"room {depth}"))
            await (await awa.on_cancel(release.draft("car"))).withdraw()
            await (booking.run(depth - 1) if depth else awa.receive("go"))

        shop.booking = booking
        yield shop


async def released(shop):
    return sorted(job.args["what"] for job in await shop.client.list_jobs(kind="release"))


async def test_cancelling_enqueues_the_recorded_jobs_and_is_final(shop):
    job = await shop.started(shop.booking, 1)
    await shop.client.cancel(job)
    await shop.lead()
    assert await released(shop) == ["room 0", "room 1"]
    assert "enqueued as job" in (await shop.client.get_workflow(job))["steps"][0]["note"]
    with pytest.raises(awa.Conflict, match="on_cancel"):
        await shop.client.retry(job)


async def test_operation_enqueues_them_after_the_time_for_an_undo(shop):
    job = await shop.started(shop.booking, 1)
    assert "on_cancel" in await shop.warnings("cancel", {"ids": [job]})
    operation = await shop.operate("cancel", {"ids": [job]})
    await shop.lead()
    await shop.undo(operation)
    await shop.lead(now=later(hours=1))
    assert (await released(shop), await shop.states("booking")) == ([], {"scheduled": 2})
    operation = await shop.operate("cancel", {"ids": [job]})
    await shop.lead()
    assert await released(shop) == []
    await shop.lead(now=later(hours=1))
    assert await released(shop) == ["room 0", "room 1"]
    assert (await shop.undo(operation))["skipped"] == 1


async def test_running_child_of_a_cancelled_workflow_should_stop_and_has_no_result(client):
    began = asyncio.Event()

    @client.task
    async def copy(job: awa.Job) -> str:
        began.set()
        while not job.should_stop():  # noqa: ASYNC110 -- as handlers do
            await asyncio.sleep(0.01)
        return "half"

    @client.workflow
    async def flow():
        await copy.run()

    job = await flow.enqueue()
    await client.start(["default"])
    await began.wait()
    await client.cancel(job.id)
    (child,) = await client.list_jobs(kind="copy")
    assert (await client.wait_job(child, timeout=60)).state == "cancelled"


async def test_spread_retry_starts_children_with_their_workflow(shop):
    jobs = [(await shop.failed())[0] for _ in range(3)]
    await shop.operate("retry", {"ids": jobs}, spread_seconds=3600)
    await shop.lead()
    query = "SELECT run_at FROM awa.jobs WHERE kind = %s AND state = 'scheduled' ORDER BY id"
    times = await rows(shop.conn, query, "charge")
    assert len(times) == 2
    assert times == await rows(shop.conn, query, "order")


@pytest.mark.parametrize("progress", ["none", "revived", "ran"])
async def test_undo_of_a_retry_takes_the_children_back_or_skips(shop, progress):
    job, child = await shop.failed()
    operation = await shop.operate("retry", {"ids": [job]})
    if progress != "none":
        await shop.lead()
    if progress == "ran":
        await drain(shop.client, "work")
    await shop.undo(operation)
    await shop.lead()
    states = ("available", "completed") if progress == "ran" else ("failed", "failed")
    assert (await shop.state(job), await shop.state(child)) == states


@pytest.mark.parametrize("reason", ["no_worker", "paused", "failed"])
async def test_descendant_that_blocks_a_workflow_is_named(shop, reason):
    job = await shop.started(shop.season, 2)
    cause = (await shop.ids("charge"))[-1]
    if reason == "paused":
        await shop.client.pause_queue("work")
    elif reason == "failed":
        await shop.client.cancel(cause)
    blockers = (await shop.client.get_workflow(job))["blocked_by"]
    assert (cause, reason) in [(one["job_id"], one["reason"]) for one in blockers]
    query = health_query()
    (health,) = await run.rows(shop.conn, query.source, query.params)
    (finding,) = about_workflows(health | {"unread_s": 0}, None)
    assert f"{blockers[0]['description']}, which blocks the workflow {job}" in finding.detail


@pytest.mark.parametrize(("exceptions", "is_blocked"), [(None, False), (["wo*"], True)])
async def test_child_in_an_excepted_queue_has_no_worker(shop, exceptions, is_blocked):
    job = await shop.started(shop.season, 2)
    await shop.conn.execute(
        """INSERT INTO awa.runtimes
                  (id, host, pid, version, roles, kinds, all_queues_slots, except_queues)
           SELECT gen_random_uuid(), 'host', 1, '', '{worker}', array_agg(kind), 1, %s
             FROM awa.jobs""",
        (exceptions,),
    )
    blockers = (await shop.client.get_workflow(job))["blocked_by"]
    assert ("no_worker" in [one["reason"] for one in blockers]) is is_blocked


async def test_every_sequence_passes_its_values_after_a_move(shop):
    job = await shop.started(shop.booking, 1)
    await shop.client.signal(job, "later", idempotency_key="e1")
    await shop.operate("cancel", {"ids": [(await shop.failed())[0], job]})
    query = "SELECT sequencename AS name, last_value FROM pg_sequences WHERE schemaname = 'awa'"
    used = {row["name"] for row in await rows(shop.conn, query) if row["last_value"]}
    assert "workflow_step_ids" in used
    highest = await value(shop.conn, "SELECT max(id) FROM awa.workflow_steps")
    for name in used:
        await shop.conn.execute(f"ALTER SEQUENCE awa.{name} RESTART")
    await shop.conn.execute("UPDATE awa.ring SET system_identifier = 1")
    await shop.client.migrate()
    after = {row["name"]: row["last_value"] for row in await rows(shop.conn, query)}
    # The canonical storage keeps no claim number of a job that has ended or waits.
    assert {name for name in used if not after[name]} <= {"claim_numbers"}
    assert after["workflow_step_ids"] >= highest
    assert await shop.result(await shop.started(shop.order, 1)) == ["paid 0"]
    assert shop.ran.count("note") == 1
