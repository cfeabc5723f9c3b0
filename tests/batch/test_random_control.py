"""Random control of two operations: the accounting holds at every commit.

Two operations change the same jobs. Meanwhile leaders come and go, workers take jobs away, and an
operator pauses, resumes, changes and cancels at random. The expected result of each action follows
from the table of allowed state changes.
"""

import random
from datetime import UTC, datetime
from typing import Any

import pytest

from awa.batch.operation import FINAL_OPERATION_STATES, OPERATION_MOVES, OperationState
from awa.batch.request.records import read as batch_read
from awa.batch.submit import control as batch
from awa.batch.submit.submit import submit
from awa.core.db.pool import Pool
from awa.core.errors import Conflict
from tests.batch.kit import (
    LATER,
    Conn,
    Row,
    add_jobs,
    add_scheduled,
    check_sums,
    claim_jobs,
    new_runner,
    run_to_end,
    value,
)

ACTIONS = ["step"] * 8 + ["pause", "pause", "resume", "resume", "resume"]
ACTIONS += ["change", "hold", "release", "release", "claim", "leader", "cancel"]
LENGTH = 120
STANDING_STILL = FINAL_OPERATION_STATES | {OperationState.PAUSED}
COUNTS = ("state", "total_matched", "processed", "skipped", "errored", "cursor", "paused_from")


class Walk:
    """One random sequence of actions, with the expected state."""

    def __init__(self, conn: Conn, pool: Pool, seed: int) -> None:
        self.conn, self.pool = conn, pool
        self.rng = random.Random(seed)
        self.held = False

    async def begin(self) -> None:
        """Create jobs, two operations over them, and a leader."""
        await add_jobs(self.conn, 240, queue="a")
        await add_scheduled(self.conn, 60, queue="a")
        first = await submit(self.conn, "move_queue", {"queue": "a"}, {"queue": "b"})
        second = await submit(self.conn, "set_priority", {"kind": "work"}, {"priority": 1})
        self.ids = [first["id"], second["id"]]
        self.runner = await new_runner(self.conn, self.pool)

    async def operations(self) -> list[Row]:
        """Return both operations after checking their accounting."""
        return [await check_sums(self.conn, operation_id) for operation_id in self.ids]

    async def do(self, action: str) -> None:
        """Perform one action and check its result."""
        before = await self.operations()
        which = self.rng.randrange(2)
        match action:
            case "step":
                await self._step(before)
            case "leader":
                self.runner = await new_runner(self.conn, self.pool)
            case "claim":
                await claim_jobs(self.conn, self.rng.choice("ab"), self.rng.randrange(1, 20))
            case "hold" | "release":
                await self._turn(hold=action == "hold")
            case "change":
                await self._change(before[which])
            case _:
                await self._control(action, before[which])

    async def _step(self, before: list[Row]) -> None:
        """Run a step. Held, paused and ended operations don't change, cancelled ones end."""
        await self.runner.step(now=datetime.now(UTC) + LATER)
        for old, new in zip(before, await self.operations(), strict=True):
            is_stopped = old["state"] in STANDING_STILL or (
                self.held and old["state"] != OperationState.CANCELLING
            )
            if is_stopped:
                assert {name: new[name] for name in COUNTS} == {name: old[name] for name in COUNTS}
            moved = (OperationState(old["state"]), OperationState(new["state"]))
            assert moved[0] is moved[1] or moved in OPERATION_MOVES

    async def _turn(self, *, hold: bool) -> None:
        action = batch.hold_all if hold else batch.release_all
        if hold is self.held:
            with pytest.raises(Conflict):
                await action(self.conn)
            return
        await action(self.conn)
        self.held = hold

    async def _change(self, before: Row) -> None:
        rate = self.rng.choice([None, 1, 30, 5_000])
        changes = {"max_rows_per_second": rate, "priority": self.rng.randrange(1, 5)}
        if before["state"] in {*FINAL_OPERATION_STATES, "cancelling"}:
            with pytest.raises(Conflict):
                await batch.change(self.conn, before["id"], changes)
            return
        after = await batch.change(self.conn, before["id"], changes)
        assert {name: after[name] for name in changes} == changes
        assert {name: after[name] for name in COUNTS} == {name: before[name] for name in COUNTS}

    async def _control(self, action: str, before: Row) -> None:
        wanted = _after(action, before)
        act: Any = {"pause": batch.pause, "resume": batch.resume, "cancel": batch.cancel}
        if wanted is None:
            with pytest.raises(Conflict) as refused:
                await act[action](self.conn, before["id"])
            assert refused.value.details is not None
            assert refused.value.details["state"] == before["state"]
            return
        after = await act[action](self.conn, before["id"])
        assert after["state"] == wanted
        kept = [name for name in COUNTS if name not in {"state", "paused_from"}]
        assert {name: after[name] for name in kept} == {name: before[name] for name in kept}

    async def end(self) -> list[Row]:
        """Release and resume everything, and run it to the end."""
        if self.held:
            await self._turn(hold=False)
        for row in await self.operations():
            if row["state"] == "paused":
                await batch.resume(self.conn, row["id"])
        await run_to_end(await new_runner(self.conn, self.pool))
        return await self.operations()


def _after(action: str, before: Row) -> str | None:
    """Return the state that an action leads to; None if it must be rejected."""
    state = before["state"]
    if action == "resume":
        return str(before["paused_from"]) if state == "paused" else None
    if action == "pause":
        return "paused" if state in {"pending", "scanning", "running"} else None
    if state in {"pending", "paused"}:
        return "cancelled"
    return "cancelling" if state in {"scanning", "running"} else None


@pytest.mark.sample(2)
@pytest.mark.parametrize("seed", range(6))
async def test_accounting_holds_for_randomly_controlled_operations(
    conn: Conn, pool: Pool, seed: int
) -> None:
    walk = Walk(conn, pool, seed)
    await walk.begin()
    # Some sequences contain no cancel, so that their operations complete.
    actions = [action for action in ACTIONS if action != "cancel" or seed % 2]
    for _ in range(LENGTH):
        await walk.do(walk.rng.choice(actions))
    ended = await walk.end()
    for row in ended:
        assert row["state"] in {"completed", "cancelled"}
        if row["state"] == "completed":
            assert row["pending"] == 0
        events = await batch_read.events(conn, row["id"])
        moves = [(e["from_state"], e["to_state"]) for e in events[1:] if not e["changes"]]
        assert all(
            (OperationState(old), OperationState(new)) in OPERATION_MOVES for old, new in moves
        )
        assert [old for old, _ in moves[1:]] == [new for _, new in moves[:-1]], "no gap"
    # Each job exists once, in whatever queue.
    assert await value(conn, "SELECT count(DISTINCT id) FROM awa.jobs") == 300
    assert await value(conn, "SELECT count(*) FROM awa.jobs") == 300
