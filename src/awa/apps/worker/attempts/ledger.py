"""The record of a process's claims and open attempts, from which a rescue finds its jobs."""

from collections.abc import Container, Iterable, Iterator
from datetime import datetime, timedelta
from itertools import count
from typing import Final, Protocol
from uuid import UUID

from awa.apps.worker.attempts.starts import StartPage
from awa.core.engine.working.claim import ClaimedJob

# A claim without a response is given up after this time. The leader then rescues its jobs.
CLAIM_MAX_S: Final = 60.0


class Entry(Protocol):
    """The fields of an attempt that the ledger uses."""

    row: ClaimedJob
    cell: int


class Ledger[AttemptT: Entry]:
    """The attempts of one registration of this process. They are void after `declare_dead`.

    If this process dies, a rescue looks for its attempts among the claims since `open_since`. So
    that value must never be later than the claim of an attempt that is neither ended nor recorded
    in awa.attempts. Claims without a response, for example because the connection broke, count
    from the database's time when they began.
    """

    __slots__ = (
        "_answered_numbers",
        "_began_since_beat",
        "_calls",
        "_given_up",
        "_numbers",
        "_unanswered",
        "claim_numbers",
        "db_now",
        "dead",
        "forgotten",
        "open",
        "page",
        "page_offset",
        "runtime_id",
    )

    def __init__(self, runtime_id: UUID, db_now: datetime) -> None:
        self.runtime_id: UUID = runtime_id
        self.db_now: datetime = db_now
        self.dead: bool = False
        self.page: StartPage | None = None
        self.page_offset: int = 0
        # By position. A position is claimed once, unless the database loses commits.
        self.open: dict[int, AttemptT] = {}
        # The number of the latest claim in each lane; see awa.unused_claim_no.
        self.claim_numbers: dict[int, int] = {}
        # Positions of attempts that this process has lost track of. Their handlers may have run.
        self.forgotten: set[int] = set()
        self._given_up: set[int] = set()
        self._numbers = count()
        self._calls: dict[int, datetime] = {}
        self._began_since_beat: datetime | None = None
        self._unanswered: list[datetime] = []
        self._answered_numbers: dict[int, int] = {}  # `claim_numbers` before the first of these

    def claim_begins(self) -> int:
        """Record a claim before it is sent. Returns a number that identifies it."""
        number = next(self._numbers)
        self._calls[number] = self.db_now
        if self._began_since_beat is None:
            self._began_since_beat = self.db_now
        return number

    def at_positions_of(self, attempts: Iterable[AttemptT]) -> list[AttemptT]:
        """Return the open attempts that have the same positions as these new attempts."""
        return [self.open[new.row.lane_seq] for new in attempts if new.row.lane_seq in self.open]

    def claim_ends(self, number: int, attempts: Iterable[AttemptT]) -> bool:
        """Record the attempts that a claim returned. Returns False if they must not start, because
        a heartbeat has given up the claim.
        """
        for attempt in attempts:
            row = attempt.row
            self.open[row.lane_seq] = attempt
            self.claim_numbers[row.lane_id] = row.claim_no
        del self._calls[number]
        return number not in self._given_up

    def claim_unanswered(self, number: int) -> None:
        """Record that a claim failed, but may have been committed, with unknown jobs."""
        if not self._unanswered:
            self._answered_numbers = self.claim_numbers.copy()
        self._unanswered.append(self._calls.pop(number))

    def is_unknown(self, lane_id: int, claim_no: int, lane_seq: int) -> bool:
        """Return whether an attempt that the database shows as open has never reached this process.

        An attempt of an earlier claim has run, and is open because a failover has lost its end.
        """
        is_later = claim_no > self._answered_numbers.get(lane_id, 0)
        return is_later and lane_seq not in self.open and lane_seq not in self.forgotten

    @property
    def unanswered_since(self) -> datetime | None:
        """Return when the first claim without a response began, or None."""
        return min(self._unanswered, default=None)

    def unanswered_settled(self, since: datetime) -> None:
        """Forget claims without a response that began up to `since`. Their jobs are known now."""
        self._unanswered = [mark for mark in self._unanswered if mark > since]

    def join_page(self, page: StartPage | None) -> None:
        """Record the starts of this runtime for the supervisor, if there is one."""
        if page is not None:
            self.page_offset = page.add_runtime(self.runtime_id)
            self.page = page

    def note_start(self, attempt: AttemptT) -> None:
        """Record for the supervisor that an open attempt starts."""
        if (page := self.page) is not None:
            attempt.cell = cell = page.free.pop() if page.free else page.new_cell()
            page.cells[cell] = self.page_offset + attempt.row.lane_seq

    def forget_starts(self, attempts: Iterable[AttemptT]) -> None:
        """Record for the supervisor that these attempts have ended, or have to wait."""
        if (page := self.page) is not None:
            cells = page.cells
            free = page.free
            for attempt in attempts:
                if cell := attempt.cell:
                    attempt.cell = cells[cell] = 0
                    free.append(cell)

    def leave_page(self) -> None:
        """Record for the supervisor that this runtime has ended."""
        self.forget_starts(self.open.values())
        if self.page is not None:
            self.page.remove_runtime(self.page_offset)
            self.page = None

    def close(self, *attempts: AttemptT) -> None:
        """Forget ended attempts, but not a newer attempt that has taken the position of one."""
        self.forget_starts(attempts)
        for attempt in attempts:
            if self.open.get(seq := attempt.row.lane_seq) is attempt:
                del self.open[seq]

    def keep_only(self, tracked: Container[AttemptT]) -> list[AttemptT]:
        """Forget the open attempts that no part of this process holds, and return them."""
        strays = [attempt for attempt in self.open.values() if attempt not in tracked]
        self.close(*strays)
        self.forgotten.update(attempt.row.lane_seq for attempt in strays)
        return strays

    def beat_begins(self, recorded: Iterable[AttemptT]) -> datetime:
        """Return the `open_since` to send. The `recorded` attempts have a row in awa.attempts."""
        recorded_seqs = {attempt.row.lane_seq for attempt in recorded}
        marks = [self.db_now, *self._calls.values(), *self._unanswered]
        if self._began_since_beat is not None:
            marks.append(self._began_since_beat)
        # A claim that hangs must not keep the leader from finding stranded attempts.
        earliest = self.db_now - timedelta(seconds=CLAIM_MAX_S)
        self._given_up = {number for number in self._given_up if number in self._calls}
        self._given_up.update(number for number, at in self._calls.items() if at < earliest)
        marks = [max(min(marks), earliest)]
        marks.extend(a.row.claimed_at for seq, a in self.open.items() if seq not in recorded_seqs)
        self._began_since_beat = min(self._calls.values(), default=None)
        return min(marks)

    def declare_dead(self) -> list[AttemptT]:
        """Give up this registration, and return the attempts that were still open."""
        self.dead = True
        self.leave_page()
        dropped = list(self.open.values())
        self.open.clear()
        return dropped

    def __iter__(self) -> Iterator[AttemptT]:
        return iter(list(self.open.values()))

    def __len__(self) -> int:
        return len(self.open)
