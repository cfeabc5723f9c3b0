"""The effects of operations, rules, undo and single actions on workflows and their children."""

import pytest

import awa
from awa.batch.submit import control
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import preview_undo, undo
from awa.core.settings import Settings
from awa.jobs.change import reschedule_job
from awa.jobs.edit import edit_job_args
from awa.testing import drain
from awa.workflows import maintenance_tasks
from tests.batch.kit import a_runtime, claim_jobs, rows, run_to_end, value
from tests.workflows.shop import later, open_shop

pytestmark = pytest.mark.storage
PAID = ["paid 0", "paid 1", "paid 2"]


@pytest.fixture
async def shop(database_url, conn):
    async with open_shop(database_url, conn) as shop:
        yield shop


def skipped(operation):
    return operation["totals"].get("skipped")


async def test_cancelling_misses_no_descendant_and_undo_restores_them(shop, monkeypatch):
    monkeypatch.setattr(maintenance_tasks, "CHORES_MAX_ROWS", 4)
    job = await shop.started(shop.season, 3)
    first, second, *_ = await shop.ids("charge")
    await reschedule_job(shop.conn, first, later(hours=1))
    await shop.client.cancel(second)
    before = await rows(shop.conn, "SELECT id, state, run_at, errors FROM awa.jobs ORDER BY id")
    assert "2 children of the selected workflows" in await shop.warnings("cancel", {"ids": [job]})
    operation = await shop.operate("cancel", {"ids": [job]})
    assert await drain(shop.client) == []
    assert await shop.states("order") == {"cancelled": 2}
    assert await shop.states("charge") == {"cancelled": 6}
    assert (await shop.client.get_job(first)).errors[-1]["error"] == "its workflow was cancelled"
    assert "restores 2 children" in (await preview_undo(shop.conn, operation["id"]))["warnings"][-1]
    await shop.undo(operation)
    await shop.lead()
    after = await rows(shop.conn, "SELECT id, state, run_at, errors FROM awa.jobs ORDER BY id")
    assert after == before


@pytest.mark.parametrize("selected", [{"kind": "careful"}, {"queues": ["default", "work"]}])
async def test_child_that_was_cancelled_again_stays_cancelled_after_an_undo(shop, selected):
    job = await shop.started(shop.careful)
    operation = await shop.operate("cancel", selected)
    await shop.lead()
    with pytest.raises(awa.Conflict):
        await shop.client.cancel((await shop.ids("charge"))[0])
    assert "child" not in " ".join((await preview_undo(shop.conn, operation["id"]))["warnings"])
    await shop.undo(operation)
    assert await shop.result(job, now=later(hours=1)) == "refunded"


@pytest.mark.parametrize("selected", [{"kind": "order"}, {"queues": ["default", "work"]}])
async def test_workflow_that_was_cancelled_again_keeps_its_children_cancelled(shop, selected):
    job = await shop.started(shop.order, 3)
    operation = await shop.operate("cancel", selected)
    await shop.lead()
    with pytest.raises(awa.Conflict):
        await shop.client.cancel(job)
    expected = await preview_undo(shop.conn, operation["id"])
    assert expected["total_matched"] == expected["skipped"]
    assert (await shop.undo(operation))["processed"] == 0
    await shop.lead()
    assert await shop.states("charge") == {"cancelled": 3}
    await shop.client.retry(job)
    assert await shop.result(job) == PAID


async def test_retry_of_a_workflow_starts_a_child_that_was_cancelled_again_before(shop):
    job = await shop.started(shop.order, 3)
    await shop.operate("cancel", {"ids": [job]})
    await shop.lead()
    with pytest.raises(awa.Conflict):
        await shop.client.cancel((await shop.ids("charge"))[0])
    await shop.client.retry(job)
    assert await shop.result(job) == PAID


async def test_retry_of_a_cancelled_workflow_retries_all_descendants(shop):
    job = await shop.started(shop.season, 3)
    await shop.client.cancel((await shop.ids("charge"))[0])
    await shop.client.cancel(job)
    await shop.lead()
    await shop.client.retry(job)
    assert await shop.result(job) == [PAID, PAID]
    assert shop.ran.count("note") == 2


@pytest.mark.parametrize("outcome", ["completed", "retried", "snoozed"])
async def test_running_child_finishes_and_is_cancelled_if_it_waits_again(shop, world, outcome):
    job = await shop.started(shop.order, 1)
    running = await world.claim(1, "work")
    await shop.client.cancel(job)
    await shop.lead()
    assert await shop.states("charge") == {"running": 1}
    await world.finish(running, outcome, delay_s=60)
    await shop.lead()
    assert await shop.states("charge") == {outcome if outcome == "completed" else "cancelled": 1}
    assert await value(shop.conn, "SELECT count(*) FROM awa.workflow_chores") == 0


async def test_cancelling_finds_children_without_the_mark_in_the_metadata(shop):
    job = await shop.started(shop.order, 2)
    await shop.conn.execute("UPDATE awa.deferred_jobs SET metadata = NULL")
    await shop.client.retry(job)
    await claim_jobs(shop.conn, "default", 1, await a_runtime(shop.conn))
    await shop.client.cancel(job)
    await shop.operate("discard", {"ids": [job]})
    await shop.lead()
    assert await shop.states("charge") == {"cancelled": 2}
    assert await shop.stored() == 0


async def test_child_that_waits_for_a_callback_waits_again_after_an_undo(shop):
    tokens = []

    @shop.client.task
    async def approve(job: awa.Job) -> object:
        tokens.append(await job.register_callback())
        return awa.WaitForCallback(tokens[0])

    @shop.client.workflow
    async def asking() -> None:
        await approve.run()

    operation = await shop.operate("cancel", {"ids": [await shop.started(asking)]})
    await shop.lead()
    assert await shop.states("approve") == {"cancelled": 1}
    await shop.undo(operation)
    await shop.lead()
    assert await shop.states("approve") == {"waiting_external": 1}


async def test_single_cancelled_child_reaches_its_workflow_at_once(shop):
    job = await shop.started(shop.careful)
    await shop.client.cancel((await shop.ids("charge"))[0])
    assert await shop.result(job) == "refunded"


@pytest.mark.parametrize("by", ["operation", "rule"])
async def test_child_that_was_cancelled_in_bulk_counts_as_waiting_for_ten_minutes(shop, by):
    job = await shop.started(shop.careful)
    if by == "rule":
        await shop.client.create_rule("cancel", {}, {"kind": "charge"})
    else:
        said = await shop.warnings("cancel", {"workflow_id": job})
        assert "has started. A cancelled child counts as waiting for 10 min" in said
        await shop.operate("cancel", {"workflow_id": job})
    assert await drain(shop.client) == []
    assert await shop.states("charge") == {"cancelled": 1}
    await shop.client.retry(job)  # an early replay
    await drain(shop.client, now=later(minutes=9))
    assert (await shop.state(job), shop.ran) == ("scheduled", [])
    assert await shop.result(job, now=later(minutes=11)) == "refunded"


async def test_preview_of_undoing_a_retry_says_that_failed_children_do_not_wait(shop):
    job, child = await shop.failed()
    operation = await shop.operate("retry", {"ids": [job, child]})
    await shop.lead()
    said = " ".join((await preview_undo(shop.conn, operation["id"], {"ids": [child]}))["warnings"])
    assert "A child that goes back to failed fails its step at once." in said
    assert "cancelled child" not in said
    await undo(shop.conn, operation["id"], {"ids": [child]})
    await run_to_end(shop.runner)
    await shop.lead()
    await drain(shop.client)
    assert await shop.state(job) == "failed"


async def test_preview_of_a_retry_names_only_the_failed_workflows_that_it_leaves_out(shop):
    selected, _ = await shop.failed()
    children = await shop.ids("charge")
    assert "stays failed" not in await shop.warnings("retry", {"ids": [selected, *children]})
    left_out, _ = await shop.failed()
    children = await shop.ids("charge")
    said = await shop.warnings("retry", {"ids": [selected, *children]})
    assert "This includes 1 job whose workflow has failed, and stays failed" in said
    assert f"For these workflows: awa bulk retry 'id:{left_out} state:failed'" in said


async def test_undo_in_time_hides_the_cancellation_and_a_late_one_is_skipped(shop):
    job = await shop.started(shop.careful)
    operation = await shop.operate("cancel", {"kind": "charge"})
    await drain(shop.client)
    await shop.undo(operation)
    assert await shop.result(job) == "paid"
    job = await shop.started(shop.careful)
    operation = await shop.operate("cancel", {"kind": "charge"})
    await drain(shop.client, "default", now=later(minutes=11))
    assert (await preview_undo(shop.conn, operation["id"]))["skipped"] == 1
    assert skipped(await shop.undo(operation)) == {"workflow_continued": 1}


async def test_leader_publishes_its_time_for_an_undo(shop):
    job = await shop.started(shop.careful)
    await maintenance_tasks.do_chores(shop.conn, settings=Settings(workflow_undo_minutes=0))
    assert "fails its step at once" in await shop.warnings("cancel", {"kind": "charge"})
    await shop.operate("cancel", {"kind": "charge"})
    await maintenance_tasks.advance_unread(shop.conn)
    assert await shop.state(job) == "available"


async def test_undo_restores_workflows_and_children_that_were_cancelled_together(shop):
    job = await shop.started(shop.season, 3)
    operation = await shop.operate("cancel", {"queues": ["default", "work"]})
    await drain(shop.client, now=later(hours=1))
    assert (await shop.undo(operation))["processed"] == 9
    assert await shop.result(job, now=later(hours=1)) == [PAID, PAID]


async def test_retry_continues_from_the_journal_after_retrying_the_failed_child(shop):
    job, _ = await shop.failed(3)
    assert "1 child that didn't complete" in await shop.warnings("retry", {"ids": [job]})
    await shop.operate("retry", {"is_workflow": True})
    assert await shop.result(job) == PAID
    assert shop.ran == ["charge 0"]


async def test_retry_waits_for_a_child_that_an_operation_has_listed(shop):
    job, child = await shop.failed()
    edit = await submit(shop.conn, "edit_args", {"ids": [child]}, {"set": {"n": 7}})
    while await value(shop.conn, "SELECT state FROM awa.batch_operations") != "running":
        await shop.runner.step()
    await control.pause(shop.conn, edit["id"])
    await shop.client.retry(job)
    await drain(shop.client)
    assert (await shop.state(job), await shop.state(child)) == ("scheduled", "failed")
    await control.resume(shop.conn, edit["id"])
    await run_to_end(shop.runner)
    assert await shop.result(job) == ["paid 7"]


async def test_retry_leaves_dead_letters_alone(shop):
    job, child = await shop.failed()
    await shop.operate("move_to_dlq", {"state": "failed"})
    assert "queue has 1 descendant" in await shop.warnings("retry_from_dlq", {"ids": [job]})
    await shop.operate("retry_from_dlq", {"ids": [job]})
    await drain(shop.client)
    assert (await shop.state(job), shop.ran) == ("failed", [])
    await shop.operate("retry_from_dlq", {"ids": [child]})
    await shop.client.retry(job)
    assert await shop.result(job) == ["paid 0"]


@pytest.mark.parametrize("nested", [False, True])
async def test_charge_does_not_run_after_its_refund(shop, nested):
    shop.broken = {0}
    job = await shop.started(shop.careful, nested)
    await drain(shop.client, "work")
    await drain(shop.client, "default")
    (child,) = await shop.ids("charge")
    for _ in range(2):  # while the refund waits, and after the end
        with pytest.raises(awa.Conflict, match=f"workflow {job} has handled the failure"):
            await shop.client.retry(child)
        assert skipped(await shop.operate("retry", {"ids": [child]})) == {"workflow_continued": 1}
        assert await shop.result(job) == "refunded"
    await shop.operate("move_to_dlq", {"ids": [child]})
    assert (await shop.operate("retry_from_dlq", {"ids": [child]}))["skipped"] == 1


async def test_child_of_a_cancelled_or_deleted_workflow_is_not_retried(shop):
    job = await shop.started(shop.order, 1)
    await shop.client.cancel(job)
    await shop.lead()
    child = {"kind": "charge", "state": "cancelled"}
    assert skipped(await shop.operate("retry", child)) == {"workflow_cancelled": 1}
    await shop.operate("discard", {"ids": [job]})
    for _ in range(2):  # with and without its journal
        assert skipped(await shop.operate("retry", child)) == {"workflow_gone": 1}
        await shop.lead()


async def test_waiting_workflow_is_moved_but_neither_rescheduled_nor_edited(shop):
    job = await shop.started(shop.order, 3)
    fresh = await shop.order.enqueue(1)
    where = {"kind": "order"}
    assert "skips 1 workflow waiting" in await shop.warnings("reschedule", where, shift_seconds=9)
    operation = await shop.operate("reschedule", where, shift_seconds=9)
    assert (operation["processed"], skipped(operation)) == (1, {"workflow_waiting": 1})
    preview = await shop.client.preview_batch_operation("edit_args", {"set": {"count": 2}}, where)
    assert [one["new_args"] for one in preview["sample"]] == [None, {"count": 2, "name": ""}]
    operation = await shop.operate("edit_args", where, set={"count": 2})
    assert (operation["processed"], skipped(operation)) == (1, {"workflow_started": 1})
    with pytest.raises(awa.Conflict, match="a waiting workflow"):
        await reschedule_job(shop.conn, job, later(hours=1))
    with pytest.raises(awa.Conflict, match="a workflow that has started"):
        await edit_job_args(shop.conn, job, {"set": {"count": 1}})
    await drain(shop.client, "default", now=later(minutes=1))
    assert skipped(await shop.undo(operation)) == {"workflow_started": 1}
    await shop.operate("set_priority", where, priority=1)
    await shop.undo(await shop.operate("move_queue", {"workflow_id": job}, queue="other"))
    await shop.operate("move_queue", where, queue="work")
    assert (await shop.result(job), await shop.result(fresh.id)) == (PAID, PAID[:2])


async def test_rerun_has_a_new_journal_and_a_copied_child_has_no_workflow(shop):
    job = await shop.started(shop.order, 1)
    await shop.result(job)
    await shop.operate("rerun", {"kinds": ["order", "charge"]})
    assert await shop.result((await shop.ids("order"))[1]) == ["paid 0"]
    assert sorted(shop.ran) == ["charge 0"] * 3 + ["note"] * 2
    assert await value(shop.conn, "SELECT count(*) FROM awa.workflow_values") == 2
