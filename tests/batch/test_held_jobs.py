"""Each step of an operation says whether its jobs can start, and a stop how many it releases."""

import asyncio
import shlex

import pytest

from awa.batch.request.records import held_jobs
from awa.batch.submit import control
from awa.batch.submit.submit import submit
from awa.core.engine.maintaining.maintenance_tasks import promote
from awa.core.errors import TooSlow
from tests.batch.kit import WORK, add_jobs, add_scheduled, operate, run_to_end, value
from tests.batch.ordering import now, stalled
from tests.fixtures.pages import TOKENS
from tests.rules import kit as rules

pytestmark = pytest.mark.storage

CANCEL = ("cancel", WORK, {})
HOLDS, HOLDS_NONE = "can't start", "doesn't hold"


@pytest.fixture(autouse=True)
def no_waiting_for_workers(monkeypatch):
    """The workers of these tests are only rows, so they never confirm a hold."""

    async def confirmed(*_):
        return []

    monkeypatch.setattr("awa.batch.submit.submit.confirm_rule", confirmed)
    monkeypatch.setattr("awa.batch.run.steps.confirm_rule", confirmed)


@pytest.fixture
def command(awa):
    async def run(line):
        ran = await asyncio.to_thread(awa, *shlex.split(line))
        assert ran.code == 0, ran.err
        return " ".join(ran.out.split())

    return run


def released(operation):
    return operation["remaining_detail"]["released"]


@pytest.mark.parametrize("state", ["pending", "running"])
@pytest.mark.parametrize("is_parked", [False, True])
async def test_stop_counts_exactly_the_jobs_that_then_start(conn, runner, world, state, is_parked):
    await add_jobs(conn, 7)
    await add_jobs(conn, 2, kind="other", queue="other")
    operation = await stalled(conn, runner, *CANCEL, state=state, hold_jobs=True)
    if is_parked:
        assert await rules.take(world) == []
    await add_jobs(conn, 1)
    assert released(await control.cancel(conn, operation["id"])) == 7
    await run_to_end(runner)
    assert "released 7 held jobs" in held_jobs.of_hold(await now(conn, operation))
    await rules.serve(world)
    assert len(await rules.take(world)) == 7 + 1


async def test_stop_does_not_count_changed_jobs_that_still_match(conn, runner):
    await add_jobs(conn, 5)
    request = ("add_tags", WORK, {"tags": ["a"]})
    operation = await submit(conn, *request, hold_jobs=True, max_rows_per_second=1)
    while not (processed := (await now(conn, operation))["processed"]):
        assert await runner.step()
    assert released(await control.cancel(conn, operation["id"])) == 5 - processed > 0


async def test_stop_counts_scheduled_jobs_that_have_become_due_under_the_hold(conn, world):
    await add_jobs(conn, 3)
    due, _ = await add_scheduled(conn, 2)
    operation = await submit(conn, "cancel", {"state": "scheduled"}, {}, hold_jobs=True)
    await conn.execute("UPDATE awa.deferred_jobs SET run_at = now() WHERE job_id = %s", [due])
    await promote(conn)
    assert len(await rules.take(world)) == 3
    await add_jobs(conn, 1)
    assert released(await control.cancel(conn, operation["id"])) == 2


async def test_stop_gives_an_estimate_if_counting_is_slow(conn, runner, monkeypatch):
    async def too_slow(*_):
        raise TooSlow("slow")

    monkeypatch.setattr(held_jobs, "_count", too_slow)
    await add_jobs(conn, 4)
    operation = await stalled(conn, runner, *CANCEL, state="running", hold_jobs=True)
    stopped = await control.cancel(conn, operation["id"])
    assert stopped["state"] == "cancelling"
    assert "about 4 held jobs" in held_jobs.can_start(stopped)


@pytest.mark.parametrize("is_held", [True, False])
async def test_commands_say_whether_the_jobs_can_start(conn, command, is_held):
    await add_jobs(conn, 3)
    operation_id = (await submit(conn, *CANCEL, hold_jobs=is_held))["id"]
    assert (HOLDS in await command(f"bulk show {operation_id}")) == is_held
    for line in (f"bulk pause {operation_id}", f"bulk show {operation_id}"):
        output = await command(line)
        assert (HOLDS in output, HOLDS_NONE in output) == (is_held, not is_held)
    stop = await command(f"bulk stop {operation_id}")
    assert ("released 3 held jobs" if is_held else HOLDS_NONE) in stop
    assert HOLDS not in await command(f"bulk show {operation_id}")


@pytest.mark.parametrize("is_held", [True, False])
async def test_console_says_whether_the_jobs_can_start(conn, runner, console, visit, is_held):
    await add_jobs(conn, 3)
    operation = await stalled(conn, runner, *CANCEL, state="running", hold_jobs=is_held)
    path = f"/operations/{operation['id']}"
    paused = await console.submit(await console.get(path), "/pause")
    viewer = visit(tokens=TOKENS)
    await viewer.log_in("viewer")
    for page in (paused, await viewer.get(path)):
        assert page.says(HOLDS) == is_held
    assert paused.says(HOLDS_NONE) != is_held
    assert paused.says("Stopping releases about 3 held jobs") == is_held
    assert (await console.get("/operations")).says(HOLDS) == is_held
    stopped = await console.submit(paused, "/cancel")
    assert stopped.says("released 3 held jobs") == is_held
    assert not stopped.says(HOLDS)


async def test_pause_of_a_retry_does_not_claim_that_ended_jobs_start(conn, runner, command):
    await add_jobs(conn, 2)
    await operate(conn, runner, "cancel", {}, WORK)
    retry = await submit(conn, "retry", {"state": "cancelled"}, {})
    assert "they don't start" in await command(f"bulk pause {retry['id']}")


async def test_python_and_http_get_the_release_as_a_warning(conn, client, api):
    await add_jobs(conn, 3)
    first, second = [await submit(conn, *CANCEL, hold_jobs=True) for _ in range(2)]
    response = await api.patch(f"/api/batch-ops/{first['id']}", json={"state": "cancelling"})
    for stopped in (response.json(), await client.bulk.stop(second)):
        assert "3 held jobs" in stopped["warnings"][0]


async def test_rejection_counts_the_jobs_that_it_releases(conn, client):
    await add_jobs(conn, 3)
    await client.set_approval_policy(kinds=["cancel"])
    request = await submit(conn, *CANCEL, hold_jobs=True)
    assert released(await client.reject_batch_operation(request["id"])) == 3


async def test_operator_can_stop_a_hold_whose_search_has_a_hidden_value(conn, visit):
    await add_jobs(conn, 2, args={"password": "hunter2"})
    secret = {"args_contains": {"password": "hunter2"}}
    operation = await submit(conn, "cancel", secret, {}, hold_jobs=True)
    operator = visit(tokens=TOKENS)
    await operator.log_in("operator")
    page = await operator.submit(await operator.get(f"/operations/{operation['id']}"), "/cancel")
    assert await value(conn, "SELECT state FROM awa.batch_operations") == "cancelled"
    assert page.says("can start, unless")
    assert not page.says("hunter2")


def test_running_operation_is_said_to_be_stopping(bare, two):
    submitted = bare("--json", "bulk", "cancel", "queue:old", "--yes").document
    for name in two.urls:
        for state in ("scanning", "running"):
            two.value(name, f"UPDATE awa.batch_operations SET state = '{state}' RETURNING id")
    assert "is stopping" in bare("bulk", "stop", submitted["id"]).out


def test_stop_adds_up_the_held_jobs_of_a_fleet(bare, two):
    submitted = bare("--json", "bulk", "cancel", "queue:old", "--hold-jobs", "--yes").document
    assert "released 2 held jobs" in bare("bulk", "stop", submitted["id"]).out
