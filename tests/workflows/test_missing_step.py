"""A rerun from a step fails if workflows match, but none of their kind has that step."""

import asyncio

import pytest
from psycopg import sql

import awa
from awa.batch.request import missing_step
from awa.core.db import run
from tests.batch.kit import run_to_end, value
from tests.workflows.reruns import FLOW, complete, open_orders

MISSPELT = {"from_step": "invoce"}
STEPS = "their steps are: invoice, approved, invoice#2"


@pytest.fixture
async def shop(database_url, conn):
    async with open_orders(database_url, conn) as shop:

        async def body():
            await shop.invoice.run(1)
            await shop.invoice.run(2)
            await awa.receive("approved")

        await complete(shop, body, ["approved"])
        yield shop


async def test_client_lists_the_steps_and_submits_nothing(shop):
    for call in (shop.client.preview_batch_operation, shop.client.submit_batch_operation):
        with pytest.raises(awa.ValidationError, match=STEPS):
            await call("rerun", MISSPELT, filter=FLOW)
    assert await value(shop.conn, "SELECT count(*) FROM awa.batch_operations") == 0
    assert (await shop.operate("rerun", {"kind": "other"}, **MISSPELT))["state"] == "completed"


async def test_command_and_console_list_the_steps(shop, awa, console):
    words = "bulk", "rerun", "kind:flow", "--from-step", "invoice#3", "--yes"
    ran = await asyncio.to_thread(awa, *words)
    assert (ran.code, STEPS in " ".join(ran.err.split())) == (2, True)
    page = await console.get("/operations/new?q=kind:flow&op_kind=rerun&rerun.from_step=x&check=1")
    assert STEPS in page.text


async def test_leader_fails_an_operation_from_sql(shop):
    submit = (
        """SELECT awa.submit_batch_operation('rerun', '{"kind": "flow"}', '{"from_step": "x"}')"""
    )
    submitted = await value(shop.conn, submit)
    await run_to_end(shop.runner)
    operation = await shop.client.get_batch_operation(submitted)
    assert (operation["state"], STEPS in operation["last_error"]) == ("failed", True)


async def test_fleet_needs_the_step_in_only_one_database(shop, database_url, second_url):
    async with awa.Fleet({"eu": database_url, "us": second_url}) as fleet:
        await fleet.migrate()
        async with fleet["us"].connection() as conn, open_orders(second_url, conn) as other:
            await complete(other, other.mail.run)
            for call in (fleet.preview_batch_operation, fleet.submit_batch_operation):
                with pytest.raises(awa.ValidationError, match=f"{STEPS}, mail"):
                    await call("rerun", MISSPELT, filter=FLOW)
                accepted = await call("rerun", {"from_step": "mail"}, filter=FLOW)
            seen = await fleet.preview_batch_operation("rerun", {"from_step": "approved"}, FLOW)
            assert "awa --database eu bulk signal" in " ".join(seen["warnings"])
            for part in (shop, other):
                await run_to_end(part.runner)
        operation = await fleet.get_batch_operation(accepted["id"])
    assert (operation["state"], operation["processed"], operation["skipped"]) == ("completed", 1, 1)


async def test_preview_advises_the_state_of_failed_workflows_and_not_their_retry(shop):
    await shop.failed()
    warnings = await shop.warnings("rerun", {"kind": "order"}, from_step="note")
    assert ("add state:failed" in warnings, "bulk retry" in warnings) == (True, False)


async def assert_only_warns(shop, spec, where, reason):
    for call in (shop.client.preview_batch_operation, shop.client.submit_batch_operation):
        result = await call("rerun", spec, filter=where)
        assert reason in " ".join(result["warnings"])
    await run_to_end(shop.runner)
    operation = await shop.client.get_batch_operation(result["id"])
    assert (operation["state"], operation["processed"], operation["skipped"]) == ("completed", 0, 1)


async def test_step_of_another_workflow_counts_only_for_the_same_kind(shop):
    @shop.client.workflow(kind="export")
    async def export(is_abroad: bool) -> None:
        await (shop.mail if is_abroad else shop.invoice).run()

    for is_abroad in (True, False):
        job = await export.enqueue(is_abroad)
        await shop.result(job.id)
    await assert_only_warns(shop, {"from_step": "mail"}, {"ids": [job.id]}, "Other workflows")
    with pytest.raises(awa.ValidationError, match=STEPS):
        await shop.client.preview_batch_operation("rerun", {"from_step": "mail"}, FLOW)


async def test_slow_search_of_other_workflows_only_warns(shop, monkeypatch):
    read_value = run.value

    async def until_cancelled(conn, name, *args, **options):
        if name == "kinds/kind_has_step":
            await run.rows_of(conn, sql.SQL("SELECT pg_sleep(60)"), {})
        return await read_value(conn, name, *args, **options)

    monkeypatch.setattr(run, "value", until_cancelled)
    monkeypatch.setattr(missing_step, "OTHER_WORKFLOWS_MAX_MS", 50)
    await assert_only_warns(shop, MISSPELT, FLOW, "Check the step's name")
