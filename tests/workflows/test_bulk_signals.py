"""One signal for each of many workflows, and the search for those that wait for it."""

import pytest

import awa
from awa.batch.preview.preview import preview
from awa.batch.submit.submit import submit
from awa.core.query.redaction.masking import Mask
from awa.core.query.redaction.stored_filters import masked_spec
from awa.testing import drain
from tests.batch.kit import add_jobs, check_sums, new_runner, rows, run_to_end, value
from tests.fixtures.api import TOKENS
from tests.workflows.shop import open_shop

pytestmark = pytest.mark.storage
ASKING = {"kind": "asking"}
WAITING = ASKING | {"awaits": "approved"}
SIGNALS = "SELECT workflow_id AS id, payload, sent_by FROM awa.workflow_signals ORDER BY 1"


@pytest.fixture
async def shop(database_url, conn):
    async with open_shop(database_url, conn) as shop:

        @shop.client.workflow(kind="asking")
        async def asking(first: str = "") -> object:
            if first:
                await awa.receive(first)
            return await awa.receive("approved")

        shop.asking = asking
        yield shop


async def test_awaits_selects_the_waiting_workflows_and_the_preview_counts_the_others(shop):
    waiting, cancelled = [await shop.started(shop.asking) for _ in range(2)]
    await shop.client.cancel(cancelled)
    await shop.started(shop.asking, "paid")
    await shop.asking.enqueue()
    assert [job.id for job in await shop.client.list_jobs("awaits:approved")] == [waiting]
    assert len(await shop.client.list_jobs("-awaits:approved")) == 3
    warnings = await shop.warnings("signal", WAITING, name="approved")
    assert "leaves out 2 open workflows" in warnings
    assert "They wait for: paid (1)." in warnings
    assert "can't be undone" in warnings
    assert "They wait for: approved (1)." in await shop.warnings("signal", WAITING, name="aproved")
    done = await shop.operate("signal", WAITING, name="approved", payload={"by": None})
    assert (done["processed"], await shop.result(waiting)) == (1, {"by": None})
    with pytest.raises(awa.AwaError, match="can't be undone"):
        await shop.undo(done)


async def test_running_and_early_workflows_get_the_signal_and_plain_jobs_do_not(shop, world):
    early = await shop.started(shop.asking, "paid")
    running = (await shop.asking.enqueue()).id
    await add_jobs(shop.conn, 2, kind="asking")
    assert len(await world.claim(2)) == 2
    seen = await preview(shop.conn, "signal", ASKING, {"name": "approved"})
    assert (seen["total_matched"], seen["skipped"]) == (4, 2)
    assert "2 workflows not waiting" in seen["warnings"][-2]
    done = await shop.operate("signal", ASKING, name="approved", payload=False)
    assert done["totals"] == {"processed": {"changed": 2}, "skipped": {"not_a_workflow": 2}}
    sent = [{"id": job, "payload": False, "sent_by": "operator"} for job in (early, running)]
    assert await rows(shop.conn, SIGNALS) == sent
    assert "2 workflows with an unreceived" in await shop.warnings(
        "signal", ASKING, name="approved"
    )


async def test_each_workflow_gets_one_signal_if_every_step_has_another_leader(shop):
    await shop.asking.enqueue_many(shop.asking.draft() for _ in range(250))
    begun = await submit(shop.conn, "signal", ASKING, {"name": "approved"})
    while await (await new_runner(shop.conn, shop.client.pool)).step():
        pass
    done = await check_sums(shop.conn, begun["id"])
    assert (done["processed"], done["remaining"]) == (250, {})
    assert [row["id"] for row in await rows(shop.conn, SIGNALS)] == await shop.ids("asking")


async def test_workflow_that_has_stopped_waiting_since_the_scan_gets_no_signal(shop):
    job = await shop.started(shop.asking, "paid")
    begun = await submit(shop.conn, "signal", {"awaits": "paid"}, {"name": "paid"})
    while not await value(shop.conn, "SELECT count(*) FROM awa.batch_operation_items"):
        await shop.runner.step()
    await shop.client.signal(job, "paid")
    await shop.client.bulk.pause(begun)  # or drain would finish it first
    await drain(shop.client)
    await shop.client.bulk.resume(begun)
    await run_to_end(shop.runner)
    assert (await check_sums(shop.conn, begun["id"]))["totals"] == {"skipped": {"filter_drift": 1}}


async def test_erasure_removes_the_payload_from_the_operation(shop):
    await shop.started(shop.asking)
    done = await shop.operate("signal", WAITING, name="approved", payload=["ada@example.org"])
    await shop.operate("erase", {"anywhere": "ada@example.org"})
    spec = (await shop.client.get_batch_operation(done["id"]))["spec"]
    assert (spec, await rows(shop.conn, SIGNALS)) == (
        {"name": "approved", "payload": ["(erased)"]},
        [],
    )


@pytest.mark.parametrize(
    "spec",
    [{"name": "ok", "payload": {"password": "s3cret"}}, {"name": "token", "payload": "s3cret"}],
)
def test_secret_in_a_payload_is_hidden(spec):
    assert "s3cret" not in str(masked_spec(spec, Mask.of()))


@pytest.mark.parametrize(
    "spec",
    [
        {},
        {"name": ""},
        {"signal": "approved"},
        *({"name": "a", "payload": ["s3cret", bad]} for bad in ("\0", float("nan"), "x" * 70_000)),
    ],
)
async def test_invalid_spec_is_refused_without_its_payload(conn, spec):
    with pytest.raises(awa.ValidationError) as refused:
        await submit(conn, "signal", ASKING, spec)
    assert "s3cret" not in str(refused.value)


async def test_operators_rerun_from_a_step_and_signal(new_api):
    async def status(role, op_kind, **spec):
        body = {"op_kind": op_kind, "filter": ASKING, "spec": spec}
        return (
            await new_api(tokens=TOKENS, token=role).post("/api/batch-ops", json=body)
        ).status_code

    roles = ("viewer", "operator", "admin")
    assert [await status(role, "rerun", from_step="a") for role in roles] == [403, 201, 201]
    assert [await status(role, "signal", name="a") for role in roles] == [403, 201, 201]


def test_command_takes_the_name_after_the_search(awa):
    def submitted(*words):
        row = awa("--json", "bulk", "signal", *words, "--yes").document
        return row["filter"], row["spec"]

    expected = WAITING, {"name": "approved"}
    assert submitted("kind:asking awaits:approved", "approved") == expected
    assert submitted("kind:asking", "awaits:approved", "--name", "approved") == expected
    assert submitted("kind:asking", "go", "--payload", "0")[1] == {"name": "go", "payload": 0}
    assert submitted("kind:asking", "--spec", '{"name": "go"}')[1] == {"name": "go"}
    forgotten = awa("bulk", "signal", "kind:asking", "awaits:approved", "--yes")
    assert (forgotten.code, "name of the signal" in forgotten.err) == (2, True)


async def test_console_sends_a_payload_and_keeps_it_out_of_links(console, shop):
    await shop.started(shop.asking)
    fields = "signal.name=approved&signal.payload=%22s3cret%22"
    page = await console.get(f"/operations/new?q=kind:asking&op_kind=signal&{fields}&check=1")
    assert "Signal 1 job with “approved”" in page.one(id="check").text
    assert not [link for link in page.all("a") if "s3cret" in link.attributes.get("href", "")]


async def test_alarm_leads_with_the_workflows_and_each_button_retries_them(console, shop):
    shop.broken = {0, 1}
    await shop.order.enqueue(2)
    await drain(shop.client)
    page = await console.get("/")
    assert page.text.index("Workflows of the kind order") < page.text.index("the kind charge fail")
    links = [link.attributes["href"] for link in page.all(class_="retry-failed")]
    assert ["order" in link and "charge" not in link for link in links] == [True, True]
