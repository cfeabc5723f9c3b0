"""Code that has lost a patch stops, and added calls are told from those that replace others."""

import sys
from contextlib import suppress
from types import FunctionType, ModuleType

import pytest

import awa
from awa.testing import drain
from awa.workflows import check
from tests.workflows.test_changes import App


@pytest.fixture
def app(client):
    return App(client)


def is_fraud() -> bool:
    return False


async def free_trial(app):
    assert await awa.patched("trial")


async def charge(app):
    if await app.mail.run("charge"):
        await awa.sleep(1)


async def test_rollback_past_a_patch_stops_until_the_patch_is_back(app):
    await app.start(free_trial)
    error = await app.deploy(charge)
    assert (error.step, app.sent) == ("patched:trial#1", [])
    assert "removed=['trial']" in error.hint
    assert await app.deploy(free_trial, hours=1) is None


async def test_step_can_be_added_before_a_patch(app):
    async def checked(app):
        if not await awa.step(is_fraud):
            await free_trial(app)

    await app.start(free_trial)
    assert await app.deploy(checked) is None


async def test_patch_can_be_removed_once_it_is_declared(client, database_url):
    app = App(client)
    await app.start(free_trial)
    async with awa.AsyncClient(database_url) as cleaned:

        @cleaned.workflow(removed=["trial"])
        async def flow():
            await awa.receive("go")
            return await awa.step(abs, -1)

        await cleaned.signal(app.job, "go")
        await drain(cleaned, reraise=True)
    assert await client.result(app.job, timeout=0) == 1


async def test_function_of_a_step_can_move_to_another_module(app, monkeypatch, caplog):
    def in_module(name):
        function = FunctionType(is_fraud.__code__, {"__name__": name})
        monkeypatch.setitem(sys.modules, name, module := ModuleType(name))
        module.is_fraud = function
        return lambda app: awa.step(function)

    await app.start(in_module("checks"))
    assert isinstance(await app.deploy(in_module("risk")), awa.WorkflowChanged)
    del sys.modules["checks"].is_fraud
    assert await app.deploy(app.body, hours=1) is None
    assert "for risk.is_fraud, which was checks.is_fraud" in caplog.text


async def test_on_cancel_with_other_arguments_keeps_its_job(app, caplog):
    await app.start(lambda app: awa.on_cancel(app.mail.draft("before")))
    assert await app.deploy(lambda app: awa.on_cancel(app.mail.draft("after"))) is None
    assert "on_cancel:mail#1 for a call with other arguments" in caplog.text


async def unused(app):
    await awa.step(is_fraud)
    await charge(app)


async def condition(app):
    if await awa.step(is_fraud):
        raise awa.TerminalError("fraud")
    await charge(app)


async def passed_on(app):
    score = await awa.step(dict)
    await app.mail.options(step="audit").run(f"{score['risk'] * 2:.1f}")
    await charge(app)


async def optional(app):
    if await awa.step(print) is None:
        await charge(app)


async def polled(app):
    while await awa.step(is_fraud):
        await awa.sleep(60, step="pause")
    await charge(app)


async def renamed(app):
    if await app.mail.options(step="charge").run("charge"):
        await awa.sleep(1)


async def switched(app):
    await (charge(app) if await awa.step(is_fraud) else renamed(app))


async def fallback(app):
    await (charge(app) if await awa.step(print) is None else renamed(app))


async def other_arguments(app):
    await app.mail.run(await awa.step(str))


class Declined(awa.TerminalError):
    pass


async def tolerated(app):
    with suppress(awa.TerminalError):
        await awa.step(is_fraud)
    if app.job is not None:
        await charge(app)


async def extended(app):
    def limits() -> dict[str, tuple[int, bool]]:  # pydantic hasn't seen this type yet
        return {}

    risk = await awa.step(is_fraud)
    await awa.step(limits)
    if risk:
        await app.mail.options(step="audit").run("audit")
    await charge(app)


async def second_choice(app):
    if not await awa.step(is_fraud):
        await charge(app)


async def skipped_by_error(app):
    with suppress(Declined):
        await unused(app)


def is_paid(result):
    return result.paid is True


async def by_identity(app):
    if not is_paid(await awa.step(dict)):
        await charge(app)


async def by_class(app):
    if not isinstance(await awa.step(dict), dict):
        await charge(app)


async def none_guard(app):
    if await awa.step(print) is None:
        raise awa.TerminalError("unknown customer")
    await charge(app)


async def field_guard(app):
    customer = await awa.step(dict)
    await awa.step(is_fraud)
    if customer["address"] is None or customer["risk"] > 5:
        raise ValueError(f"can't ship to {customer['id']}")
    await charge(app)


async def none_skips(app):
    if (await awa.step(dict)).get("payment") is not None:
        await charge(app)


async def effect_and_failure(app):
    if await awa.step(is_fraud):
        await app.mail.options(step="charge").run("charge")
        raise awa.TerminalError("fraud")
    await charge(app)


async def crash_hides_effect(app):
    if amount := await awa.step(int):
        await app.mail.options(step="charge").run(amount**2)
    else:
        await charge(app)


async def only_failure(app):
    await awa.step(is_fraud)
    raise awa.TerminalError("closed")


async def by_key(app):
    if await awa.step(str) not in {"paid", "free"}:
        await charge(app)


@pytest.mark.parametrize(
    ("body", "is_safe"),
    [(body, True) for body in (unused, passed_on, tolerated, extended)]
    + [(body, False) for body in (renamed, switched, fallback, other_arguments)]
    + [(body, True) for body in (condition, none_guard, field_guard)]
    + [(body, False) for body in (none_skips, effect_and_failure, crash_hides_effect, only_failure)]
    + [(body, False) for body in (optional, polled, second_choice, skipped_by_error)]
    + [(body, False) for body in (by_identity, by_class, by_key)],
)
async def test_strict_check_accepts_only_added_calls(app, client, body, is_safe):
    await app.start(charge)
    app.body, report = body, check.Report()
    async for _ in check.check(client.connection, client.tasks, [app.job.id], report):
        pass
    assert (report.unfit + report.doubtful == 0) is is_safe, report.findings()
    assert app.sent == ["charge"]


async def test_check_accepts_a_workflow_that_reports_its_progress(app, client):
    async def reporting(app):
        job = awa.current_job()
        job.set_progress(50)
        job.update_metadata({"stage": "charging"})
        job.follow_up(app.mail.draft("done"))
        await job.flush_progress()
        await charge(app)

    await app.start(reporting)
    report = check.Report()
    async for _ in check.check(client.connection, client.tasks, [app.job.id], report):
        pass
    assert (report.checked, report.findings()) == (1, [])
