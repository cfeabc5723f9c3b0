"""An operation that has gone first keeps the jobs that it holds, and nobody waits forever."""

from awa.batch.submit import control
from awa.batch.submit.submit import submit
from tests.batch.kit import WORK, add_jobs, jobs_by
from tests.batch.ordering import delayed, finish, now, set_wait, stalled
from tests.concurrency.runners import leading

MOVE = ("move_queue", WORK, {"queue": "slow"})
CANCEL = ("cancel", {"queue": "default"}, {})


async def running_move(leader, **options):
    await add_jobs(leader.conn, 3)
    return await stalled(leader.conn, leader.runner, *MOVE, state="running", **options)


async def test_move_leaves_the_jobs_of_a_paused_hold_with_a_higher_priority(stage):
    async with leading(stage) as leader:
        operator = await stage.connect()
        move = await running_move(leader)
        cancel = await submit(operator, *CANCEL, hold_jobs=True, priority=1)
        await control.pause(operator, cancel["id"])
        await finish(leader.conn, leader.runner, move)
        assert await jobs_by(operator, "queue") == {"default": 3}
        await control.resume(operator, cancel["id"])
        await leader.to_end()
        assert await jobs_by(operator, "state") == {"cancelled": 3}
        assert (await now(operator, move))["state"] == "completed"


async def test_resumed_move_leaves_the_jobs_of_a_hold_that_has_passed_it(stage):
    async with leading(stage) as leader:
        operator = await stage.connect()
        move = await running_move(leader, priority=1)
        await control.pause(operator, move["id"])
        cancel = await submit(operator, *CANCEL, hold_jobs=True)
        await delayed(leader.conn, leader.runner, cancel, "running")
        await control.resume(operator, move["id"])
        await set_wait(operator, move, None)
        assert await leader.runner.step()
        assert not await leader.runner.step(), "the move keeps comparing its jobs"
        assert await jobs_by(operator, "queue") == {"default": 3}
        await finish(leader.conn, leader.runner, cancel)
        assert await jobs_by(operator, "state") == {"cancelled": 3}


async def test_chosen_order_applies_between_equal_priorities(stage):
    async with leading(stage) as leader:
        operator = await stage.connect()
        move = await running_move(leader, priority=1)
        await submit(operator, *CANCEL, priority=1, overtakes=[move["id"]])
        await leader.to_end()
        assert await jobs_by(operator, "state") == {"cancelled": 3}


async def three_in_a_circle(leader, operator, closed_by):
    """The hold waits for an edit, the edit for the move, and the move for the hold."""
    move = await running_move(leader)
    edit = await stalled(
        operator, leader.runner, "set_priority", WORK, {"priority": 3}, state="running"
    )
    await control.pause(operator, move["id"])
    hold = await submit(
        operator, "set_priority", {"queue": "default"}, {"priority": 4}, hold_jobs=True
    )
    await leader.to_end()
    assert (await now(operator, hold))["waits_for"]["id"] == str(edit["id"])
    await control.resume(operator, move["id"])
    await set_wait(operator, move, None)
    if closed_by == "move":
        await delayed(operator, leader.runner, move, "running")
        await finish(operator, leader.runner, edit)
        await set_wait(operator, move, None)
    else:
        await leader.to_end()
        await set_wait(operator, edit, None)
    for _ in range(20):
        await leader.runner.step()
    states = [(await now(operator, operation))["state"] for operation in (move, edit, hold)]
    assert states == ["completed"] * 3


async def test_edit_does_not_begin_to_wait_for_a_move_that_it_holds_up(stage):
    async with leading(stage) as leader:
        await three_in_a_circle(leader, await stage.connect(), closed_by="edit")


async def test_edit_stops_waiting_for_a_move_that_it_holds_up(stage):
    async with leading(stage) as leader:
        await three_in_a_circle(leader, await stage.connect(), closed_by="move")
