"""A hold alone doesn't change the order in which a program's operations run."""

import pytest

from awa.batch.preview.preview import preview
from awa.batch.submit import control
from awa.batch.submit.submit import submit
from tests.batch.kit import WORK, add_jobs, jobs_by, run_to_end, value
from tests.batch.ordering import awaited_by, confirmed, delayed, finish, now, stalled
from tests.fixtures.api import TOKENS
from tests.fixtures.engine import World

QUEUE = {"queue": "default"}
MOVE = ("move_queue", WORK, {"queue": "slow"})
EACH_REPAIR = pytest.mark.parametrize(
    ("kind", "spec"),
    [
        ("edit_args", {"set": {"n": 2}}),
        ("reschedule", {"shift_seconds": 86_400}),
        ("set_max_attempts", {"max_attempts": 3}),
    ],
)


@EACH_REPAIR
async def test_held_repair_waits_for_the_operation_that_tags_its_jobs(conn, runner, kind, spec):
    await add_jobs(conn, 3)
    tagging = await stalled(conn, runner, "add_tags", WORK, {"tags": ["bad"]})
    repair = await submit(conn, kind, {"tag": "bad"}, spec, hold_jobs=True)
    assert await awaited_by(conn, runner, repair) == str(tagging["id"])
    await finish(conn, runner, tagging)
    assert (await now(conn, repair))["processed"] == 3


@EACH_REPAIR
@pytest.mark.parametrize("is_paused", [False, True])
async def test_earlier_move_rescues_jobs_from_a_held_repair(conn, runner, kind, spec, is_paused):
    await add_jobs(conn, 3)
    move = await stalled(conn, runner, *MOVE, state="running")
    previewed = await preview(conn, kind, QUEUE, spec)
    repair = await stalled(conn, runner, kind, QUEUE, spec, state="running", hold_jobs=True)
    if is_paused:
        await control.pause(conn, repair["id"])
    assert (await finish(conn, runner, move))["processed"] == 3
    for result in previewed, repair:
        assert any(text.startswith("A hold doesn't cover") for text in result["warnings"])


async def test_unapproved_repair_with_a_hold_delays_no_earlier_move(conn, client, runner):
    await add_jobs(conn, 3)
    await client.set_approval_policy(kinds=["edit_args"])
    move = await submit(conn, *MOVE)
    await submit(conn, "edit_args", QUEUE, {"set": {"n": 2}}, hold_jobs=True)
    assert await awaited_by(conn, runner, move) is None


async def test_unapproved_cancellation_does_not_go_first(conn, client, runner):
    await add_jobs(conn, 3)
    await client.set_approval_policy(kinds=["cancel"])
    move = await submit(conn, *MOVE)
    cancel = await submit(conn, "cancel", QUEUE, {}, hold_jobs=True, priority=1)
    assert await awaited_by(conn, runner, move) is None
    assert any(text.startswith("A hold doesn't cover") for text in cancel["warnings"])


@pytest.fixture
async def retry_elsewhere(conn, runner):
    """A stalled retry that takes three retryable jobs out of their queue."""
    world = await World.on(conn)
    await add_jobs(conn, 3)
    await world.finish(await world.claim(limit=3), "retried", delay_s=3600.0)
    return await stalled(conn, runner, "retry", WORK, {"queue": "slow"}, state="running")


async def test_held_cancellation_waits_for_a_retry_that_it_excludes(conn, runner, retry_elsewhere):
    search = QUEUE | {"exclude": [{"operation_id": str(retry_elsewhere["id"])}]}
    await confirmed(conn, "cancel", search, {}, hold_jobs=True)
    await run_to_end(runner)
    await finish(conn, runner, retry_elsewhere)
    assert await jobs_by(conn, "state") == {"available": 3}


@pytest.mark.parametrize("state", ["pending", "running"])
async def test_held_cancellation_keeps_its_jobs_from_a_retry(conn, runner, retry_elsewhere, state):
    cancel = await confirmed(conn, "cancel", QUEUE, {}, priority=1)
    await delayed(conn, runner, cancel, state)
    assert (await finish(conn, runner, retry_elsewhere))["processed"] == 0
    assert (await finish(conn, runner, cancel))["processed"] == 3


@pytest.mark.parametrize(
    "request_",
    [
        ("cancel", {"args_contains": {"token": "hunter-22"}}, {}),
        ("cancel", {"anywhere": "hunter-22"}, {}),
    ],
)
async def test_operator_resumes_an_admins_operation_with_a_hidden_value(conn, new_api, request_):
    await add_jobs(conn, 3, args={"token": "hunter-22"})
    await submit(conn, *MOVE)
    hidden = await submit(conn, *request_, hold_jobs="anywhere" not in request_[1])
    await control.pause(conn, hidden["id"])
    operator = new_api(tokens=TOKENS, token="operator")
    response = await operator.patch(f"/api/batch-ops/{hidden['id']}", json={"state": "running"})
    assert (response.status_code, "hunter" in response.text) == (200, False)


async def test_operation_from_sql_is_resumed_before_the_leader_checks_its_filter(conn, client):
    move = """SELECT awa.submit_batch_operation(
        'move_queue', '{"created_at_lt": "2030-01-01"}', '{"queue": "slow"}')"""
    paused = await client.bulk.pause(await value(conn, move))
    assert (await client.bulk.resume(paused))["state"] == "pending"
