"""Jobs that pass through an attempt between a preview and its submission aren't a drift."""

import pytest

from awa.batch.preview.preview import preview
from awa.batch.submit.drift import PlanDrifted
from awa.batch.submit.submit import submit
from tests.batch.kit import add_jobs, check_sums, operate, promote, run_to_end

BUSY, SLOW = {"queue": "default"}, {"queue": "slow"}


@pytest.fixture
async def running(conn, world):
    """Five running jobs, which are newer than two that wait for their next attempt."""
    await add_jobs(conn, 7)
    claimed = await world.claim(limit=7)
    await world.finish(claimed[:2], "retried", delay_s=600.0)
    return claimed[2:]


@pytest.mark.parametrize("is_due_again", [False, True])
@pytest.mark.parametrize("outcome", ["retried", "snoozed"])
async def test_jobs_that_were_running_are_changed(
    conn, runner, world, running, *, outcome, is_due_again
):
    token = (await preview(conn, "move_queue", BUSY, SLOW))["plan_token"]
    await add_jobs(conn, 1)
    await world.finish(running, outcome, delay_s=0.0 if is_due_again else 600.0)
    if is_due_again:
        await promote(conn, [])
    operation = await submit(conn, "move_queue", BUSY, SLOW, plan_token=token)
    await run_to_end(runner)
    done = await check_sums(conn, operation["id"])
    assert (done["processed"], done["arrived_later"]) == (7, 1)


async def test_jobs_that_an_operation_has_brought_in_are_a_drift(conn, runner, world):
    await add_jobs(conn, 3, queue="other")
    await add_jobs(conn, 7)
    others, running = await world.claim(3, "other"), await world.claim(limit=5)
    token = (await preview(conn, "move_queue", BUSY, SLOW))["plan_token"]
    await world.finish(running, "retried", delay_s=600.0)
    await world.finish(others, "retried", delay_s=600.0)
    await operate(conn, runner, "move_queue", BUSY, {"queue": "other"})
    with pytest.raises(PlanDrifted):
        await submit(conn, "move_queue", BUSY, SLOW, plan_token=token)


async def test_search_for_an_error_leaves_out_the_jobs_that_first_fail_later(conn, world, running):
    where = {"error_contains": "timeout"}
    token = (await preview(conn, "cancel", where, {}))["plan_token"]
    await world.finish(running, "retried", delay_s=600.0)
    await conn.execute("""UPDATE awa.deferred_jobs SET errors = jsonb_build_array(
        jsonb_build_object('error', 'timeout', 'at', now()))""")
    operation = await submit(conn, "cancel", where, {}, plan_token=token)
    assert (operation["confirmed"], operation["arrived_later"]) == (0, 7)
