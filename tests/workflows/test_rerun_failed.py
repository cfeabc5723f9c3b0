"""A rerun of failed workflows from a step."""

import asyncio
from contextlib import suppress

import pytest

import awa
from awa.batch.preview.preview import preview
from awa.batch.submit.submit import submit
from awa.testing import drain
from tests.batch.kit import run_to_end, value
from tests.workflows.reruns import FAILED, FLOW, SPEC, fail, open_orders, order

pytestmark = pytest.mark.storage


@pytest.fixture
async def shop(database_url, conn):
    async with open_orders(database_url, conn) as shop:
        yield shop


async def outcomes(shop, where=FAILED):
    """Rerun with a plan token, and return the totals, which the preview has predicted."""
    seen = await preview(shop.conn, "rerun", where, SPEC)
    submitted = await submit(shop.conn, "rerun", where, SPEC, plan_token=seen["plan_token"])
    await run_to_end(shop.runner)
    totals = (await shop.client.get_batch_operation(submitted["id"]))["totals"]
    skips = {one["skip_reason"]: one["jobs"] for one in seen["consequences"] if one["skip_reason"]}
    assert totals.get("skipped", {}) == skips
    return totals.get("processed", {}) | skips


async def repeated(shop):
    assert await outcomes(shop) == {"changed": 1}
    await shop.result((await shop.ids("flow"))[-1])
    return sorted(shop.ran)


@pytest.mark.parametrize("is_dead_letter", [False, True])
async def test_copy_completes_and_its_original_stays_failed(shop, is_dead_letter):
    original = await fail(shop, lambda: order(shop))
    retry = "retry_from_dlq" if is_dead_letter else "retry"
    if is_dead_letter:
        await shop.operate("move_to_dlq", FLOW)
    assert "The originals stay failed" in await shop.warnings("rerun", FAILED, **SPEC)
    assert "a rerun has copied" not in await shop.warnings(retry, FAILED)
    assert await repeated(shop) == ["charge 0", "invoice"]
    assert await shop.state(original) == "failed"
    assert "a rerun has copied" in await shop.warnings(retry, FAILED)


async def test_failed_workflow_is_taken_only_with_its_state_and_a_step(shop):
    await fail(shop, lambda: order(shop))
    await shop.result((await shop.flow.enqueue()).id)
    both = FLOW | {"states": ["completed", "failed"]}
    assert await outcomes(shop, FLOW) == {"changed": 1}
    assert await outcomes(shop, both) == {"changed": 2}
    assert (await shop.operate("rerun", both))["processed"] == 1
    with pytest.raises(awa.ValidationError, match="--from-step"):
        await shop.operate("rerun", FAILED)


def decline() -> None:
    raise awa.TerminalError("declined")


async def expire():
    async with asyncio.timeout(0):
        await awa.receive("never")


FAILURES = {
    "child": lambda shop: shop.charge.run(0),
    "step": lambda _: awa.step(decline),
    "signal": lambda _: awa.receive("never", timeout=0),
    "timeout": lambda _: expire(),
}


@pytest.mark.parametrize("is_caught", [False, True])
@pytest.mark.parametrize("failure", FAILURES)
async def test_workflow_is_skipped_if_it_has_caught_a_failure(shop, failure, is_caught):
    async def body():
        await shop.invoice.run()
        with suppress(Exception if is_caught else ()):
            await FAILURES[failure](shop)
        await shop.inline("refund")
        decline()

    await fail(shop, body)
    assert await outcomes(shop) == {"failure_caught" if is_caught else "changed": 1}


async def test_workflow_that_has_compensated_its_own_exception_is_skipped(shop):
    async def body():
        try:
            int(await shop.invoice.run())
        except ValueError:
            await shop.inline("refund")
            raise

    await fail(shop, body)
    done = await shop.operate("rerun", FAILED, **SPEC)
    assert done["totals"] == {"skipped": {"failure_caught": 1}}


@pytest.mark.parametrize("is_nested", [False, True])
async def test_workflow_is_skipped_until_its_descendants_have_ended(shop, is_nested):
    async def shipping() -> None:
        await awa.gather(shop.slow.run(), awa.step(int, "no number"))

    child = shop.client.workflow(max_attempts=1)(shipping)

    async def body():
        await shop.invoice.run()
        await (child.run() if is_nested else shipping())

    await fail(shop, body)
    assert await outcomes(shop) == {"children_open": 1}
    await drain(shop.client, "slow")
    assert await outcomes(shop) == {"changed": 1}


@pytest.mark.parametrize("is_inline", [False, True])
async def test_earlier_failure_in_another_branch_runs_again(shop, is_inline):
    def charge() -> None:
        shop.ran.append("charge 0")
        if shop.broken:
            decline()

    async def billing():
        await shop.pay.run()
        await shop.mail.run()
        await shop.invoice.run()

    await fail(
        shop, lambda: awa.gather(awa.step(charge) if is_inline else shop.charge.run(0), billing())
    )
    assert "effects: charge, invoice." in await shop.warnings("rerun", FAILED, **SPEC)
    assert await repeated(shop) == ["charge 0", "invoice"]


async def test_copy_enqueues_the_follow_ups_that_the_failure_has_dropped(shop):
    async def thank() -> None:
        awa.current_job().follow_up(shop.mail.draft())

    async def body():
        await awa.step(thank)
        await order(shop)

    await fail(shop, body)
    assert await shop.ids("mail") == []
    assert await repeated(shop) == ["charge 0", "invoice", "mail"]


async def test_preview_warns_about_signals_that_the_original_never_received(shop):
    async def body():
        await shop.client.signal(awa.current_job(), "approved")
        await order(shop)

    await fail(shop, body)
    assert "unreceived signals of 1" in await shop.warnings("rerun", FAILED, **SPEC)


async def test_workflow_that_somebody_retries_meanwhile_is_not_copied(shop, connect):
    original, other = await fail(shop, lambda: order(shop)), await connect()
    await submit(shop.conn, "rerun", FAILED, SPEC)
    async with other.transaction():
        await other.execute("SELECT FROM awa.finished_jobs FOR UPDATE")
        while not await value(shop.conn, "SELECT cursor ? 'pass' FROM awa.batch_operations"):
            assert await shop.runner.step()
    await shop.client.retry(original)
    await run_to_end(shop.runner)
    assert await shop.ids("flow") == [original]


async def test_console_reruns_failed_workflows_only_from_a_step(shop, console):
    await fail(shop, lambda: order(shop))
    url = "/operations/new?q=kind:flow+state:failed&op_kind=rerun&check=1"
    assert "required for failed workflows" in (await console.get(url)).text
    page = await console.get(f"{url}&rerun.from_step=invoice")
    assert "Rerun 1 job from the step invoice" in page.one(id="check").text
