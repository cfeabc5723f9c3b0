"""The page of an operation describes the current state of its changes."""

from awa.batch.running.runner import Runner
from tests.batch.kit import Conn, add_jobs, operate, undone
from tests.fixtures.pages import Visitor


async def test_page_says_that_an_undo_was_undone(
    console: Visitor, conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 3)
    moved = await operate(conn, runner, "move_queue", {"queue": "slow"}, {"state": "available"})
    undo = await undone(conn, runner, moved)
    assert not (await console.get(f"/operations/{moved['id']}")).says("itself undone")
    await undone(conn, runner, undo)
    assert (await console.get(f"/operations/{moved['id']}")).says("itself undone for 3 jobs")
