"""A rerun from a step: what the copy keeps, what runs again, and which workflows are skipped."""

import asyncio
import re
import shlex

import pytest

import awa
from awa.batch.preview.preview import preview
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import preview_undo
from awa.testing import drain
from tests.batch.kit import delete_ended, rows, run_to_end, value
from tests.workflows.reruns import FLOW, complete, open_orders, repeated, rerun
from tests.workflows.shop import later

pytestmark = pytest.mark.storage


@pytest.fixture
async def shop(database_url, conn):
    async with open_orders(database_url, conn) as shop:
        yield shop


async def test_copy_keeps_results_and_signals_and_outlives_its_original(shop):
    async def body():
        paid = await awa.gather(shop.pay.run(n) for n in range(2))
        await shop.inline("reserve")
        approval = await awa.receive("approved")
        await shop.invoice.run()
        await shop.pay.run(2)
        return [*paid, approval["by"]]

    original = await complete(shop, body, ["approved", "unasked"])
    assert (await preview(shop.conn, "rerun", FLOW, {"from_step": "invoice"}))["warnings"] == [
        "Steps that are kept: pay#1, reserve, receive:approved.",
        "Steps that run again, with all their effects: invoice, pay#3.",
    ]
    _, copy = await rerun(shop)
    await delete_ended(shop.conn, [original])
    await shop.lead()
    assert await shop.result(copy) == ["pay 0", "pay 1", "ada@example.org"]
    assert shop.ran == ["invoice", "pay"]
    signals = await rows(shop.conn, "SELECT workflow_id, name FROM awa.workflow_signals")
    assert signals == [{"workflow_id": copy, "name": "approved"}]


@pytest.mark.parametrize(
    ("step", "again"),
    [
        ("pay", ["invoice", "invoice", "note", "note", "pay"]),
        ("note", ["invoice", "invoice", "note", "note"]),
        ("invoice", ["invoice", "invoice", "note"]),
        ("invoice#1", ["invoice", "invoice", "note"]),
        ("note#2", ["invoice", "note"]),
        ("invoice#2", ["invoice"]),
    ],
)
async def test_cut_is_at_the_named_call_of_a_child_or_an_inline_step(shop, step, again):
    async def body():
        await shop.pay.run()
        for n in range(2):
            await shop.inline("note")
            await shop.invoice.run(n)

    await complete(shop, body)
    assert await repeated(shop, step) == again


@pytest.mark.parametrize("step", ["invoice", "approved", "approved#1", "receive:approved"])
async def test_preview_warns_of_a_consumed_signal_and_the_copy_waits_for_it(shop, step):
    async def body():
        await shop.invoice.run()
        return await awa.receive("approved")

    await complete(shop, body, ["approved"])
    assert "wait for the signal approved" in await shop.warnings("rerun", FLOW, from_step=step)
    _, copy = await rerun(shop, step)
    await drain(shop.client)
    await shop.operate("signal", {"awaits": "approved"}, name="approved", payload=2)
    assert (await shop.result(copy), shop.ran) == (2, ["invoice"] * (step == "invoice"))


async def test_preview_predicts_each_skip(shop):
    await shop.season.enqueue(1)
    await shop.order.enqueue(1)
    await drain(shop.client)
    everything = {"state": "completed"}
    expected = {"workflow_child": 2, "step_not_found": 4}
    seen = await preview(shop.conn, "rerun", everything, {"from_step": "charge"})
    assert {each["skip_reason"]: each["jobs"] for each in seen["consequences"]} == expected
    done = await shop.operate("rerun", everything, from_step="charge")
    assert done["totals"] == {"processed": {"changed": 1}, "skipped": expected}


@pytest.mark.parametrize("step", ["invoice", "mail"])
async def test_children_of_one_gather_run_again_together(shop, step):
    async def body():
        await shop.pay.run()
        await awa.gather(shop.mail.run(), shop.invoice.run())

    job = await complete(shop, body)
    other = "mail" if step == "invoice" else "invoice"
    warnings = await shop.warnings("rerun", FLOW, from_step=step)
    assert (
        f"job {job}, a call of the step {other} ran" in warnings,
        warnings.count("in parallel"),
    ) == (
        True,
        1,
    )
    assert await repeated(shop, step) == ["invoice", "mail"]


@pytest.mark.parametrize("is_inline", [False, True])
async def test_other_branch_keeps_only_what_had_ended(shop, is_inline):
    async def billing():
        await shop.pay.run(1)
        await shop.pay.run(2)
        await (shop.inline("invoice") if is_inline else shop.invoice.run())

    async def shipping():
        await shop.mail.run()
        await shop.slow.run()
        await shop.inline("track")

    await complete(shop, lambda: awa.gather(shipping(), billing()), before=["default", "work"])
    assert await repeated(shop) == ["invoice", "slow", "track"]


@pytest.mark.parametrize("step", ["invoice#2", "billing#1/invoice#2"])
async def test_numbered_step_is_found_in_a_branch(shop, step):
    async def billing():
        for n in range(2):
            await shop.invoice.run(n)

    await complete(shop, lambda: awa.gather(billing()))
    assert await repeated(shop, step) == ["invoice"]


@pytest.mark.parametrize(
    ("calls", "again"), [(2, "invoice#2"), (25, "invoice#2 and 23 more calls of invoice")]
)
async def test_step_on_both_sides_of_the_cut_is_listed_by_its_calls(shop, calls, again):
    async def body():
        await shop.inline("reserve")
        for _ in range(calls):
            await shop.inline("invoice")
        await shop.inline("book")

    await complete(shop, body)
    text = await shop.warnings("rerun", FLOW, from_step="invoice#2")
    assert "kept: reserve, invoice#1." in text
    assert f"effects: {again}, book." in text


async def test_calls_with_the_same_number_are_listed_with_their_branches(shop):
    async def billing():
        await shop.inline("invoice")

    async def body():
        for _ in range(2):
            await awa.gather(billing())

    await complete(shop, body)
    text = await shop.warnings("rerun", FLOW, from_step="billing#2/invoice#1")
    assert "kept: billing#1/invoice#1." in text
    assert "effects: billing#2/invoice#1." in text


async def beside(shop, verb="ran"):
    """Return the concurrent steps that the preview names, and whether each runs again."""
    text = await shop.warnings("rerun", FLOW, from_step="invoice")
    said = re.findall(rf"the step (\S+) {verb} in parallel with the call [^.]+\. It (\w+)", text)
    return {name: fate == "runs" for name, fate in said}


@pytest.mark.parametrize("is_inline", [False, True])
async def test_preview_names_each_concurrent_step_with_its_fate_and_no_other(shop, is_inline):
    async def billing():
        await shop.pay.run()
        invoice = shop.inline("invoice") if is_inline else shop.invoice.run()
        await awa.gather(shop.inline("left"), invoice, shop.inline("right"))
        await shop.inline("book")

    async def shipping():
        await shop.inline("pack")
        await shop.slow.run()
        await shop.inline("track")

    async def body():
        await awa.gather(shop.inline("check"), shop.inline("reserve"))
        await awa.gather(shipping(), billing())
        await shop.mail.run()

    await complete(shop, body, before=["default", "work"])
    said, again = await beside(shop), await repeated(shop)
    assert said == {name: name in again for name in ("left", "right", "pack", "slow", "track")}


async def test_preview_names_concurrent_steps_of_a_journal_without_branches(shop):
    async def body():
        await shop.pay.run()
        await awa.gather(map(shop.inline, ("left", "invoice", "right")))
        await shop.mail.run()

    await complete(shop, body)
    await shop.conn.execute("UPDATE awa.workflow_steps SET branch = NULL")
    assert (await beside(shop, "may have run")).keys() == {"left", "right"}


@pytest.mark.parametrize("where", [{"release": "1.5.0"}, {"exclude": [{"release": "1.5.1"}]}])
async def test_preview_warns_that_a_release_is_that_of_the_last_attempt(shop, where):
    assert "The term release:" in await shop.warnings("rerun", where, from_step="invoice")
    assert "The term release:" not in await shop.warnings("rerun", where)


async def test_copy_of_a_copy_can_be_cut_earlier(shop):
    async def branch():
        await shop.pay.run()
        await shop.mail.run()

    async def body():
        await awa.gather(branch(), shop.inline("note"))
        await shop.invoice.run()

    original = await complete(shop, body)
    assert await repeated(shop) == ["invoice"]
    await delete_ended(shop.conn, [original])
    assert await repeated(shop, "mail") == ["invoice", "invoice", "mail"]


@pytest.mark.parametrize("limit", ["race", "block"])
async def test_timer_around_the_step_restarts(shop, limit):
    async def body():
        await awa.first(awa.sleep(600), shop.pay.run())
        if limit == "race":
            return (await awa.first(awa.sleep(600), shop.invoice.run()))[1]
        async with asyncio.timeout(600):
            await shop.mail.run()
            return await shop.invoice.run()

    job = await shop.client.workflow(kind="flow")(body).enqueue()
    await finish_without_timers(shop, job.id)
    earlier = "recorded_at = recorded_at - '1 h'::interval, wake_at = wake_at - '1 h'::interval"
    await shop.conn.execute(f"UPDATE awa.workflow_steps SET {earlier}")
    shop.ran.clear()
    _, copy = await rerun(shop)
    assert (await finish_without_timers(shop, copy), shop.ran) == ("invoice 0", ["invoice"])


async def finish_without_timers(shop, job_id):
    await drain(shop.client)
    return await shop.client.result(job_id, timeout=0)


async def test_timeout_before_the_step_stays_expired_unless_the_order_is_unknown(shop):
    async def body():
        try:
            async with asyncio.timeout(0):
                await awa.receive("never")
        except TimeoutError:
            return await shop.invoice.run()

    original = await complete(shop, body)
    _, copy = await rerun(shop)
    assert (await shop.result(copy), shop.ran) == ("invoice 0", ["invoice"])
    # Up to release 0.7.0, each entry of a batch had its own time.
    apart = "UPDATE awa.workflow_steps SET recorded_at = recorded_at + id * interval '1 us'"
    await shop.conn.execute(apart)
    done = await shop.operate("rerun", {"ids": [original]}, from_step="invoice")
    assert done["totals"] == {"skipped": {"step_overlaps": 1}}


async def test_workflow_whose_loser_still_runs_is_skipped(shop, world):
    async def body():
        await awa.first(shop.slow.run(), shop.invoice.run(), wait=False)

    job = await shop.client.workflow(kind="flow")(body).enqueue()
    await drain(shop.client, "default")
    await world.claim(1, "slow")
    await shop.result(job.id)
    done = await shop.operate("rerun", FLOW, from_step="invoice")
    assert done["totals"] == {"skipped": {"children_open": 1}}


async def test_follow_up_of_a_kept_step_is_not_enqueued_again(shop):
    async def thank() -> None:
        awa.current_job().follow_up(shop.mail.draft())

    async def body():
        await awa.step(thank)
        await shop.invoice.run()

    await complete(shop, body)
    assert len(await shop.ids("mail")) == 1
    assert await repeated(shop) == ["invoice"]


async def test_undo_stops_the_copy_and_compensates_only_its_own_steps(shop):
    async def body():
        await shop.pay.run()
        await awa.on_cancel(shop.pay.draft(-1))
        await shop.invoice.run()
        await awa.on_cancel(shop.mail.draft())
        await awa.receive("approved")

    await complete(shop, body, ["approved"])
    operation, copy = await rerun(shop)
    await drain(shop.client)
    seen = await preview_undo(shop.conn, operation["id"])
    assert "1 job of awa.on_cancel" in " ".join(seen["warnings"])
    assert (await shop.undo(operation))["processed"] == 1
    await shop.lead(now=later(hours=1))
    await drain(shop.client)
    assert (await shop.state(copy), shop.ran) == ("cancelled", ["invoice", "mail"])


async def test_on_cancel_of_a_kept_step_in_another_branch_is_inherited(shop):
    async def paying():
        await shop.pay.run()
        await awa.on_cancel(shop.pay.draft(-1))

    async def billing():
        await shop.mail.run()
        await shop.invoice.run()
        await awa.receive("approved")

    await complete(shop, lambda: awa.gather(billing(), paying()), ["approved"], ["default", "work"])
    _, copy = await rerun(shop)
    await drain(shop.client)
    await shop.client.cancel(copy)
    await shop.lead()
    await drain(shop.client)
    assert shop.ran == ["invoice"]


@pytest.mark.parametrize("is_broken", [False, True])
async def test_erasure_of_a_child_reaches_the_original_and_the_copy(shop, is_broken):
    async def body():
        await awa.gather(shop.charge.run(0, " ada@example.org"), return_exceptions=True)
        await shop.invoice.run()

    shop.broken = {0} if is_broken else set()
    await complete(shop, body)
    assert await repeated(shop) == ["invoice"]
    mentions = """SELECT count(DISTINCT workflow_id) FROM (
        SELECT workflow_id, s::text FROM awa.workflow_steps s
        UNION SELECT workflow_id, v::text FROM awa.workflow_values v) k WHERE s ~ 'ada@'"""
    assert await value(shop.conn, mentions) == 2
    await shop.operate("erase", {"anywhere": "ada@example.org"})
    assert await value(shop.conn, mentions) == 0


async def test_erasure_of_an_inherited_signal_reaches_both(shop):
    async def body():
        await awa.receive("approved")
        await shop.invoice.run()

    await complete(shop, body, ["approved"])
    await rerun(shop)
    erasure = await shop.operate("erase", {"anywhere": "ada@example.org"})
    assert erasure["processed"] == 3  # with the original's child
    await shop.lead()
    assert await shop.stored() == 0


async def test_copy_does_not_commit_without_its_journal(shop):
    async def body():
        await shop.pay.run()
        await shop.invoice.run()

    original = await complete(shop, body)
    await shop.conn.execute("ALTER TABLE awa.workflow_values ADD CHECK (false) NOT VALID")
    await submit(shop.conn, "rerun", FLOW, {"from_step": "invoice"})
    await run_to_end(shop.runner)
    assert await shop.ids("flow") == [original]


async def test_retry_of_children_names_the_search_for_all_their_failed_workflows(shop):
    shop.broken = {0}
    for workflow in (shop.order, shop.season):
        await workflow.enqueue(1)
    await shop.careful.enqueue()
    await drain(shop.client)
    seen = await preview(shop.conn, "retry", {"kind": "charge"}, {})
    said = {each["skip_reason"]: each for each in seen["consequences"]}
    assert {why: each["jobs"] for why, each in said.items()} == {
        None: 3,
        "workflow_continued": 1,
    }
    search = shlex.split(said[None]["text"].partition("awa bulk retry ")[2])[0]
    assert sorted(job.kind for job in await shop.client.list_jobs(search)) == ["order", "season"]
    assert "id:1,2" in search
