"""Actions of handlers that wait for callbacks, and of callers that resolve them."""

from itertools import pairwise

import hypothesis.strategies as st
from hypothesis.stateful import rule

from awa.callbacks.service import Resolution
from awa.core.engine.working.finish import Ending, finish
from tests.concurrency.model.keys import Moving
from tests.concurrency.model.reference import Attempt, Callback
from tests.concurrency.model.rules_of_workers import WorkerRules
from tests.fixtures.engine import World

RESPONSES: list[Resolution] = [
    "complete",
    "complete",
    "fail",
    "retry",
    "resume",
    "resume",
    "heartbeat",
]


WAITS = "waiting_external"


class CallbackRules(WorkerRules):
    """Rules for callbacks."""

    @rule(pick=st.integers(0, 8))
    def register(self, pick: int) -> None:
        """Register a callback for a running attempt."""
        if attempt := self._running(pick):
            self.run(self._register(attempt))

    @rule(pick=st.integers(0, 8), foreign=st.sampled_from([False] * 6 + [True]))
    def wait(self, pick: int, foreign: bool) -> None:
        """End an attempt to wait for its own callback, or try to wait for another one's."""
        if attempt := self._running(pick):
            self.run(self._wait(attempt, foreign=foreign))

    @rule(
        pick=st.integers(0, 8),
        response=st.sampled_from(RESPONSES),
        in_time=st.sampled_from([True, True, False]),
    )
    def respond(self, pick: int, response: Resolution, in_time: bool) -> None:
        """Resolve a callback: in time, too early, too late or twice."""
        known = self.model.callbacks[::-1]
        known = [callback for callback in known if callback.waits or not in_time]
        if known:
            self.run(self._respond(known[pick % len(known)], response))

    @rule(over=st.sampled_from([True, False, False]))
    def time_out(self, over: bool) -> None:
        """Let callbacks time out, except those whose jobs are locked; or check too early."""
        self.run(self._time_out() if over else self._nothing_is_due())

    def _running(self, pick: int) -> Attempt | None:
        running = list(self.model.running().values())[::-1]
        return running[pick % len(running)] if running else None

    async def _register(self, attempt: Attempt) -> Callback:
        worker = World(self.operator.conn, attempt.runtime_id)
        callback = Callback(await worker.register(attempt.claimed, 600.0), attempt)
        self.model.callbacks.append(callback)
        return callback

    async def _wait(self, attempt: Attempt, *, foreign: bool) -> None:
        mine = [c for c in self.model.callbacks if (c.attempt is attempt) is not foreign]
        callback = mine[-1] if mine else await self._register(attempt)
        claimed = attempt.claimed
        ending = Ending(
            claimed.lane_id, claimed.claim_no, claimed.lane_seq, "waiting", 60.0,
            callback_id=callback.id,
        )  # fmt: skip
        results = await finish(self.operator.conn, attempt.runtime_id, [ending])
        state = self.model.wait(attempt, callback)
        assert results == {claimed.lane_seq: state}
        # An attempt whose callback is already resolved skips the state waiting_external.
        steps = ["running", state] if callback.attempt is not attempt else ["running", WAITS, state]
        for left, entered in pairwise(steps):
            self.keys.follow([self._moving(attempt.job_id, left, entered)])

    def _moving(self, job_id: int, left: str, entered: str) -> Moving:
        return Moving(job_id, self.model.jobs[job_id].queue, left, entered)

    async def _respond(self, callback: Callback, response: Resolution) -> None:
        if callback.waits and callback.attempt.job_id in self.held_by_others():
            return  # the statement would wait for that transaction
        resolution = await self.operator.respond(callback.id, response)
        assert resolution.outcome == self.model.respond(callback, response)
        if resolution.outcome == "applied":
            state = self.model.jobs[callback.attempt.job_id].state
            assert resolution.job_state == state
            self.keys.follow([self._moving(callback.attempt.job_id, WAITS, state)])

    async def _nothing_is_due(self) -> None:
        assert await self.operator.time_out() == 0

    async def _time_out(self) -> None:
        held = self.held_by_others()
        due = [
            callback
            for callback in self.model.callbacks
            if callback.response is None
            and not (callback.waits and callback.attempt.job_id in held)
        ]
        assert await self.operator.time_out(await self.operator.now(later_s=3600)) == len(due)
        waited = [callback.attempt.job_id for callback in due if callback.waits]
        for callback in due:
            self.model.time_out(callback)
        self.keys.follow(
            self._moving(job_id, WAITS, self.model.jobs[job_id].state) for job_id in waited
        )
