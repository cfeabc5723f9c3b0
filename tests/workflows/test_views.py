"""Operators read workflows and send them signals: in Python, over HTTP, in pages and commands."""

import asyncio
from dataclasses import dataclass

import httpx
import pytest

import awa
from awa.core.telemetry.metrics import read_metrics
from awa.monitoring import service
from awa.monitoring.diagnosing import diagnosis
from awa.testing import drain
from awa.workflows import read
from tests.fixtures.api import TOKENS, error_of

pytestmark = [pytest.mark.storage, pytest.mark.server]

OPERATOR = {"Authorization": "Bearer operator-token-0123456789"}
VIEWER = {"Authorization": "Bearer viewer-token-0123456789"}


@dataclass
class Approval:
    pin: int


def log_in() -> dict[str, str]:
    return {"user": "<b>ada", "password": "hunter2"}


def fetch_token() -> str:
    return "hunter2"


def shop(client):
    """Register a workflow that waits for a signal and for two fan-outs, in branches."""

    @client.task
    async def weigh(parcel: int) -> int:
        return parcel

    @client.task
    async def pack(item: int) -> None:
        if item == 0:
            raise awa.TerminalError("out of stock")
        if item > 1:
            raise awa.Snooze(3600)

    async def ship(parcel: int) -> None:
        await weigh.run(parcel)
        await awa.gather(pack.run(item) for item in range(5))

    @client.workflow
    async def fulfil() -> None:
        await awa.step(log_in)
        await awa.step(fetch_token)
        await awa.gather(ship(1), ship(2), awa.receive("approved", Approval))

    return fulfil


@pytest.fixture
async def job(client):
    job = await shop(client).enqueue()
    await drain(client)
    return job


@pytest.fixture
def command(bare, database_url):
    return lambda *words: asyncio.to_thread(bare, "--database-url", database_url, *map(str, words))


async def test_steps_are_grouped_by_branch_and_fan_outs_are_counted(client, job):
    first_id = (await client.get_workflow(job.id))["steps"][3]["children"]["first_id"]
    await client.cancel(first_id + 4)
    found = await client.get_workflow(job.id)
    assert [(step["key"], step["state"]) for step in found["steps"]] == [
        ("log_in#1", "completed"),
        ("fetch_token#1", "completed"),
        ("ship#1/weigh#1", "completed"),
        ("ship#1/pack#1", "waiting"),
        ("ship#2/weigh#1", "completed"),
        ("ship#2/pack#1", "waiting"),
        ("receive:approved#1", "waiting"),
    ]
    assert [step["value"] for step in found["steps"][1:5]] == ["hunter2", 1, None, 2]
    counts = {"total": 5, "completed": 1, "open": 2, "failed": 1, "cancelled": 1, "kind": "pack"}
    assert found["steps"][3]["children"].items() >= counts.items()
    words = "Waiting for 5 of 10 children and the signal approved"
    assert found["waits_for"]["description"] == words
    with pytest.raises(awa.NotFound, match="not a workflow") as refusal:
        await client.get_workflow(first_id)
    assert str(job.id) in refusal.value.hint


async def test_pages_of_steps_contain_each_step_once(client, job):
    latest = await client.get_workflow(job.id, limit=4)
    earlier = await client.get_workflow(job.id, limit=4, cursor=latest["next_cursor"])
    keys = [step["key"] for page in (earlier, latest) for step in page["steps"]]
    assert (len(set(keys)), len(keys), latest["total_steps"]) == (7, 7, 7)
    assert earlier["next_cursor"] is None


async def test_many_failures_are_estimated(client, job, monkeypatch):
    monkeypatch.setattr(read, "SAMPLE_JOBS", 1)
    await client.cancel((await client.get_workflow(job.id))["steps"][3]["children"]["first_id"] + 4)
    jobs = (await client.get_workflow(job.id))["steps"][3]["children"]
    assert (jobs["is_exact"], jobs["failed"] + jobs["cancelled"], jobs["open"]) == (False, 2, 2)


async def test_a_signal_needs_an_operator_and_is_in_the_timeline(client, job, new_api):
    api, path = new_api(tokens=TOKENS), f"/api/workflows/{job.id}/signals"
    body = {"name": "approved", "payload": {"pin": 4711}}
    assert (await api.post(path, json=body, headers=VIEWER)).status_code == 403
    sent = await api.post(path, json=body, headers=OPERATOR)
    assert (sent.status_code, sent.json()["warnings"]) == (201, [])
    await drain(client)
    step = (await client.get_workflow(job.id))["steps"][-1]
    assert (step["state"], step["sent_by"], step["value"]) == ("completed", "deploy", {"pin": 4711})
    (event,) = await client.list_events(action="job.signalled")
    assert event["actor"] == "deploy"
    assert event["description"] == f"Sent a signal to the job {job.id}: “approved”"
    await client.cancel(job.id)
    error_of(await api.post(path, json=body, headers=OPERATOR), 409, "conflict")
    assert len(await client.list_events(action="job.signalled")) == 1


async def test_secrets_are_hidden_wherever_steps_are_shown(client, job, api, command):
    await client.signal(job, "approved", {"pin": "hunter2"})  # it doesn't fit
    await client.signal(job, "other", {"password": "hunter2"})
    await drain(client)
    assert (await client.get_workflow(job.id))["steps"][-1]["state"] == "rejected"
    page = (await api.get(f"/jobs/{job.id}")).text
    assert "<b>ada" not in page
    for text in (
        page,
        (await api.get(f"/api/workflows/{job.id}")).text,
        (await command("workflow", "show", job.id)).out,
        (await command("--json", "workflow", "show", job.id)).out,
    ):
        assert "•••" in text
        assert "hunter2" not in text


async def test_lists_say_why_a_workflow_waits(job, api, command):
    page = (await api.get("/jobs")).text
    assert f"in workflow {job.id}" in page
    in_order = (await api.get("/jobs?q=state:scheduled&sort=due")).text
    for text in (page, in_order, (await command("job", "list")).out):
        assert "Waiting for 6 of 10 children and the signal approved" in text


async def test_a_misspelt_signal_gets_a_warning(job, command):
    ran = await command("workflow", "signal", job.id, "aproved", "--payload", "1", "--by", "ada")
    assert (ran.code, "the signal approved" in ran.out) == (0, True)
    assert "aproved from ada hasn't been" in (await command("workflow", "show", job.id)).out
    assert (await command("workflow", "signal", job.id + 999, "approved")).code == 3


async def test_a_fleet_finds_the_database_of_a_workflow(two, fleet_app, bare):
    async with awa.AsyncClient(two.urls["us"]) as client:
        job = await shop(client).enqueue()
        await drain(client)
    async with awa.Fleet(two.urls) as fleet:
        assert (await fleet.get_workflow(job.id))["total_steps"] == 7
    transport = httpx.ASGITransport(fleet_app)
    async with httpx.AsyncClient(
        transport=transport, base_url="http://localhost", headers=OPERATOR
    ) as api:
        assert "Waiting for 6 of 10 children" in (await api.get("/jobs")).text
        assert (await api.get(f"/api/workflows/{job.id}")).json()["total_steps"] == 7
        await api.post(f"/api/workflows/{job.id}/signals", json={"name": "a"})
    assert (await asyncio.to_thread(bare, "workflow", "signal", str(job.id), "b")).code == 0
    assert two.value("us", "SELECT count(*) FROM awa.workflow_signals") == 2


async def test_doctor_and_metrics_report_unread_events_and_changed_code(client, conn):
    amounts = [1]

    @client.workflow
    async def pay() -> None:
        await awa.step(abs, amounts[0])
        await awa.receive("go")

    async def codes():
        return {one.code for one in await diagnosis.examine(conn) if "workflow" in one.code}

    job = await pay.enqueue()
    await drain(client)
    assert await codes() == set()
    amounts[0] = 2
    await client.signal(job, "go")
    await conn.execute("UPDATE awa.workflow_inbox SET added_at = now() - interval '1 min'")
    assert await codes() == {"workflows_not_woken"}
    await drain(client)
    assert await codes() == {"workflows_changed"}
    await conn.execute(
        "INSERT INTO awa.workflow_chores (workflow_id, action, due_at)"
        " VALUES (9, 'delete', now() - interval '1 min')"
    )
    assert await codes() == {"workflows_changed", "workflows_not_woken"}
    await service.update_gauges(conn)
    assert "awa_workflows_changed" in str(read_metrics(of_database=True))


async def test_races_patches_and_blockers_are_shown(client, api, command):
    @client.task(queue="elsewhere")
    async def refund() -> None: ...

    @client.workflow
    async def flow(is_first: bool):
        if is_first:
            await awa.continue_as_new(False)
        await awa.on_cancel(refund.draft())
        await awa.patched("check")
        await awa.first(awa.sleep(0), awa.sleep(60))
        await awa.gather(refund.run(), awa.receive("count", int))

    job = await flow.enqueue(True)
    unread = await client.signal(job, "count", "many")
    await drain(client, "default", reraise=True)
    page = (await api.get(f"/jobs/{job.id}")).text
    for text in (page, (await command("workflow", "show", job.id)).out):
        for words in ("continued as new", "enqueued if", "new path", "won by", "for a worker"):
            assert words in " ".join(text.split())
    assert "/remove-signal" in page
    await command("workflow", "remove-signal", job.id, unread)
    assert (await client.get_workflow(job.id))["unreceived_signals"] == []


async def test_repeated_steps_are_shown_with_their_numbers(client, command):
    @client.workflow
    async def flow():
        return await awa.step(abs, 1), await awa.step(abs, 2)

    job = await flow.enqueue()
    await drain(client, reraise=True)
    words = (await command("workflow", "show", job.id)).out.split()
    assert [word for word in words if word.startswith("abs")] == ["abs", "abs#2"]


async def test_step_whose_job_is_held_is_marked(client, console):
    @client.task
    async def charge() -> None:
        raise awa.Snooze(3600)

    @client.workflow
    async def order() -> None:
        await charge.run()

    job = await order.enqueue()
    await drain(client)
    await client.create_rule("hold", {}, {"kind": "charge"})
    assert (await console.get(f"/jobs/{job.id}")).says("scheduled held by a rule")


@pytest.mark.parametrize(
    ("error", "shown"),
    [
        (ConnectionError("refused"), "Attempt 1: ConnectionError: refused"),
        (awa.TerminalError("refused"), "TerminalError: refused"),
    ],
)
async def test_error_of_a_step_does_not_repeat_its_name(client, conn, error, shown):
    @client.workflow
    async def flow():
        await awa.step.options(max_attempts=1)(pay)

    def pay():
        raise error

    job = await flow.enqueue()
    await client.start(["default"])
    with pytest.raises(awa.JobFailed):
        await client.result(job, timeout=60)

    assert [step["error"] for step in (await read.get(conn, job.id))["steps"]] == [shown]
