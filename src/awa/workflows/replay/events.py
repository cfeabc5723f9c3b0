"""Deliver the ends of calls one by one: in the recorded order, and then as they happen.

The events that a replay is the first to deliver form a round, which is recorded before anything
that they cause. A workflow with a single branch has no choice, and records only its timeouts.
"""

import asyncio
from collections.abc import Iterator, Sequence
from heapq import heappop, heappush
from itertools import count
from math import inf
from typing import Final

from pydantic_core import to_json

from awa.core.interpreter.frames import timeouts_in
from awa.workflows.journal import OUTCOME, Entry, Journal
from awa.workflows.replay.branches import Branch, Branches
from awa.workflows.replay.deadlines import TIMEOUT, Deadlines, expiry_event
from awa.workflows.replay.late_signals import (
    ListeningReplay,
    signalled,
    signalled_rival,
    warn_of_lost_signal,
)
from awa.workflows.replay.wait import ENDED_S, RECORDED_S, Wait

# In a round, it precedes the key of a call that returned without giving up its turn.
_AT_ONCE: Final = "="


class Events[R: ListeningReplay]:
    """The waits of a replay's branches."""

    def __init__(self, replay: R, journal: Journal) -> None:
        self.branches = Branches(self._note_parked, self._note_unparked)
        self.parked: dict[Wait[R], None] = {}
        self.is_replaying = False  # the latest event was in the recorded order
        calls = (entry.id for entry in journal.entries.values() if entry.is_progress)
        self._last_id = max(calls, default=0)
        self.is_repeated = self._last_id > 0  # an earlier replay has run the code that runs now
        self._replay = replay
        self.cause_s = inf  # a signal that was sent by this time would have preceded that event
        self.deadlines = Deadlines(journal)
        if self.deadlines.places:
            self.branches.on_suspend = self._note_suspended
        self._history = self.deadlines.without_voided(journal.order)
        self._rounds = journal.rounds
        # An event is recorded again if a change of the code has delayed it.
        self._ranks = {event: rank for rank, event in enumerate(self._history)}
        self._timeouts = {
            place: (rank, int(depth))
            for rank, event in enumerate(self._history)
            for place, _, depth in [event.rpartition(TIMEOUT)]
            if place and depth.isdecimal()
        }
        self._next_rank = 0
        self._recorded: list[tuple[int, int, Wait[R] | tuple[Branch, str, int]]] = []
        self._due: list[tuple[float, int, int, Wait[R]]] = []
        self._numbers = count()
        self._round: list[str] = []
        self._is_unordered = not journal.rounds
        self._has_branched = self._has_advanced = False

    def has_no_choice(self) -> bool:
        """Return whether a call that has ended can simply return. Long chains depend on this."""
        if len(self.branches.open) > 1 or self._timeouts or self.deadlines.places:
            return False
        self.is_replaying = False
        return True

    def note_returned(self, entry_id: int) -> None:
        """Note that a call returns. The code after it has run if a later call is recorded."""
        self.is_repeated = 0 < entry_id < self._last_id

    def note_losers(self, entry_id: int) -> None:
        """Note a place at which an earlier replay has stopped to give up children."""
        if self._next_rank >= len(self._history):
            self.note_returned(entry_id)

    async def wait_for(self, waits: Sequence[Wait[R]]) -> bool:
        """Return when these calls have ended. False means that a probe has only assumed it."""
        if not waits:
            return True
        branch = self.branches.current
        key = waits[0].key
        if self.deadlines.has_expired:
            self.deadlines.make_final(branch)
        if self.deadlines.places or self._replay.due_s:
            await self._show_timeouts(f"{branch.path}>{key}", waits[0])
        is_interrupted = self._timeouts and f"{branch.path}>{key}" in self._timeouts
        is_only_event = len(self.branches.open) == 1 and not all(wait.has_ended for wait in waits)
        waiting = [
            wait
            for wait in waits
            if not wait.has_ended and (is_interrupted or not self._ends_at_once(wait))
        ]
        if waiting:
            branch.open_waits = len(waiting)
            await self.branches.park(key, waiting)
        if is_only_event:
            self.note_returned(max(wait.entry_id(self._replay) or self._last_id for wait in waits))
        return not self._replay.is_dry_run or not any(wait.is_skipped for wait in waits)

    async def _show_timeouts(self, place: str, wait: Wait[R]) -> None:
        """Find the blocks around a call that may return at once. In a test, a timer does so even
        when the workflow first comes to it.
        """
        replay = self._replay
        is_skipped = replay.due_s and not replay.unreached.entries and replay.host is not None
        if is_skipped and (wait.due_s(replay) or 0) > replay.clock():
            self.deadlines.skipped = place
        elif place not in self.deadlines.places:
            return
        self.branches.on_suspend = self._note_suspended
        await self.branches.show_frames(wait.key)

    def _note_suspended(self, branch: Branch) -> None:
        place = _place(branch)
        deadlines = self.deadlines
        if place in deadlines.places or place == deadlines.skipped:
            deadlines.note(self._replay, branch, place, records=place == deadlines.skipped)

    def _ends_at_once(self, wait: Wait[R]) -> bool:
        replay = self._replay
        is_alone = len(self.branches.open) == 1
        if is_alone:
            self.is_replaying = False
        elif _AT_ONCE + wait.key in self._ranks:
            self._next_rank = max(self._next_rank, self._ranks[_AT_ONCE + wait.key] + 1)
        elif not (self._is_unordered and wait.entry_id(replay)):
            return False
        if not replay.is_due(wait.due_s(replay)) or wait.ends_receives(replay):
            return False
        if (is_alone and self._keeps_deadlines()) or wait.end(replay) is None:
            return False
        if not is_alone and self._is_unordered:  # as the release that wrote the journal did
            self._round.append(_AT_ONCE + wait.key)
        wait.has_ended = True
        return True

    def _keeps_deadlines(self) -> bool:
        """Return whether blocks can expire. They don't while recorded calls lie ahead."""
        return bool(self.deadlines.open) and not self._replay.unreached.entries

    def _note_parked(self, branch: Branch) -> None:
        self._has_branched = self._has_branched or len(self.branches.open) > 1
        if self._timeouts and (expiry := self._timeouts.get(_place(branch))):
            timeout = branch, _place(branch), expiry[1]
            heappush(self._recorded, (expiry[0], next(self._numbers), timeout))
        for wait in branch.awaited if type(branch.awaited) is list else ():
            wait.waiters.append(branch)
            if wait not in self.parked:
                self.parked[wait] = None
                wait.note_parked(self._replay)
                if self._ranks and (rank := wait.rank(self._replay, self._ranks)) is not None:
                    heappush(self._recorded, (rank, next(self._numbers), wait))
                self.reconsider(wait)

    def _note_unparked(self, branch: Branch) -> None:
        if not self.is_replaying:
            warn_of_lost_signal(self._replay, branch)
        for wait in branch.awaited:
            if branch in wait.waiters:
                wait.waiters.remove(branch)
                if not wait.waiters:
                    del self.parked[wait]
                    wait.note_left(self._replay)

    def reconsider(self, wait: Wait[R]) -> None:
        """Note that a call may have ended."""
        if (due_s := wait.due_s(self._replay)) is not None:
            recorded = wait.entry_id(self._replay) if due_s == RECORDED_S else 0
            heappush(self._due, (due_s, recorded, next(self._numbers), wait))

    def _reconsider_parked(self) -> None:
        for wait in self.parked:
            self.reconsider(wait)

    def reorder(self, waits: Sequence[Wait[R]]) -> None:
        """Note that the times of these calls have changed."""
        changed = set(waits)
        self._due = sorted(due for due in self._due if due[-1] not in changed)
        for wait in waits:
            self.reconsider(wait)

    def has_several_due(self, until_s: float) -> bool:
        """Return whether more than one call may have ended by this time."""
        return sum(due[0] <= until_s for due in self._due[:3]) > 1  # the second is in the top three

    def note_step(self, step: Wait[R]) -> None:
        """Note that a step has run. If recorded events wait for it, its end comes before them."""
        if step.due_s(self._replay) != RECORDED_S:
            self.reconsider(step)
        elif self.has_no_choice() and not self.branches.expired:
            self._resume(step)
        elif not self._recorded:
            self.reconsider(step)
        elif self._deliver(step, is_new=True):
            self._has_advanced = True

    async def deliver_recorded(self, unstarted: Iterator[Wait[R]]) -> bool:
        """Deliver the next event of the recorded order, and return whether there is one.

        If its branch is held up by a step that a deploy has added, all later events wait as well.
        """
        while self._recorded:
            rank, _, subject = self._recorded[0]
            if rank > self._next_rank and self._is_held_up(unstarted):
                return False
            heappop(self._recorded)
            if isinstance(subject, Wait):
                is_new = self._has_advanced
                if subject not in self.parked or not self._deliver(subject, is_new=is_new):
                    continue
            elif not await self._repeat_timeout(*subject):
                continue
            self._next_rank = max(self._next_rank, rank + 1)
            self.is_replaying = True
            self.is_repeated = True
            return True
        return False

    def _is_held_up(self, steps: Iterator[Wait[R]]) -> bool:
        missing = self._history[self._next_rank].removeprefix(_AT_ONCE)
        return any(missing.startswith(branch.path) for step in steps for branch in step.waiters)

    def holds_new(self, steps: Iterator[Wait[R]]) -> bool:
        """Return whether new events must wait, because added steps hold up the recorded ones."""
        is_behind = self._next_rank < len(self._history) and self._replay.unreached.entries
        return bool(self._recorded or (is_behind and self._is_held_up(steps)))

    @property
    def has_recorded(self) -> bool:
        """True if events of the recorded order wait for an added step."""
        return bool(self._recorded)

    async def _repeat_timeout(self, branch: Branch, place: str, depth: int) -> bool:
        if branch.parked_at is None or _place(branch) != place:
            return False
        timeouts = timeouts_in(branch.body)
        if depth >= len(timeouts):
            hint = "keep the block until open workflows have ended"
            self._replay.changed(branch.parked_at, "has lost its expired asyncio.timeout", hint)
        await self._expire(timeouts[depth])
        self.is_replaying = True
        self._interrupt(branch, timeouts[depth])
        return True

    async def _expire(self, block: asyncio.Timeout) -> None:
        if not block.expired():
            block.reschedule(0)
        while not block.expired():
            await self.branches.guarded(asyncio.sleep(0))

    def record_deadlines(self) -> None:
        """Record when the blocks end in which the workflow is about to wait."""
        for branch in self.branches.open:
            self.deadlines.note(self._replay, branch, _place(branch), records=True)

    def _interrupt(self, branch: Branch, timeout: asyncio.Timeout) -> None:
        if (branch, timeout) in self.branches.expired:
            self.branches.expired.remove((branch, timeout))
        self._replay.note_failure([])
        event = expiry_event(_place(branch), timeouts_in(branch.body).index(timeout))
        branch.unhandled.append(self.deadlines.voiding_entry(event, timeout, branch))
        self.cause_s = inf
        self.branches.cancel(branch)
        branch.unhandled += self._replay.take_given_up()

    def deliver_timeout(self) -> bool:
        """Interrupt a branch whose `asyncio.timeout` has expired. Returns whether there is one."""
        while self.branches.expired:
            branch, timeout = self.branches.expired.popleft()
            if branch.parked_at is not None and timeout in (around := timeouts_in(branch.body)):
                self._round.append(expiry_event(_place(branch), around.index(timeout)))
                self._has_advanced = True
                self.is_replaying = False
                self.is_repeated = False
                self._interrupt(branch, timeout)
                return True
        return False

    def _next_due(self, until_s: float) -> tuple[float, Wait[R]] | None:
        """Return the earliest event up to this time."""
        while self._due and self._due[0][0] <= until_s:
            due_s, _, _, wait = self._due[0]
            now_due_s = wait.due_s(self._replay) if wait in self.parked else None
            if now_due_s is not None and now_due_s <= max(due_s, until_s):
                rival = signalled_rival(self._replay, wait)
                return due_s, wait if rival is None else rival
            heappop(self._due)
            if wait in self.parked:
                self.reconsider(wait)  # another call has taken its signal
        return None

    async def deliver_due(self, until_s: float, *, is_idle: bool = False) -> bool:
        """Deliver the earliest event or the end of a block up to this time. Returns whether
        anything has changed. `is_idle` means that the workflow would wait otherwise.
        """
        replay = self._replay
        deadline = self.deadlines.first() if is_idle or self._keeps_deadlines() else None
        if deadline is not None and deadline.end_s > until_s:
            deadline = None
        wait: Wait[R] | None
        if (due := self._next_due(until_s if deadline is None else deadline.end_s)) is not None:
            due_s, wait = due
        elif deadline is not None:
            due_s = deadline.end_s
            wait = signalled(replay, [deadline.branch])
        else:
            return False
        gives_up = wait is None or wait.ends_receives(replay)
        if gives_up and replay.can_poll and replay.listening.must_poll(due_s):
            if replay.listening.is_held(replay):
                return False
            with self.deadlines.paused():
                await self.branches.guarded(replay.listening.poll(replay, self._reconsider_parked))
            return not replay.listening.is_held(replay)
        if wait is None:
            assert deadline is not None
            replay.passed_s = max(replay.passed_s, due_s)
            await self._expire(deadline.block)
            return True
        if self._due and self._due[0][-1] is wait:
            heappop(self._due)
        is_new = len(self.branches.open) > 1
        self.cause_s = replay.clock() if due_s == ENDED_S else due_s
        if wait.is_timer(replay):
            self.cause_s = inf
        if self._deliver(wait, is_new=is_new):
            self._has_advanced = self._has_advanced or is_new
            self.is_replaying = False
        return True

    @property
    def next_due_s(self) -> float | None:
        """No timer ends before this time."""
        return self._due[0][0] if self._due else None

    def _deliver(self, wait: Wait[R], *, is_new: bool) -> bool:
        if (event := wait.end(self._replay)) is None:
            return False
        if is_new:
            self._round.append(event)
        self._resume(wait)
        return True

    def _resume(self, wait: Wait[R]) -> None:
        wait.has_ended = True
        self.is_repeated = False
        del self.parked[wait]
        wait.note_ended(self._replay)
        for branch in wait.waiters:
            branch.open_waits -= 1
            if not branch.open_waits:
                self.branches.resume(branch)
        wait.waiters = []

    def held_paths(self) -> list[str]:
        """Return the paths of the branches whose recorded events wait for an added step."""
        waits = [subject for _, _, subject in self._recorded if isinstance(subject, Wait)]
        branches = [branch for wait in waits for branch in wait.waiters if branch.group]
        return [
            branch.path
            for branch in branches
            if branch.group and branch.path != branch.group.parent.path
        ]

    def skip(self, waits: Sequence[Wait[R]]) -> int:
        """Let the branches of a probe go on without the ends of their calls. Returns how many."""
        for wait in waits:
            wait.is_skipped = True
            self._resume(wait)
        return len(waits)

    def release(self) -> None:
        """Break the cycles of references, so that an ended replay needs no garbage collection."""
        self._replay = None  # type: ignore[assignment]
        self.branches.release()

    def take_round(self) -> Entry | None:
        """Return an entry for the events that aren't recorded yet.

        The first round may be empty. It distinguishes the journal from older ones without rounds.
        """
        if not self._round and (self._rounds or not self._has_branched):
            return None
        events, self._round = self._round, []
        self._rounds = self._rounds + 1
        self._is_unordered = False
        return Entry(f"#{self._rounds}{OUTCOME}", "handled", value=to_json(events))


def _place(branch: Branch) -> str:
    return f"{branch.path}>{branch.parked_at}"
