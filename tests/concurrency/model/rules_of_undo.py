"""Actions of operators who undo moves.

A job is restored only if it is still as the operation left it.

The model counts how often each job's position has changed: a job that was claimed, moved or retried
has a new one.
"""

from dataclasses import dataclass
from typing import Any
from uuid import UUID

import hypothesis.strategies as st
from hypothesis.stateful import precondition, rule
from psycopg.types.json import Jsonb

from awa.core.engine.change import Waiting
from tests.concurrency.model.machine import SharedSessions
from tests.concurrency.model.reference import QUEUES
from tests.concurrency.model.rules_of_keys import UniqueKeyRules
from tests.concurrency.model.rules_of_operators import picks_

OPERATION = UUID(int=1)
ELSEWHERE = "gamma"
FORGET = "DELETE FROM awa.batch_operations"
BEGIN = (
    "INSERT INTO awa.batch_operations (id, op_kind, filter, spec) VALUES (%s, 'move_queue', "
    "'{}', '{}') ON CONFLICT DO NOTHING"
)
RELOCATE = (
    "SELECT r.* FROM awa.relocate(%s::bigint[], %s::int[], %s::bigint[], %s::smallint[], "
    "%s::text, %s::int) r"
)
PUT_BACK = (
    "SELECT r.* FROM awa.undo_changes(%s, %s::bigint[], %s::int[], %s::bigint[], %s::smallint[]) r"
)
KEEP = """
    INSERT INTO awa.batch_operation_blocks AS i (operation_id, first_id, state, before, lane_id,
        lane_seq, slot, attempt)
    VALUES (%s, %s, 'processed', %s, %s, %s, %s, %s)
    ON CONFLICT (operation_id, first_id) DO UPDATE
       SET before = excluded.before, lane_id = excluded.lane_id, lane_seq = excluded.lane_seq,
           slot = excluded.slot,
           attempt = excluded.attempt
"""


@dataclass(frozen=True)
class Left:
    """The state in which an operation left a job, and the values before it."""

    queue: str
    priority: int
    attempt: int
    position: int | None
    times: int
    replacements: int
    before: tuple[str | None, int | None]


class UndoRules(UniqueKeyRules):
    """Rules for operations that record items, and for their undo."""

    def __init__(self, sessions_: SharedSessions) -> None:
        super().__init__(sessions_)
        self.left: dict[int, Left] = {}

    @rule(
        picks=picks_,
        queue=st.sampled_from([None, *QUEUES]),
        priority=st.sampled_from([None, 1, 2]),
        then=st.sampled_from(["nothing", "undo", "promote", "there and back", "there"]),
    )
    def operate(self, picks: list[int], queue: str | None, priority: int | None, then: str) -> None:
        """Run one chunk of a move that records its items.

        Perform another action, then undo the chunk.
        """
        ids = self.pick(picks)
        self.run(self._operate(ids, queue, priority))
        left = [id_ for id_ in ids if id_ in self.left]
        if then == "nothing" or not left:
            return
        if then == "promote":
            self.promote(100)
        if then.startswith("there"):
            self.run(self._move(self.movers[1], left[:1], ELSEWHERE, None))
        if then == "there and back":
            self.run(self._move(self.movers[1], left[:1], self.left[left[0]].queue, None))
        self._undo_some(left)

    async def _operate(self, ids: list[int], queue: str | None, priority: int | None) -> None:
        conn, mover = self.operator.conn, self.movers[1]
        found = self.waiting(ids) - self.held_by_others()
        if not self.left:
            await conn.execute(FORGET)
        await conn.execute(BEGIN, [OPERATION])
        async with conn.transaction():
            locked = await self.operator.lock(ids)
            cursor = await conn.execute(RELOCATE, [*_arrays(locked), queue, priority])
            results = await cursor.fetchall()
            for job_id, outcome, _, before, _, *place in results:
                if outcome == "moved":
                    await conn.execute(KEEP, [OPERATION, job_id, Jsonb(before), *place])
        kept = self.move_keys(mover, found, queue)
        for job_id, outcome, _, before, _, _, position, _, _ in results:
            if job_id in kept:
                assert outcome == kept[job_id]
                continue
            job = self.model.jobs[job_id]
            had = (job.queue, job.priority)
            assert outcome == self.model.move(job_id, queue, priority)
            if outcome == "moved":
                now = _place(job)
                old = (
                    had[0] if had[0] != now[0] else None,
                    had[1] if had[1] != now[1] else None,
                )
                assert (before.get("queue"), before.get("priority")) == old
                self.left[job_id] = Left(
                    *now, job.attempt, position, job.times, job.replacements, old
                )
        assert {result[0] for result in results} == found

    @precondition(lambda self: self.left)
    @rule(picks=picks_)
    def undo(self, picks: list[int]) -> None:
        """Run one chunk of the undo, for jobs that had the same values before."""
        known = sorted(self.left, reverse=True)
        ids = sorted({known[pick % len(known)] for pick in picks} & self.model.jobs.keys())
        if ids:
            self._undo_some(ids)

    def _undo_some(self, ids: list[int]) -> None:
        first = self.left[ids[0]].before
        self.run(self._undo([id_ for id_ in ids if self.left[id_].before == first]))

    async def _undo(self, ids: list[int]) -> None:
        conn, mover = self.operator.conn, self.movers[1]
        found = self.waiting(ids) - self.held_by_others()
        wanted_back = {id_ for id_ in found if await self._is_wanted_back(id_)}
        async with conn.transaction():
            locked = await self.operator.lock(ids)
            cursor = await conn.execute(PUT_BACK, [OPERATION, *_arrays(locked)])
            results = {row[0]: row[1] for row in await cursor.fetchall()}
        expected = {id_: None if id_ in wanted_back else self._why_not(id_) for id_ in found}
        going = {id_ for id_ in found if expected[id_] is None}
        queue, priority = self.left[ids[0]].before
        kept = self.move_keys(mover, going, queue)
        moved = {id_: self.model.move(id_, queue, priority) for id_ in going - kept.keys()}
        stays = {id_: why for id_, why in expected.items() if why is not None}
        assert results == stays | moved | kept

    async def _is_wanted_back(self, job_id: int) -> bool:
        """Return whether the job was only moved, and a replacement has named its old queue."""
        job, left = self.model.jobs[job_id], self.left[job_id]
        if job.replacements == left.replacements or job.queue != left.queue or not left.before[0]:
            return False
        metadata = (await self.operator.job(job_id))["metadata"]
        return left.before == (metadata.get("_awa_original_queue"), None)

    def _why_not(self, job_id: int) -> str | None:
        """Return the reason why a job is not restored."""
        job, left = self.model.jobs[job_id], self.left[job_id]
        if job.state == "waiting_external":
            return job.state
        if _place(job) != (left.queue, left.priority):
            return "moved_away"
        if job.replacements != left.replacements:
            return "changed_since"
        if left.position is None:
            return None if job.attempt == left.attempt else "changed_since"
        return None if job.times == left.times else "changed_since"


def _place(job: Any) -> tuple[str, int]:
    return job.queue, job.priority


def _arrays(locked: list[Waiting]) -> list[list[Any]]:
    """Return the locked jobs as arrays for the statement."""
    return [
        [one.job_id for one in locked],
        [one.lane_id for one in locked],
        [one.lane_seq for one in locked],
        [one.slot for one in locked],
    ]
