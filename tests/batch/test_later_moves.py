"""A move doesn't overwrite a queue or a priority that was set after its submission."""

from datetime import UTC, datetime, timedelta

import pytest

from awa.batch.preview.preview import preview
from awa.batch.submit import control
from awa.batch.submit.continuation import submit_continuation
from awa.batch.submit.submit import submit
from awa.jobs.change import move_job, set_job_priority
from tests.batch.kit import (
    WORK,
    add_jobs,
    add_scheduled,
    jobs_by,
    operate,
    rows,
    run_to_end,
    undone,
)
from tests.batch.ordering import finish, now, stalled
from tests.fixtures.engine import World
from tests.rules import kit as rules

pytestmark = pytest.mark.storage

SLOW, URGENT = {"queue": "slow"}, {"queue": "urgent"}
LAST, FIRST = {"priority": 4}, {"priority": 1}


def kind_of(spec):
    return "move_queue" if "queue" in spec else "set_priority"


async def by_operation(conn, runner, job_id, spec):
    return await operate(conn, runner, kind_of(spec), spec, {"ids": [job_id]}, priority=1)


async def by_call(conn, runner, job_id, spec):
    await (move_job if "queue" in spec else set_job_priority)(conn, job_id, **spec)


@pytest.mark.parametrize(("add", "state"), [(add_jobs, "running"), (add_scheduled, "pending")])
@pytest.mark.parametrize("change", [by_operation, by_call])
@pytest.mark.parametrize(
    "case",
    [
        (SLOW, URGENT, ("urgent", 2), "moved"),
        (SLOW, {"queue": "default"}, ("default", 2), "moved"),
        (SLOW, SLOW, ("slow", 2), "noop"),
        (SLOW, FIRST, ("slow", 1), None),
        (SLOW | LAST, FIRST, ("default", 1), "moved"),
        (SLOW | LAST, LAST, ("slow", 4), None),
        (LAST, FIRST, ("default", 1), "moved"),
        (LAST, URGENT, ("urgent", 4), None),
        (LAST, URGENT | FIRST, ("urgent", 1), "moved"),
    ],
    ids=str,
)
async def test_move_keeps_exactly_the_values_of_later_decisions(
    conn, runner, *, case, change, add, state
):
    spec, later_spec, route, reason = case
    _, job_id = await add(conn, 2)
    earlier = await stalled(conn, runner, kind_of(spec), WORK, spec, state=state)
    await change(conn, runner, job_id, later_spec)
    earlier = await finish(conn, runner, earlier)
    (job,) = await rows(conn, "SELECT queue, priority FROM awa.jobs WHERE id = %s", job_id)
    assert tuple(job.values()) == route
    assert earlier["totals"].get("skipped") == (reason and {reason: 1})
    assert earlier["remaining"] == {}


async def test_move_keeps_the_queue_of_a_later_rule(conn, runner):
    await add_jobs(conn, 1, tags=["vip"])
    await add_jobs(conn, 1)
    move = "move_queue", WORK, SLOW
    earlier = await stalled(conn, runner, *move, state="running", hold_jobs=False)
    world = await World.on(conn)
    await rules.create(world, "move_queue", URGENT, tag="vip")
    await rules.serve(world)
    await finish(conn, runner, earlier)
    assert await jobs_by(conn, "queue") == {"urgent": 1, "slow": 1}


@pytest.mark.parametrize(("is_older", "queue"), [(True, "default"), (False, "slow")])
async def test_undo_counts_as_a_decision_unless_it_withdraws_one(conn, runner, is_older, queue):
    (job_id,) = await add_jobs(conn, 1)
    other = is_older and await by_operation(conn, runner, job_id, URGENT)
    move = await stalled(conn, runner, "move_queue", WORK, SLOW, state="running")
    other = other or await by_operation(conn, runner, job_id, URGENT)
    await undone(conn, runner, other, priority=1)
    await finish(conn, runner, move)
    assert await jobs_by(conn, "queue") == {queue: 1}


async def test_continuation_keeps_the_later_queue(conn, runner):
    _, job_id = await add_jobs(conn, 2)
    move = await stalled(conn, runner, "move_queue", WORK, SLOW, state="running")
    await move_job(conn, job_id, "urgent")
    await control.cancel(conn, move["id"])
    await run_to_end(runner)
    assert (await now(conn, move))["remaining"] == {"available": 1}
    await finish(conn, runner, await submit_continuation(conn, move["id"]))
    assert await jobs_by(conn, "queue") == {"urgent": 1, "slow": 1}


@pytest.mark.parametrize("is_previewed", [False, True])
async def test_last_of_several_moves_in_a_row_counts(conn, runner, is_previewed):
    (job_id,) = await add_jobs(conn, 1)
    await move_job(conn, job_id, "first")
    previews = [await preview(conn, "move_queue", WORK, spec) for spec in (SLOW, URGENT)]
    for plan in previews:
        token = plan["plan_token"] if is_previewed else None
        await submit(conn, "move_queue", WORK, plan["spec"], plan_token=token)
    await run_to_end(runner)
    assert await jobs_by(conn, "queue") == {"urgent": 1}


async def test_scheduled_move_counts_from_its_time(conn, runner):
    (job_id,) = await add_jobs(conn, 1)
    soon = datetime.now(UTC) + timedelta(minutes=4)
    await submit(conn, "move_queue", WORK, SLOW, not_before=soon)
    await move_job(conn, job_id, "urgent")
    await run_to_end(runner)
    assert await jobs_by(conn, "queue") == {"slow": 1}
