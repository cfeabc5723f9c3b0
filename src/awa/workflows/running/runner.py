"""Drive a replay: run its branches, deliver events and run inline steps whenever all are parked,
and decide how it has ended.
"""

import asyncio
import sys
from collections.abc import Iterator
from contextlib import suppress
from contextvars import copy_context
from dataclasses import replace
from itertools import chain
from typing import Any, Final

from awa.core.context import CURRENT_REPLAY
from awa.core.errors import AwaError
from awa.core.interpreter.frames import can_read_frames
from awa.core.outcome import TerminalError
from awa.core.support.waiting import Backoff
from awa.workflows.calls.children import time_children
from awa.workflows.calls.inline import Step
from awa.workflows.errors import Continuing, Stopped, Suspended, WaitFailed, WorkflowChanged
from awa.workflows.journal import FIRST, OUTCOME, Entry
from awa.workflows.replay.branches import Branch, Group
from awa.workflows.replay.cancelled_children import wait_for_losers
from awa.workflows.replay.deadlines import EXPIRED
from awa.workflows.replay.logs import drop_repeated_lines
from awa.workflows.replay.probe import probe
from awa.workflows.replay.protocols import Host
from awa.workflows.replay.state import UNHANDLED, Replay

RUNNING_MAX_STEPS: Final = 100
RUNNING_MAX_TRANSACTIONS: Final = 2  # each holds a connection of the pool
# While steps run, other branches learn of children and signals at intervals that grow.
RELOAD_FIRST_S: Final = 0.1
RELOAD_MAX_S: Final = 2.0


async def run_replay(replay: Replay) -> Replay:
    """Run the function of a workflow, and return the replay."""
    if not can_read_frames():
        raise AwaError(
            f"Awa can't replay workflows on this version of Python: {sys.version}",
            hint="upgrade Awa, or run this worker on Python 3.14 or 3.15",
        )
    drop_repeated_lines()
    token = CURRENT_REPLAY.set(replay)
    root = replay.branches.root
    runner = _Runner(replay)
    root.body = replay.run_branch(lambda: replay.workflow.signature.call(replay.job))
    try:
        try:
            replay.check_size("its results")
            await runner.run()
        except Stopped:
            pass
        except (Exception, asyncio.CancelledError) as problem:
            replay.outcome = "stopped"
            await runner.cancel()
            await replay.branches.close(
                Stopped if isinstance(problem, Exception) else type(problem)
            )
            raise
        _conclude(replay, root)
        if replay.branches.open:
            await replay.branches.close(Suspended if replay.outcome == "waiting" else Stopped)
    finally:
        if CURRENT_REPLAY.get() is replay:  # not if the garbage collector closes it
            CURRENT_REPLAY.reset(token)
    _select_entries_to_record(replay)
    replay.events.release()
    return replay


def _conclude(replay: Replay, root: Branch) -> None:
    if replay.outcome is not None:
        return
    if not root.has_ended:
        replay.outcome = "waiting"
        replay.is_racing = isinstance(root.awaited, Group) and root.awaited.is_race
        gathers = (branch.count_gather for branch in replay.branches.open)
        if (count_gather := next(filter(None, gathers), None)) is not None:
            replay.awaited_gather = count_gather()
        for wait in replay.events.parked:
            wait.note_awaited(replay)
        if (deadline := replay.events.deadlines.first()) is not None:
            replay.wake_at(deadline.end_s)
        replay.may_give_up = deadline is not None or replay.open_races > 0
        return
    # The next attempt goes on in a block whose timeout has ended this one.
    replay.events.deadlines.limit_tries(replay, root)
    for entry in root.unhandled:
        if entry.type == EXPIRED:
            replay.new[entry.key] = replace(entry, type="handled")
    if root.error is None or isinstance(root.error, Continuing):
        replay.outcome = "returned" if root.error is None else "continued"
        replay.result = root.result if root.error is None else root.error.job
        error = replay.unreached.error(replay.unreached.suspects())
        if root.error is not None:
            error = replay.unreached.error_at_continuation(replay.journal.entries) or error
        if error is not None:
            replay.outcome = "stopped"
            replay.error = error
    else:
        replay.outcome = "raised"
        replay.error = root.error
        if isinstance(root.error, TerminalError):
            _prepare_retry(replay, root, root.error)


def _prepare_retry(replay: Replay, root: Branch, error: TerminalError) -> None:
    """Record which failures fail the workflow, and note whether a retry can help."""
    recorded = replay.journal.entries
    unhandled = {
        entry.key: entry
        for entry in root.unhandled
        if entry.key not in recorded or recorded[entry.key].type == "failed_step"
    }
    for key, entry in unhandled.items():
        if entry.type == "timeout":
            replay.new[key] = Entry(key, "timeout", value=UNHANDLED)
        elif entry.type == "failed_step" and key + OUTCOME not in recorded:
            replay.new[key + OUTCOME] = Entry(key + OUTCOME, "handled", value=UNHANDLED)
        elif entry.cancels_children:
            # Under another key, it cancels the losers of a race without keeping a retry from them.
            new_key = f"{key}{len(recorded)}"
            replay.new[new_key] = Entry(
                new_key, "handled", value="[]", function=FIRST, notes=entry.notes
            )
    if isinstance(error, WaitFailed):
        error.is_final = not unhandled


def _select_entries_to_record(replay: Replay) -> None:
    """Reduce `replay.new` to the entries that must be recorded."""
    if replay.is_dry_run:
        replay.new = {key: entry for key, entry in replay.new.items() if entry.is_kept}
    elif replay.outcome == "stopped" and (replay.error is not None or replay.is_handed_back):
        # Start nothing more. If the code doesn't match the journal, also discard its decisions.
        fits = not isinstance(replay.error, WorkflowChanged)
        replay.new = {
            key: entry
            for key, entry in replay.new.items()
            if entry.is_kept or (fits and entry.type != "children")
        }
        if fits:
            replay.add_round()
    elif replay.new or replay.outcome not in ("returned", "continued"):
        replay.add_round()


class _Runner:
    """The main loop of a replay."""

    def __init__(self, replay: Replay) -> None:
        self._replay = replay
        self._reload = Backoff(RELOAD_FIRST_S, RELOAD_MAX_S)
        self._reload_at_s = 0.0

    async def run(self) -> None:
        """Run the branches until the function has ended or has to wait, or the replay stops."""
        replay = self._replay
        with suppress(Stopped):
            while True:
                await replay.branches.run()
                if replay.outcome or replay.branches.root.has_ended or not await self._advance():
                    break
        if replay.up_to_losers and replay.outcome is None:
            await replay.branches.guarded(wait_for_losers(replay))
        # Wait for the running steps, so that they are recorded and don't run again.
        while replay.running:
            if replay.is_handed_back and replay.host is not None:
                await replay.branches.guarded(self._finish_step(replay.host))
            else:
                await replay.branches.guarded(self._outlast_steps())
            self._collect()

    async def _finish_step(self, host: Host) -> None:
        """Wait for one more step in a stopping worker. Finished steps are recorded first, because
        the shutdown may cancel the attempt.
        """
        replay = self._replay
        running = set(replay.running.values())
        expired = replay.branches.expired
        for branch, timeout in list(expired):
            if running.isdisjoint(branch.waits()):  # it is late only because the replay has stopped
                expired.remove((branch, timeout))
        while replay.events.deliver_timeout():
            pass
        await replay.record_entries(host, [entry for entry in replay.new.values() if entry.is_kept])
        await asyncio.wait(replay.running, return_when=asyncio.FIRST_COMPLETED)

    async def _outlast_steps(self) -> None:
        """Wait for the running steps. After a stop for losers, those are cancelled meanwhile, and
        timeouts still interrupt the steps.
        """
        replay = self._replay
        is_restart = replay.outcome == "stopped" and replay.error is None
        if replay.has_losers and is_restart and replay.host and not replay.is_dry_run:
            while replay.events.deliver_timeout():
                pass
            await replay.record(replay.host)
        await asyncio.wait(replay.running)

    async def _advance(self) -> bool:
        """Take the next step towards an event. Returns False if the workflow has to wait."""
        replay = self._replay
        events = self._replay.events
        if replay.branches.cancellation is not None:
            replay.branches.explain_cancellation()
        if events.has_recorded and await events.deliver_recorded(self._unfinished()):
            return True
        if replay.untimed and replay.host is not None and events.has_several_due(replay.clock()):
            await replay.branches.guarded(time_children(replay, replay.host))
        if events.holds_new(self._unfinished()) or not (
            events.deliver_timeout() or await events.deliver_due(replay.clock())
        ):
            if replay.host is not None and (replay.new or replay.steps):
                await probe(replay)
            if replay.host is not None and (replay.steps or replay.running):
                await replay.branches.guarded(self._work(replay.host))
                return True
            return await self._skip_time() or await self._wait_for_locks()
        return True

    def _unfinished(self) -> Iterator[Step[Any]]:
        return chain(self._replay.steps, self._replay.running.values())

    async def _skip_time(self) -> bool:
        """Deliver a timer that a test has declared expired, or a timeout of an earlier replay."""
        replay = self._replay
        until_s = self._replay.clock()
        holds_timers = replay.host is not None and replay.host.holds_timers
        if not holds_timers and not any(e.jobs for e in replay.new.values()):
            until_s = max(until_s, replay.due_s)
        if waits_long := replay.host is not None and bool(replay.events.parked):
            replay.events.record_deadlines()
        return await replay.events.deliver_due(until_s, is_idle=waits_long)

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
        await replay.record(host)
        replay.events.deadlines.schedule(replay)
        if len(replay.branches.open) == 1 and not replay.running and replay.steps:
            step = next(iter(replay.steps))
            await step.run(replay, host)
            del replay.steps[step]
            self._note_end(step)
        else:
            self._start(host)
            await self._wait(host)

    def _start(self, host: Host) -> None:
        transactions = sum(step.takes_transaction for step in self._replay.running.values())
        while self._replay.steps and len(self._replay.running) < RUNNING_MAX_STEPS:
            step = next(iter(self._replay.steps))
            transactions += step.takes_transaction
            if step.takes_transaction and transactions > RUNNING_MAX_TRANSACTIONS:
                return
            del self._replay.steps[step]
            context = step.waiters[0].context
            work = step.run(self._replay, host)
            task = asyncio.create_task(work, context=context.copy() if context else copy_context())
            self._replay.running[task] = step

    async def _wait(self, host: Host) -> None:
        """Wait for a step, a lock or a timer, and look for events from outside."""
        replay = self._replay
        events = self._replay.events
        now_s = replay.clock()
        self._reload_at_s = self._reload_at_s or now_s + self._reload.advance()
        must_reload = len(events.parked) > len(replay.steps) + len(replay.running)
        times = [self._reload_at_s if must_reload else None]
        if events.next_due_s is not None and not events.holds_new(self._unfinished()):
            times.append(max(events.next_due_s, replay.listening.held_until_s))
        until_s = min((time_s for time_s in times if time_s is not None), default=None)
        await asyncio.wait(
            [*replay.running, *(line[0].awaited for line in replay.branches.lines.values())],
            timeout=None if until_s is None else max(until_s - now_s, 0),
            return_when=asyncio.FIRST_COMPLETED,
        )
        self._collect()
        if must_reload and replay.clock() >= self._reload_at_s and not replay.outcome:
            replay.journal.refresh(await host.load())
            self._reload_at_s = 0.0
            for wait in events.parked:
                events.reconsider(wait)

    def _collect(self) -> None:
        for task in [task for task in self._replay.running if task.done()]:
            step = self._replay.running.pop(task)
            if not task.cancelled():
                task.result()
                self._note_end(step)
            elif not task.cancelling():
                self._replay.note_stop(asyncio.CancelledError(f"raised by step {step.key}"))

    def _note_end(self, step: Step[Any]) -> None:
        replay = self._replay
        if replay.is_probed and not replay.running and replay.unreached.suspects():
            replay.is_probed = False  # with this result, the next probe can see further
        is_busy = replay.running or replay.events.has_recorded
        if replay.host is not None and replay.host.verifies and not is_busy:
            replay.note_stop(None)
        elif replay.outcome is None and step.waiters:
            replay.events.note_step(step)

    async def cancel(self) -> None:
        """Cancel the steps, because the attempt is cancelled."""
        for task in self._replay.running:
            task.cancel()
        if self._replay.running:
            await asyncio.wait(self._replay.running)
