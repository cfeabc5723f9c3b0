"""The deploys in the tables of the workflow reference have the results that it states."""

import sys

import pytest

import awa
from awa.testing import drain
from tests.workflows.test_check import APP, module, start_two  # noqa: F401


@pytest.mark.parametrize(
    ("deploy", "runs", "is_changed"),
    [("before", ["audit"], False), ("instead", [], True), ("condition", ["is_allowed"], True)],
)
async def test_new_call_starts_unless_the_dry_run_misses_a_recorded_call(
    client, deploy, runs, is_changed
):
    version, ran = "old", []

    def note(name: str) -> bool:
        ran.append(name)
        return False

    charge, audit, is_allowed = (
        awa.step.options(name=name) for name in ("charge", "audit", "is_allowed")
    )

    @client.workflow
    async def deployed_order() -> None:
        if version in ("before", "instead"):
            await audit(note, "audit")
        if version != "instead" and (
            version != "condition" or await is_allowed(note, "is_allowed")
        ):
            await charge(note, "charge")
        await awa.receive("go")

    job = await deployed_order.enqueue()
    await drain(client)
    version = deploy
    await client.signal(job, "go")
    (attempt, *_) = await drain(client)
    assert ran == ["charge", *runs]
    assert isinstance(attempt.exception, awa.WorkflowChanged) == is_changed


def test_check_warns_of_added_calls_that_may_skip_a_recorded_one(
    awa,
    module,  # noqa: F811
    database_url,
    monkeypatch,
):
    start_two(module, database_url, monkeypatch)
    recorded, added = "    await charge.run(order)\n", "awa.step.options(name='new')(load, 0)"
    for line, warns in [
        (f"await {added}", False),
        (f"if not await {added}: return", True),
        (f"await awa.first({added}, awa.sleep(1))", True),
        (f"str(await {added})", True),
        (f"if await {added} is None: raise awa.TerminalError('unknown')", False),
        (f"if await {added} is None: return", True),
        (f"if await {added} is True: pass", True),
    ]:
        name = module(APP.replace(recorded, f"    {line}\n{recorded}"))
        assert awa("workflow", "check", f"{name}:client", "--strict").code == 4 * warns, line
        assert sys.modules[name].ran == []
