"""The deploys in the tables of the workflow reference have the results that it states."""

import pytest

import awa
from awa.testing import drain


@pytest.mark.parametrize(
    ("new_calls", "deploy", "runs", "is_changed"),
    [
        ("stop", "before", [], True),
        ("run", "before", ["audit"], False),
        ("run", "instead", [], True),
        ("run", "condition", ["is_allowed"], True),
    ],
)
async def test_new_call_starts_only_if_it_may_run_and_the_dry_run_reaches_the_recorded_calls(
    client, new_calls, deploy, runs, is_changed
):
    version, ran = "old", []

    def note(name: str) -> bool:
        ran.append(name)
        return False

    charge, audit, is_allowed = (
        awa.step.options(name=name) for name in ("charge", "audit", "is_allowed")
    )

    @client.workflow(new_calls=new_calls)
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
