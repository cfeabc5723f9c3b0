"""Decide what happens whenever all branches of a replay are parked, and run its inline steps."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from contextvars import copy_context
from typing import TYPE_CHECKING, Any, Final, Protocol

from awa.workflows.errors import Stopped
from awa.workflows.journal import Entry, Journal

if TYPE_CHECKING:
    from awa.workflows.replay import Replay
    from awa.workflows.steps import Step

RUNNING_MAX_STEPS: Final = 100
RUNNING_MAX_TRANSACTIONS: Final = 2  # each holds a connection of the pool
# While steps run, other branches learn of children and signals at intervals that grow.
RELOAD_FIRST_S: Final = 0.1
RELOAD_MAX_S: Final = 2.0


class Host(Protocol):
    """The attempt in which a replay runs."""

    verifies: bool
    """Replay after every step."""
    holds_timers: bool
    """Children have started that a test has to run before it skips time."""

    async def load(self) -> Journal: ...

    async def record(self, entries: Sequence[Entry]) -> None: ...

    async def run_step(
        self, entry: Entry, step: Step[Any], call: Callable[..., Awaitable[None]]
    ) -> None: ...

    async def call_in_thread(self, function: Callable[[], Any]) -> Any: ...


class Runner:
    """The main loop of a replay."""

    def __init__(self, replay: Replay) -> None:
        self.steps: dict[Step[Any], None] = {}  # that wait for their start
        self._replay = replay
        self._running: dict[asyncio.Task[None], Step[Any]] = {}
        self._reload_s = RELOAD_FIRST_S
        self._reload_at_s = 0.0

    async def run(self) -> None:
        """Run the branches until the function has ended or has to wait, or the replay stops."""
        replay = self._replay
        with suppress(Stopped):
            while True:
                await replay.branches.run()
                if replay.outcome or replay.branches.root.has_ended or not await self._advance():
                    break
        # What has begun is recorded, so that it doesn't run again.
        while self._running:
            await replay.branches.guarded(asyncio.wait(self._running))
            self._collect()

    async def _advance(self) -> bool:
        """Take the next step towards an event. Returns False if the workflow has to wait."""
        replay, events = self._replay, self._replay.events
        if events.has_recorded and await events.deliver_recorded(self._unfinished()):
            return True
        if events.has_recorded or not (
            events.deliver_timeout() or events.deliver_due(replay.clock())
        ):
            if replay.new or self.steps:
                await replay.probe(step.new_entry() for step in self.steps)
            if replay.host is not None and (self.steps or self._running):
                await replay.branches.guarded(self._work(replay.host))
                return True
            return await self._skip_time() or await self._wait_for_locks()
        return True

    def _unfinished(self) -> Any:
        return iter([*self.steps, *self._running.values()])

    async def _skip_time(self) -> bool:
        """Deliver a timer that a test has declared expired."""
        replay = self._replay
        if (replay.host is not None and replay.host.holds_timers) or any(
            entry.jobs for entry in replay.new.values()
        ):
            return False
        return replay.events.deliver_due(replay.due_s)

    async def _wait_for_locks(self) -> bool:
        """Wait if all branches wait for locks or the like, which other jobs may hold."""
        branches = self._replay.branches
        if self._replay.events.parked or not branches.lines or self._replay.host is None:
            return False
        await branches.guarded(self._work(self._replay.host))
        return True

    async def _work(self, host: Host) -> None:
        """Record all entries, because effects may depend on them, and let steps run."""
        replay = self._replay
        replay.add_round()
        if entries := list(replay.new.values()):
            for entry in entries:
                entry.is_kept = True
            await host.record(entries)
            for entry in entries:
                del replay.new[entry.key]
        if len(replay.branches.open) == 1 and not self._running and self.steps:
            step, _ = self.steps.popitem()
            try:
                await step.run(replay, host)
            except asyncio.CancelledError:
                self.steps[step] = None
                raise
            self._note_end(step)
        else:
            self._start(host)
            await self._wait(host)

    def _start(self, host: Host) -> None:
        transactions = sum(step.takes_transaction for step in self._running.values())
        while self.steps and len(self._running) < RUNNING_MAX_STEPS:
            step = next(iter(self.steps))
            transactions += step.takes_transaction
            if step.takes_transaction and transactions > RUNNING_MAX_TRANSACTIONS:
                return
            del self.steps[step]
            context = step.waiters[0].context
            work = step.run(self._replay, host)
            task = asyncio.create_task(work, context=context.copy() if context else copy_context())
            self._running[task] = step

    async def _wait(self, host: Host) -> None:
        """Wait for a step, a lock or a timer, and look for events from outside."""
        replay, events = self._replay, self._replay.events
        now_s = replay.clock()
        self._reload_at_s = self._reload_at_s or now_s + self._reload_s
        looks_outside = len(events.parked) > len(self.steps) + len(self._running)
        times = [self._reload_at_s if looks_outside else None]
        times.append(None if events.has_recorded else events.next_due_s)
        until_s = min((time_s for time_s in times if time_s is not None), default=None)
        await asyncio.wait(
            [*self._running, *(line[0].awaited for line in replay.branches.lines.values())],
            timeout=None if until_s is None else max(until_s - now_s, 0),
            return_when=asyncio.FIRST_COMPLETED,
        )
        self._collect()
        if looks_outside and replay.clock() >= self._reload_at_s and not replay.outcome:
            replay.journal.refresh(await host.load())
            self._reload_s, self._reload_at_s = min(self._reload_s * 2, RELOAD_MAX_S), 0.0
            for wait in events.parked:
                events.reconsider(wait)

    def _collect(self) -> None:
        for task in [task for task in self._running if task.done()]:
            step = self._running.pop(task)
            if not task.cancelled():
                task.result()
                self._note_end(step)
            elif not task.cancelling():
                self._replay.note_stop(asyncio.CancelledError(f"raised by step {step.key}"))

    def _note_end(self, step: Step[Any]) -> None:
        replay = self._replay
        is_busy = self._running or replay.events.has_recorded
        if replay.host is not None and replay.host.verifies and not is_busy:
            replay.note_stop(None)
        elif replay.outcome is None and step.waiters:
            replay.events.note_step(step)

    def leave(self, step: Step[Any]) -> None:
        """Cancel a step for which no branch waits any more."""
        self.steps.pop(step, None)
        for task, running in self._running.items():
            if running is step:
                task.cancel()

    async def cancel(self) -> None:
        """Cancel the steps, because the attempt is cancelled."""
        for task in self._running:
            task.cancel()
        if self._running:
            await asyncio.wait(self._running)
