"""An open workflow continues after a deploy has removed one of its parameters."""

from dataclasses import dataclass
from datetime import UTC, datetime

import pytest

import awa
from awa.batch.preview.preview import preview
from awa.core.engine.inserting.task_keys import publish_keys
from awa.core.query.redaction.masking import hidden_in_output
from awa.jobs import read
from awa.testing import drain
from awa.workflows.checking import check
from tests.workflows.shop import open_shop


@dataclass
class Line:
    count: int = 1


@dataclass
class FormerLine(Line):
    note: str = ""


@pytest.fixture
async def shop(database_url, conn):
    async with open_shop(database_url, conn) as shop:

        @shop.client.workflow
        async def approve(number: int, lines: list[Line], copies: int = 1) -> int:
            await awa.receive("approved")
            return number

        await publish_keys(conn, shop.client.tasks.published())
        yield shop


@pytest.fixture
async def former(database_url):
    async with awa.AsyncClient(database_url) as client:
        yield client


@pytest.fixture
def start(former):
    """Start the former release's workflow, which has `verbose` and `note`."""

    @former.workflow
    async def approve(
        number: int, lines: list[FormerLine], copies: int = 1, verbose: bool = False
    ) -> int:
        await awa.receive("approved")
        return number

    async def start(note="", **arguments):
        job = await approve.enqueue(7, [FormerLine(note=note)], **arguments)
        await drain(former, now=datetime.now(UTC))
        return job.id

    return start


async def state_after_approval(shop, job_id):
    await shop.client.signal(job_id, "approved")
    await drain(shop.client, now=datetime.now(UTC))
    return await shop.state(job_id)


async def test_workflow_waits_only_for_a_passed_argument(shop, start):
    assert await state_after_approval(shop, await start()) == "completed"
    assert await state_after_approval(shop, await start(verbose=True)) == "scheduled"


async def test_edit_removes_arguments_that_an_open_workflow_no_longer_takes(shop, start):
    job_id = await start("gift", verbose=True)
    where = {"kind": "approve"}
    removed = ["verbose", "lines.0.note"]
    assert "skips" not in await shop.warnings("edit_args", where, remove=removed)
    edit = await shop.operate("edit_args", where, remove=removed)
    assert (await shop.undo(edit))["processed"] == edit["processed"] == 1
    assert await state_after_approval(shop, job_id) == "scheduled"
    assert (await shop.operate("edit_args", where, remove=removed))["processed"] == 1
    await drain(shop.client, now=datetime.now(UTC))
    assert await shop.state(job_id) == "completed"


async def test_edit_believes_the_worker_that_has_returned_the_workflow(shop, start, former, conn):
    job_id = await start(verbose=True)
    await publish_keys(conn, former.tasks.published())
    with pytest.raises(awa.Conflict, match="has started"):
        await former.edit_job_args(job_id, remove=["verbose"])
    await state_after_approval(shop, job_id)
    assert "verbose" not in (await former.edit_job_args(job_id, remove=["verbose"])).args


@pytest.mark.parametrize(
    "edit",
    [
        {"remove": ["number"]},
        {"remove": ["verbose", "copies"]},
        {"remove": ["lines.0.count"]},
        {"remove": ["verbose"], "set": {"number": 8}},
        {"remove": ["verbose"], "rename": {"number": "order"}},
    ],
)
async def test_edit_skips_an_open_workflow_whose_call_would_change(shop, start, edit):
    await start(copies=2, verbose=True)
    assert "skips 1 workflow" in await shop.warnings("edit_args", {"kind": "approve"}, **edit)
    assert (await shop.operate("edit_args", {"kind": "approve"}, **edit))["skipped"] == 1


async def test_child_and_next_round_record_their_own_defaults(client, former):
    @former.task(queue="children")
    async def pack(verbose: bool = False) -> None: ...

    @former.workflow
    async def order(number: int, verbose: bool = False) -> None:
        if number == 1:
            await awa.continue_as_new(2)
        await pack.run()

    @client.task(kind="pack", queue="children")
    async def current_pack() -> None: ...

    @client.workflow(kind="order")
    async def current_order(number: int) -> None:
        await current_pack.run()

    job = await order.enqueue(1, verbose=True)
    await drain(former, "default")
    await drain(client)
    assert (await client.get_job(job.id)).state == "completed"


async def test_preview_shows_the_arguments_of_an_open_workflow_after_the_removal(shop, start):
    await start(verbose=True)
    shown = await preview(shop.conn, "edit_args", {"kind": "approve"}, {"remove": ["verbose"]})
    (job,) = shown["sample"]
    assert job["new_args"].keys() == job["args"].keys() - {"verbose"}


@pytest.mark.parametrize(("arguments", "unfit"), [({}, 0), ({"verbose": True}, 1)])
async def test_check_refuses_code_that_lacks_a_passed_argument(shop, start, arguments, unfit):
    ids, report = [await start(**arguments)], check.Report()
    async for _ in check.check(shop.client.connection, shop.client.tasks, ids, report):
        pass
    assert (report.checked, report.unfit) == (1, unfit)


async def test_history_does_not_blame_an_argument_for_ordinary_waits(shop, start, former):
    job_id = await start(verbose=True)
    assert await state_after_approval(shop, job_id) == "scheduled"
    events = (await read.detail(shop.conn, job_id, mask=hidden_in_output.get()))["events"]
    ends = [event["what"] for event in events if event["what"] in ("snoozed", "returned")]
    assert ends == ["snoozed", "returned"]
