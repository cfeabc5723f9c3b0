"""A deploy or a retry neither repeats nor skips work."""

import time
from dataclasses import dataclass
from uuid import uuid4

import pydantic
import pytest

import awa
from awa.testing import drain, run_job
from tests.workflows.deploys import App, later


@pytest.fixture
def app(client):
    return App(client)


async def branch(call, *args):
    await call(*args)


async def nothing():
    pass


@pytest.mark.parametrize("name", [None, "mail", "welcome"])
async def test_call_inserted_before_one_of_the_same_task(app, name):
    async def inserted(app):
        await app.mail.options(step=name).run("welcome")
        await app.mail.run("receipt")

    await app.start(lambda app: app.mail.run("receipt"))
    error = await app.deploy(inserted)
    if name == "welcome":
        assert (error, app.sent) == (None, ["receipt", "welcome"])
    else:
        assert (type(error), app.sent) == (awa.WorkflowChanged, ["receipt"])
        assert "new name" in error.hint


@pytest.mark.parametrize("is_named", [True, False])
async def test_call_inserted_before_a_fan_out(app, is_named):
    async def inserted(app):
        if is_named:
            await app.mail.options(step="mail").run("welcome")
        await awa.gather(map(app.mail.run, "ab" if is_named else "wab"))

    await app.start(lambda app: awa.gather(map(app.mail.run, "ab")))
    error = await app.deploy(inserted)
    assert (type(error), sorted(app.sent)) == (awa.WorkflowChanged, ["a", "b"])


@pytest.mark.parametrize(
    "call",
    [
        lambda app: app.mail.run("paid"),
        lambda app: awa.step(app.note, "paid"),
        lambda app: awa.sleep(0.001),
        lambda app: awa.receive("early"),
    ],
)
async def test_finished_call_moved_into_a_branch(app, client, call):
    await app.start(call)
    await client.signal(app.job, "early")
    await drain(client, now=later(seconds=5))
    sent = list(app.sent)
    error = await app.deploy(lambda app: awa.gather(branch(call, app), nothing()), seconds=5)
    assert (type(error), app.sent) == (awa.WorkflowChanged, sent)
    assert "would repeat" in error.message
    assert await app.deploy(call, hours=1) is None
    assert ((await client.get_job(app.job.id)).state, app.sent) == ("completed", sent)


async def test_finished_child_moved_into_an_earlier_branch(app):
    await app.start(lambda app: awa.gather(branch(nothing), branch(app.mail.run, "paid")))
    error = await app.deploy(lambda app: awa.gather(branch(app.mail.run, "paid"), branch(nothing)))
    assert (type(error), app.sent) == (awa.WorkflowChanged, ["paid"])


async def test_branches_can_make_equal_calls_in_any_order(app, client):
    async def equal(signal):
        await awa.receive(signal)
        await awa.step(app.note, "same")
        await app.mail.run("same")

    await app.start(lambda app: awa.gather(equal("a"), equal("b"), awa.step(app.note, "same")))
    for signal in "ba":
        await client.signal(app.job, signal)
        await drain(client, reraise=True)
    assert app.sent == ["same"] * 5


@pytest.mark.parametrize("between", [lambda app: app.mail.run("paid"), lambda app: nothing()])
async def test_removed_sleep_does_not_end_a_later_one(app, client, between):
    async def body(app, first):
        if first is not None:
            await awa.sleep(first)
        await between(app)
        await awa.sleep(3600)
        await app.mail.run("late")

    await app.start(lambda app: body(app, 1))
    await drain(client, now=later(seconds=5))
    error = await app.deploy(lambda app: body(app, None), hours=2)
    assert (type(error), "late" in app.sent) == (awa.WorkflowChanged, False)
    assert "awa.sleep(0)" in error.hint
    assert await app.deploy(lambda app: body(app, 0), hours=3) is None
    assert "late" in app.sent


@pytest.mark.parametrize("sign", [1, -1])
async def test_duration_of_a_sleep_can_depend_on_the_time(offline, sign):
    began = time.monotonic()

    @offline.workflow
    async def flow():
        for _ in range(2):
            await awa.step(uuid4)
            await awa.sleep(3600 + sign * 1000 * (time.monotonic() - began))

    assert (await run_job(offline, flow)).outcome == "completed"


async def test_named_sleep_can_be_added_before_another(app):
    async def inserted(app):
        await awa.sleep(1, step="pause")
        await awa.sleep(3600)

    await app.start(lambda app: awa.sleep(3600))
    assert await app.deploy(inserted, hours=2) is None
    steps = (await app.client.get_workflow(app.job.id))["steps"]
    assert [step["key"] for step in steps][:2] == ["sleep#1", "sleep:pause#1"]


async def test_other_path_stops_before_it_has_an_effect(app):
    await app.start(lambda app: app.mail.run("weekday"))
    error = await app.deploy(lambda app: awa.step(app.note, "weekend"))
    assert (error.step, app.sent) == ("mail#1", ["weekday"])
    assert "removed=['mail']" in error.hint


@pytest.mark.parametrize("name", [None, "note"])
async def test_renamed_step_stops_unless_it_keeps_its_name(app, name):
    def write_note(text):
        app.sent.append(text)

    await app.start(lambda app: awa.step(app.note, "paid"))
    error = await app.deploy(lambda _: awa.step.options(name=name)(write_note, "paid"))
    assert (error is None, app.sent) == (name is not None, ["paid"])


async def test_retry_after_a_timeout_waits_again(app, client, caplog):
    await app.start(lambda app: awa.receive("approved", timeout=3600))
    for _ in range(2):
        (ran,) = await drain(client, now=later(hours=2))
        assert type(ran.exception) is awa.SignalTimedOut
        await client.retry(app.job.id)
        assert [one.job.state for one in await drain(client)] == ["scheduled"]
    assert "To run it again" in caplog.text
    await client.signal(app.job, "approved")
    assert await app.deploy(app.body) is None
    steps = (await client.get_workflow(app.job.id))["steps"]
    assert [step["state"] for step in steps] == ["timed_out"] * 2 + ["completed"] * 2


async def test_timeout_that_was_compensated_is_final(app, client, caplog):
    async def compensated(app):
        try:
            await awa.receive("approved", timeout=3600)
        except awa.SignalTimedOut:
            await app.mail.run("refund")
            raise

    await app.start(compensated)
    await drain(client, now=later(hours=2))
    await client.retry(app.job.id)
    assert [one.job.state for one in await drain(client)] == ["failed"]
    assert app.sent == ["refund"]
    assert ("(permanently)" in caplog.text, "To run it again" in caplog.text) == (True, False)


@dataclass
class Vote:
    ok: bool = True


class Votes(pydantic.BaseModel):
    votes: list[Vote] = pydantic.Field([], alias="all")


@dataclass
class Veto:
    ok: bool = True


class Open(pydantic.BaseModel, extra="ignore"):
    pass


@pytest.mark.parametrize(
    ("kind", "payload", "is_valid"),
    [
        (Vote, {"okk": False}, False),
        (Votes, {"all": [{"okk": False}]}, False),
        (Votes, {"all": [{"ok": False}]}, True),
        (Open, {"okk": False}, True),
        (dict[int, int], {"1": 1}, True),
    ],
)
async def test_payload_with_an_unknown_field_is_skipped(offline, caplog, kind, payload, is_valid):
    @offline.workflow
    async def flow():
        await awa.receive("vote", kind, timeout=1)

    ran = await run_job(offline, flow, signals={"vote": payload}, reraise=False)
    assert (ran.outcome == "completed", "okk" not in caplog.text) == (is_valid, is_valid)


async def test_payload_that_fits_two_classes_is_skipped(offline, caplog):
    @offline.workflow
    async def flow():
        await awa.receive("vote", Vote | Veto, timeout=1)

    with pytest.raises(awa.SignalTimedOut):
        await run_job(offline, flow, signals={"vote": {"ok": True}})
    assert "may be a Vote or a Veto" in caplog.text


async def test_value_without_an_annotation_is_shown_plainly(app, client):
    value = uuid4()
    await app.start(lambda app: awa.step(lambda: value))
    assert (await client.get_workflow(app.job.id))["steps"][0]["value"] == str(value)


def two_versions(old: str, new: str):
    """Return the functions of a workflow that makes these calls of `send` before it waits."""
    source = "async def flow():\n {}\n await awa.receive('go')\n await awa.step(lambda: send('c'))"
    sent = []
    scopes = [{"awa": awa, "send": sent.append, "__name__": __name__} for _ in range(2)]
    for calls, scope in zip((old, new), scopes, strict=True):
        steps = [f"await awa.step(lambda: send('{text}'))" for text in calls]
        exec(source.format("; ".join(steps)), scope)
    return sent, *(scope["flow"] for scope in scopes)


@pytest.mark.parametrize(
    ("old", "new", "is_edit"),
    [
        ("a", "A", True),
        ("ab", "AB", True),
        ("a", "", False),
        ("a", "ba", False),
        ("ab", "ba", False),
    ],
)
async def test_lambda_can_be_edited_but_not_replaced_by_a_neighbour(
    client, database_url, caplog, *, old, new, is_edit
):
    sent, before, after = two_versions(old, new)
    job = await client.workflow(before).enqueue()
    await drain(client, reraise=True)
    async with awa.AsyncClient(database_url) as deployed:
        deployed.workflow(after)
        await deployed.signal(job, "go")
        error = (await drain(deployed))[0].exception
    if is_edit:
        assert (error, sent) == (None, [*old, "c"])
        assert "<lambda>#1 for an edited lambda" in caplog.text
    else:
        assert (type(error), sent) == (awa.WorkflowChanged, [*old])
