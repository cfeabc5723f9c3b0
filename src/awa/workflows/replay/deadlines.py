"""Make an `asyncio.timeout` block end at the same time in all replays.

Each replay enters the block again. The deadline is recorded under the place where the workflow
first waited in the block. A replay that passes this place finds the block among the suspended
frames.

An expiry that fails the attempt is *voided*, so that the next attempt restarts the block. The keys
of these entries are stored in journals, so their format must never change.
"""

import asyncio
import json
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from heapq import heappop, heappush
from itertools import count
from typing import Final, NamedTuple

from awa.core.interpreter.frames import timeouts_in
from awa.core.outcome import TerminalError, decision_in
from awa.workflows.journal import OUTCOME, Entry, Journal
from awa.workflows.replay.branches import Branch
from awa.workflows.replay.protocols import ReplayState

# In a key, separates the place of an `asyncio.timeout` block from its depth.
TIMEOUT: Final = "~timeout"
# Stands for a timeout, until the workflow goes on or its attempt fails.
EXPIRED: Final = "expired"


def expiry_event(place: str, depth: int) -> str:
    """Return the event of a block's expiry at a place. `depth` tells nested blocks apart."""
    return f"{place}{TIMEOUT}{depth}"


def _deadline_key(place: str, depth: int, restarts: int) -> str:
    """Return the key of the entry with a block's end. Each restart has an end of its own."""
    first_key = expiry_event(place, depth) + OUTCOME
    return f"{first_key}{restarts}{OUTCOME}" if restarts else first_key


def _place_of(deadline_key: str) -> str:
    return deadline_key.rpartition(TIMEOUT)[0]


def _voiding_key(event: str, number: int) -> str:
    """Return the key of the entry that voids the nth occurrence of an expiry."""
    return f"{event}{OUTCOME}{number}"


def _event_of(voiding_key: str) -> str:
    return voiding_key.rpartition(OUTCOME)[0]


class Deadline(NamedTuple):
    """The end of a block, by the database's clock."""

    end_s: float
    number: int
    block: asyncio.Timeout
    branch: Branch
    place: str  # of the first wait in the block


class Deadlines:
    """The blocks of a replay that have a recorded end."""

    def __init__(self, journal: Journal) -> None:
        self.places: set[str] = set()
        self._entries: dict[str, Entry] = {}
        self._voided_expiries: dict[str, int] = defaultdict(int)  # by event
        self._restarts: dict[str | None, int] = defaultdict(int)  # by the place of a first wait
        for key, entry in journal.entries.items():
            if entry.type != "handled" or TIMEOUT not in key:
                continue
            if entry.wake_at_s is not None:
                self.places.add(_place_of(key))
                self._entries[key] = entry
            else:
                self._voided_expiries[_event_of(key)] += 1
                self._restarts[json.loads(entry.value or "null")] += 1
        self.skipped: str | None = None  # the place of a timer that a test lets end at once
        self.open: list[Deadline] = []  # a heap
        self._unscheduled: list[Deadline] = []
        # With the time of its own timer, which shows whether the application has rescheduled it.
        self._known: dict[asyncio.Timeout, tuple[Deadline, float | None]] = {}
        self._numbers = count()
        self.has_expired = False
        # Each try of a block begins at the wait that has ended the previous one.
        self._starts: dict[asyncio.Timeout, set[str]] = defaultdict(set)
        # The number of tries of each block that expired in a wait, by its voiding key.
        self._tries: dict[str, int] = {}

    def note(self, replay: ReplayState, branch: Branch, place: str, *, records: bool) -> None:
        """Find the ends of the blocks around a suspended branch. `records` adds new ones."""
        for depth, block in enumerate(timeouts_in(branch.body)):
            when_s = block.when()
            if when_s is None or block.expired() or self._is_known(block):
                continue
            self._starts[block].add(place)
            key = _deadline_key(place, depth, self._restarts[place])
            if (entry := self._entries.get(key)) is None:
                if not records:
                    continue
                entry = self._entries[key] = Entry(key, "handled", value="[]")
                entry.wake_at_s = replay.after(when_s - asyncio.get_running_loop().time())
                replay.add(entry)
            assert entry.wake_at_s is not None
            deadline = Deadline(entry.wake_at_s, next(self._numbers), block, branch, place)
            self._known[block] = deadline, when_s
            heappush(self.open, deadline)
            self._unscheduled.append(deadline)

    def _is_known(self, block: asyncio.Timeout) -> bool:
        return block in self._known and self._known[block][1] == block.when()

    def _is_open(self, deadline: Deadline) -> bool:
        block = deadline.block
        is_current = self._known[block] == (deadline, block.when()) and not block.expired()
        return is_current and block in timeouts_in(deadline.branch.body)

    def first(self) -> Deadline | None:
        """Return the earliest end of a block that is still open. All branches must be suspended."""
        while self.open and not self._is_open(self.open[0]):
            heappop(self.open)
        return self.open[0] if self.open else None

    def voiding_entry(self, event: str, block: asyncio.Timeout, branch: Branch) -> Entry:
        """Return the entry that voids an expiry and restarts the block's timer."""
        place = self._known[block][0].place if block in self._known else None
        key = _voiding_key(event, self._voided_expiries[event] + 1)
        self.has_expired = True
        if not any(wait.is_step for wait in branch.waits()):
            self._tries[key] = 1 + sum(self._restarts[at] for at in {place, *self._starts[block]})
        return Entry(key, EXPIRED, value=json.dumps(place))

    def make_final(self, branch: Branch) -> None:
        """Keep the expiries that have cancelled this branch, because it makes calls to clean up."""
        for outer in branch.lineage():
            for cause in (outer, outer.group.winner if outer.group else None):
                if cause is not None:
                    cause.unhandled = [entry for entry in cause.unhandled if entry.type != EXPIRED]

    def limit_tries(self, replay: ReplayState, root: Branch) -> None:
        """Give a block only as many tries as the workflow has attempts, until it has failed.

        Progress resets a workflow's attempt count, so a loop that polls would never fail.
        """
        error = root.error
        if not self._tries or replay.host is None or not isinstance(error, Exception):
            return
        if isinstance(error, TerminalError) or decision_in(error) is not None:
            return
        job = replay.job
        attempt = 1 if any(entry.is_progress for entry in replay.new.values()) else job.attempt
        if attempt < job.max_attempts:
            spent = {key for key, tries in self._tries.items() if tries % job.max_attempts == 0}
            root.unhandled = [entry for entry in root.unhandled if entry.key not in spent]

    def without_voided(self, events: list[str]) -> list[str]:
        """Return the recorded order without the expiries that were voided."""
        if not self._voided_expiries:
            return events
        to_skip = self._voided_expiries.copy()
        remaining = []
        for event in events:
            if to_skip[event]:
                to_skip[event] -= 1
            else:
                remaining.append(event)
        return remaining

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Suspend the blocks' timers while the workflow polls for signals."""
        timers = [
            (deadline.block, deadline.block.when())
            for deadline in self.open
            if self._is_open(deadline)
        ]
        for block, _ in timers:
            block.reschedule(None)
        try:
            yield
        finally:
            for block, when_s in timers:
                block.reschedule(when_s)

    def schedule(self, replay: ReplayState) -> None:
        """Set each block's timer to its remaining time, because steps are about to run in it."""
        now_s = asyncio.get_running_loop().time()
        for deadline in filter(self._is_open, self._unscheduled):
            deadline.block.reschedule(now_s + deadline.end_s - replay.after(0))
            self._known[deadline.block] = deadline, deadline.block.when()
        self._unscheduled.clear()
