"""Reports and continuations name arrivals, stops, and operations that have changed nothing."""

import asyncio
import shlex

import pytest

from awa.batch.request import wording
from awa.batch.request.records import arrivals
from awa.batch.submit import control
from awa.batch.submit.continuation import preview_continuation, submit_continuation
from awa.batch.submit.submit import submit
from tests.batch.kit import WORK, add_jobs, operate, run_to_end, undone
from tests.batch.ordering import confirmed, finish, now, stalled
from tests.fixtures.pages import TOKENS
from tests.rules import kit as rules

pytestmark = pytest.mark.storage

CANCEL = ("cancel", WORK, {})


@pytest.fixture
def printed(bare, follow):
    async def run(line):
        ran = await asyncio.to_thread(bare, *shlex.split(line))
        assert ran.code == 0, ran.err
        return ran.out

    return run


def says(output, words):
    return words in " ".join(output.split())


async def warnings_of_continuation(conn, operation):
    return " ".join((await preview_continuation(conn, operation["id"]))["warnings"])


@pytest.mark.parametrize("is_previewed", [False, True])
async def test_jobs_that_arrive_during_and_after_an_operation_are_reported(
    conn, runner, printed, console, is_previewed
):
    await add_jobs(conn, 2)
    operation = await (confirmed if is_previewed else submit)(conn, *CANCEL)
    while (await now(conn, operation))["state"] != "running":
        assert await runner.step()
    await add_jobs(conn, 3)
    await run_to_end(runner)
    await add_jobs(conn, 4)
    await add_jobs(conn, 1, kind="other")
    for name in ("show", "watch"):
        report = await printed(f"bulk {name} {operation['id']}")
        assert says(report, "7 jobs arrived")
        assert says(report, "rule cancel kind:work")
    page = await console.get(f"/operations/{operation['id']}")
    assert page.says("7 jobs arrived")
    (link,) = (link for link in page.links() if link.startswith("/rules/new"))
    assert (await console.follow(link)).says("7 waiting jobs")
    answer = await printed(f"bulk continue {operation['id']} --yes")
    assert says(answer, "7 matching jobs have arrived")
    assert not says(answer, "nothing to change")
    assert "7 matching jobs" in await printed(f"--json bulk continue {operation['id']} --yes")
    assert "7 matching jobs" in str((await submit_continuation(conn, operation["id"]))["warnings"])


@pytest.mark.parametrize(
    "change",
    [
        ("cancel", {}),
        ("move_queue", {"queue": "-it's slow", "priority": 4}),
        ("set_priority", {"priority": 1}),
    ],
    ids=lambda change: change[0],
)
async def test_suggested_rule_changes_only_the_arrivals(
    conn, runner, world, printed, follow, *, change
):
    await add_jobs(conn, 1)
    operation = await operate(conn, runner, *change, WORK)
    await add_jobs(conn, 1)
    (bystander,) = await add_jobs(conn, 1, kind="other")
    report = await printed(f"bulk show {operation['id']}")
    await follow(report, "create a rule", source="batch/request/records/arrivals.py", changes=[])
    await rules.serve(world)
    assert await arrivals.waiting(conn, operation) == 0
    assert bystander in await rules.take_ids(world)


async def test_search_that_no_rule_accepts_gets_no_command(conn, runner):
    operation = await operate(conn, runner, "cancel", {}, WORK | {"state": "available"})
    assert "awa rule" not in str(arrivals.suggested_rule(operation))


async def test_changed_and_restored_jobs_are_no_arrivals(conn, runner, printed):
    await add_jobs(conn, 2)
    operation = await operate(conn, runner, "cancel", {}, WORK)
    await undone(conn, runner, operation)
    assert "arrived" not in await printed(f"bulk show {operation['id']}")
    assert "arrived" not in await warnings_of_continuation(conn, operation)


async def test_arrivals_do_not_confirm_a_guess_at_a_hidden_value(conn, runner, visit):
    secret = {"password": "hunter2"}
    await add_jobs(conn, 1, args=secret)
    operation = await operate(conn, runner, "cancel", {}, {"args_contains": secret})
    await add_jobs(conn, 1, args=secret)
    operator = visit(tokens=TOKENS)
    await operator.log_in("operator")
    page = await operator.get(f"/operations/{operation['id']}")
    assert not page.says("arrived")
    assert not page.says("hunter2")


@pytest.mark.parametrize("is_paused", [False, True])
async def test_offer_to_continue_follows_the_reason_of_the_stop(
    conn, runner, printed, console, is_paused
):
    await add_jobs(conn, 2)
    operation = await stalled(conn, runner, *CANCEL, state="running")
    if is_paused:
        await control.pause(conn, operation["id"], actor="bob", reason="lunch")
    await control.cancel(conn, operation["id"], actor="ann", reason="fraud")
    await run_to_end(runner)
    for name in ("show", "watch"):
        report = " ".join((await printed(f"bulk {name} {operation['id']}")).split())
        assert report.index("stopped by ann") < report.index("“fraud”") < report.index("continue")
    path = f"/operations/{operation['id']}"
    assert (await console.get(path)).says("Stopped by ann")
    assert (await console.get(f"{path}/continue")).says("“fraud”")


async def test_continuing_the_first_operation_names_the_stop_of_its_continuation(conn, runner):
    await add_jobs(conn, 2)
    first = await operate(conn, runner, "cancel", {}, WORK, max_jobs=1)
    assert "stopped" not in await warnings_of_continuation(conn, first)
    second = await submit_continuation(conn, first["id"])
    await control.cancel(conn, second["id"], actor="ann", reason="fraud")
    assert "“fraud”" in await warnings_of_continuation(conn, first)


@pytest.mark.parametrize("state", ["pending", "running"])
async def test_operation_whose_jobs_all_started_first_is_no_success(
    conn, runner, world, printed, console, *, state
):
    await add_jobs(conn, 3)
    operation = await confirmed(conn, *CANCEL, hold_jobs=False)
    while (await now(conn, operation))["state"] != state:
        assert await runner.step()
    await world.finish(await world.claim(3))
    operation = await finish(conn, runner, operation)
    assert wording.headline(operation) == "0 of 3 jobs cancelled"
    for name in ("show", "watch"):
        assert "Nothing was cancelled" in await printed(f"bulk {name} {operation['id']}")
    assert "(0 changed)" in await printed("bulk list")
    page = await console.get(f"/operations/{operation['id']}")
    assert page.says("changed none of its jobs")
    assert not page.says("✓")


@pytest.mark.parametrize("jobs", [0, 2])
async def test_operation_without_a_job_to_change_has_missed_none(conn, runner, jobs):
    await add_jobs(conn, jobs)
    assert not wording.missed_all(
        await operate(conn, runner, "set_priority", {"priority": 2}, WORK)
    )
