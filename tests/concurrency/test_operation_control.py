"""Races with a running chunk: pause, resume, cancel and hold take effect between two chunks.

Each race is replayed in both orders. A chunk is stopped after it has taken its locks, in the middle
of its transaction. An operator's action is stopped after its changes and before its commit.
"""

import asyncio
from collections.abc import Coroutine
from datetime import timedelta
from typing import Any

import pytest

from awa.batch.submit import control as batch
from awa.core.errors import Conflict, DatabaseError
from tests.batch.kit import jobs_by
from tests.concurrency.runners import Leader, leading
from tests.concurrency.stage import Actor, Stage
from tests.fixtures.refusals import details

JOBS = 150
CHUNK = 100


Action = Coroutine[Any, Any, dict[str, Any]]


async def behind_a_chunk(
    stage: Stage, leader: Leader, actor: Actor, action: Action
) -> dict[str, Any]:
    """Perform an action while a chunk runs. It must wait for the chunk; returns its result."""
    async with stage.until_end() as end, leader.in_a_chunk():
        task = await end.enter_async_context(actor.blocked(action))
    return task.result()


async def before_a_step(stage: Stage, leader: Leader, actor: Actor, action: Action) -> None:
    """Perform an action after a step has chosen its operation, and before the step locks it."""
    async with stage.until_end() as end, actor.conn.transaction():
        await action
        await end.enter_async_context(leader.blocked())


async def one_behind_the_other(
    stage: Stage, first: tuple[Actor, Action], second: tuple[Actor, Action]
) -> dict[str, Any]:
    """Perform two actions at once. The second waits for the first; returns its result."""
    (one, action), (other, late_action) = first, second
    async with stage.until_end() as end, one.conn.transaction():
        await action
        task = await end.enter_async_context(other.blocked(late_action))
    return task.result()


async def all_changed(leader: Leader, jobs: int = JOBS) -> None:
    """Run everything to its end, and check that each job was changed."""
    await leader.to_end()
    assert await jobs_by(leader.conn, "priority") == {1: jobs}


async def test_pause_waits_for_the_running_chunk(stage: Stage) -> None:
    async with leading(stage) as leader:
        operation = await leader.begun()
        ada = await stage.actor()
        pause = await behind_a_chunk(stage, leader, ada, batch.pause(ada.conn, operation["id"]))
        assert (pause["state"], pause["processed"]) == ("paused", CHUNK)
        assert not await leader.runner.step()
        assert (await leader.sums(operation))["processed"] == CHUNK
        await batch.resume(ada.conn, operation["id"])
        await all_changed(leader)


async def test_chunk_that_waited_for_a_pause_does_not_run(stage: Stage) -> None:
    async with leading(stage) as leader:
        operation = await leader.begun()
        ada = await stage.actor()
        await before_a_step(stage, leader, ada, batch.pause(ada.conn, operation["id"]))
        paused = await leader.sums(operation)
        assert (paused["state"], paused["processed"]) == ("paused", 0)
        await batch.resume(ada.conn, operation["id"])
        await all_changed(leader)


@pytest.mark.parametrize("state", ["pending", "scanning"])
async def test_scan_that_waited_for_a_pause_does_not_run(stage: Stage, state: str) -> None:
    async with leading(stage) as leader:
        operation = await leader.begun(state=state)
        ada = await stage.actor()
        await before_a_step(stage, leader, ada, batch.pause(ada.conn, operation["id"]))
        paused = await leader.sums(operation)
        assert (paused["state"], paused["paused_from"]) == ("paused", state)
        assert (paused["total_matched"], paused["cursor"]) == (
            operation["total_matched"],
            operation["cursor"],
        )
        await batch.resume(ada.conn, operation["id"])
        await all_changed(leader)


async def test_pause_during_the_last_chunk_is_rejected(stage: Stage) -> None:
    async with leading(stage) as leader:
        operation = await leader.begun(jobs=50)
        ada = await stage.actor()
        with pytest.raises(Conflict, check=details(state="completed", wanted="paused")):
            await behind_a_chunk(stage, leader, ada, batch.pause(ada.conn, operation["id"]))
        ended = await leader.sums(operation)
        assert (ended["state"], ended["processed"]) == ("completed", 50)


async def test_operation_paused_before_its_last_chunk_does_not_complete(stage: Stage) -> None:
    async with leading(stage) as leader:
        operation = await leader.begun(jobs=50)
        ada = await stage.actor()
        await before_a_step(stage, leader, ada, batch.pause(ada.conn, operation["id"]))
        assert (await leader.sums(operation))["state"] == "paused"
        await batch.resume(ada.conn, operation["id"])
        await all_changed(leader, 50)
        assert (await leader.sums(operation))["state"] == "completed"


async def test_operation_that_is_being_paused_can_be_cancelled(stage: Stage) -> None:
    async with leading(stage) as leader:
        operation = await leader.begun()
        ada, bob = await stage.actors(2)
        cancel = await one_behind_the_other(
            stage,
            (ada, batch.pause(ada.conn, operation["id"])),
            (bob, batch.cancel(bob.conn, operation["id"])),
        )
        assert cancel["state"] == "cancelled", "at once, because none of its chunks runs"
        await leader.to_end()
        assert await jobs_by(leader.conn, "priority") == {2: JOBS}


async def test_operation_that_is_being_cancelled_cannot_be_paused(stage: Stage) -> None:
    async with leading(stage) as leader:
        operation = await leader.begun()
        ada, bob = await stage.actors(2)
        with pytest.raises(Conflict, check=details(state="cancelling", wanted="paused")):
            await one_behind_the_other(
                stage,
                (ada, batch.cancel(ada.conn, operation["id"])),
                (bob, batch.pause(bob.conn, operation["id"])),
            )
        await leader.to_end()
        assert (await leader.sums(operation))["state"] == "cancelled"


async def test_operation_that_is_being_resumed_can_be_cancelled(stage: Stage) -> None:
    async with leading(stage) as leader:
        operation = await leader.begun()
        ada, bob = await stage.actors(2)
        await batch.pause(ada.conn, operation["id"])
        cancel = await one_behind_the_other(
            stage,
            (ada, batch.resume(ada.conn, operation["id"])),
            (bob, batch.cancel(bob.conn, operation["id"])),
        )
        assert cancel["state"] == "cancelling", "it runs again, so the runner ends it"
        await leader.to_end()
        assert (await leader.sums(operation))["state"] == "cancelled"


async def test_operation_cancelled_while_paused_cannot_be_resumed(stage: Stage) -> None:
    async with leading(stage) as leader:
        operation = await leader.begun()
        ada, bob = await stage.actors(2)
        await batch.pause(ada.conn, operation["id"])
        with pytest.raises(Conflict, check=details(state="cancelled", wanted="running")):
            await one_behind_the_other(
                stage,
                (ada, batch.cancel(ada.conn, operation["id"])),
                (bob, batch.resume(bob.conn, operation["id"])),
            )
        assert not await leader.runner.step()
        assert (await leader.sums(operation))["processed"] == 0


async def test_second_of_two_concurrent_pauses_is_rejected(stage: Stage) -> None:
    async with leading(stage) as leader:
        operation = await leader.begun()
        ada, bob = await stage.actors(2)
        with pytest.raises(Conflict, check=details(state="paused", wanted="paused")):
            await one_behind_the_other(
                stage,
                (ada, batch.pause(ada.conn, operation["id"], actor="ada")),
                (bob, batch.pause(bob.conn, operation["id"], actor="bob")),
            )
        paused = await leader.sums(operation)
        assert (paused["paused_by"], paused["paused_from"]) == ("ada", "running")


async def test_pause_takes_effect_if_the_leader_dies_in_a_chunk(stage: Stage) -> None:
    async with leading(stage) as leader:
        operation = await leader.begun()
        ada = await stage.actor()
        async with stage.until_end() as end, leader.in_a_chunk() as pid:
            pausing = batch.pause(ada.conn, operation["id"])
            pause = await end.enter_async_context(ada.blocked(pausing))
            await leader.conn.execute("SELECT pg_terminate_backend(%s)", [pid])
        assert isinstance(leader.last[0], DatabaseError)
        assert (pause.result()["state"], pause.result()["processed"]) == ("paused", 0)
    async with leading(stage) as successor:
        assert not await successor.runner.step()
        assert (await successor.sums(operation))["paused_from"] == "running"
        await batch.resume(successor.conn, operation["id"])
        await all_changed(successor)


async def test_operation_stays_paused_under_the_next_leader(stage: Stage) -> None:
    async with leading(stage) as leader:
        operation = await leader.begun()
        assert await leader.runner.step()
        paused = await batch.pause(leader.conn, operation["id"])
    async with leading(stage) as successor:
        assert not await successor.runner.step()
        assert await successor.sums(operation) == paused
        resumed = await batch.resume(successor.conn, operation["id"])
        assert (resumed["state"], resumed["processed"]) == ("running", CHUNK)
        await all_changed(successor)


async def test_hold_waits_for_the_running_chunk(stage: Stage) -> None:
    async with leading(stage) as leader:
        operation = await leader.begun()
        ada = await stage.actor()
        held = await behind_a_chunk(stage, leader, ada, batch.hold_all(ada.conn))
        assert held["held"]
        assert (await leader.sums(operation))["processed"] == CHUNK
        assert not await leader.runner.step()
        await batch.release_all(ada.conn)
        await all_changed(leader)


async def test_chunk_that_waited_for_a_hold_does_not_run(stage: Stage) -> None:
    async with leading(stage) as leader:
        operation = await leader.begun()
        ada = await stage.actor()
        await before_a_step(stage, leader, ada, batch.hold_all(ada.conn))
        assert (await leader.sums(operation))["processed"] == 0
        assert (await leader.sums(operation))["state"] == "running"
        await batch.release_all(ada.conn)
        await all_changed(leader)


async def test_second_of_two_concurrent_holds_is_rejected(stage: Stage) -> None:
    ada, bob = await stage.actors(2)
    with pytest.raises(Conflict, check=details(held_by="ada")):
        await one_behind_the_other(
            stage,
            (ada, batch.hold_all(ada.conn, actor="ada")),
            (bob, batch.hold_all(bob.conn, actor="bob")),
        )
    assert (await batch.present_hold(ada.conn))["held_by"] == "ada"


async def test_leader_does_not_run_paused_operations(stage: Stage) -> None:
    async with leading(stage) as leader:
        operation = await leader.begun()
        await batch.pause(leader.conn, operation["id"])
        assert not await leader.runner.step()


async def test_chunk_waits_until_its_rate_limit_allows_it(stage: Stage) -> None:
    async with leading(stage) as leader:
        operation = await leader.begun(max_rows_per_second=7)
        assert await leader.runner.step()
        first = await leader.sums(operation)
        assert first["processed"] == 7
        assert first["paced_until"] is not None
        just_before = first["paced_until"] - timedelta(milliseconds=1)
        assert not await leader.runner.step(now=just_before)
        await batch.pause(leader.conn, operation["id"])
        await batch.resume(leader.conn, operation["id"])
        assert not await leader.runner.step(now=just_before), "pausing doesn't shorten the wait"
        assert await leader.runner.step(now=first["paced_until"])
        assert (await leader.sums(operation))["processed"] == 14


async def test_session_that_waits_for_a_chunk_slows_the_operation_down(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("awa.batch.run.dispatch_guard.CHECK_INTERVAL_S", 0.0)
    async with leading(stage, guard_lock_wait_ms=0.001) as leader:
        operation = await leader.begun(jobs=400)
        ada = await stage.actor()
        async with stage.until_end() as end, leader.in_a_chunk():
            locking = ada.conn.execute("SELECT FROM awa.ready_entries FOR UPDATE")
            await end.enter_async_context(ada.blocked(locking))
        await leader.runner.guarded_step(asyncio.Event())
        assert (await leader.sums(operation))["throttle"]["signal"] == "lock_wait"
