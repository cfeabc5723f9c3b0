"""Find the queues that have jobs of this worker's kinds, among those that it doesn't name.

Producers notify only the workers that name a queue, so the search polls. One statement returns the
lanes in which jobs have arrived, and a second one reads only those. Behind a backlog of other
kinds, it continues where it has stopped, and so do claims. The first statement also tells in which
queues a limit rule has room, and which kinds are left to a worker that names their queue. See
core/schema/functions/claiming/own_kinds.sql.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field
from datetime import datetime
from itertools import islice
from time import monotonic
from typing import Final, NamedTuple

from awa.apps.worker.context import WorkerContext
from awa.apps.worker.support.options import OtherQueues
from awa.apps.worker.support.pacing import Retry
from awa.core.db import run
from awa.core.db.pool import connection
from awa.core.db.run import Connection, Row
from awa.core.engine.maintaining import maintenance_tasks
from awa.core.engine.working.claim import ClaimedJob, OwnKinds
from awa.core.errors import AwaError
from awa.core.logs import Log
from awa.core.support.waiting import Backoff, wait

# The interval between two searches: after jobs have run or while a limit holds some, and when idle.
POLL_MIN_S: Final = 0.1
POLL_MAX_S: Final = 1.0
# With many lanes, the interval grows by this multiple of the time that a search takes.
REST_FACTOR: Final = 4
CALL_MAX_LANES: Final = 250
CALL_MAX_ROWS: Final = 20_000
# The canonical storage can't find an enqueue that commits behind the search. So the lanes of other
# kinds are read again after this time, or later if that would exceed this share of the time.
REREAD_AFTER_S: Final = 30.0
REREAD_SHARE: Final = 0.002
# The share while an operation changes the kinds of jobs, which keep their places.
RENAMING_SHARE: Final = 0.1
RETURNED_MAX_KINDS: Final = 100
REMEMBERED_KINDS: Final = 10_000

log = Log("awa.worker")


class _Progress(NamedTuple):
    """The jobs below `read_to` that the snapshot `seen` shows have other kinds."""

    read_to: int = 0
    seen: str | None = None


@dataclass(slots=True)
class _Arrivals:
    """The state between two calls of awa.find_arrivals, which is valid for one run of a server."""

    server_started_at: datetime | None = None
    seen: str | None = None
    settled: int = 0
    mark: str | None = None
    marked_position: int = 0

    def advance(self, row: Row) -> None:
        """Record the result of a call."""
        self.server_started_at = row["server_started_at"]
        self.seen = row["seen"]
        if row["mark"] is not None:
            self.settled = self.marked_position
            self.mark = row["mark"]
            self.marked_position = row["last_position"]


@dataclass(slots=True)
class _Lanes:
    """The lanes, by what is known about them."""

    unread: dict[int, None] = field(default_factory=dict)  # in order
    paused: set[int] = field(default_factory=set)
    with_other_kinds: set[int] = field(default_factory=set)
    with_own_kinds: dict[str, set[int]] = field(default_factory=dict)  # by queue
    progress: dict[int, _Progress] = field(default_factory=dict)
    # By queue and lane, where the next claim begins to read. Claims advance it between searches.
    claim_from: dict[str, dict[int, int]] = field(default_factory=dict)

    def read_later(self, lanes: Iterable[int]) -> None:
        """Add lanes to the end of the unread ones."""
        self.unread.update(dict.fromkeys(lanes))

    def record(self, row: Row) -> None:
        """Record a row of awa.search_lanes."""
        lane, queue = row["lane_id"], row["queue"]
        if row["is_paused"]:
            self.paused.add(lane)
        if row["other_kinds"] or row["read_to"]:
            self.with_other_kinds.add(lane)
        if row["read_to"]:
            self.progress[lane] = _Progress(row["read_to"], row["seen"])
        else:
            self.progress.pop(lane, None)
        claim_from = self.claim_from.setdefault(queue, {})
        if row["is_unfinished"]:  # claims may be further ahead, and continue meanwhile
            claim_from[lane] = max(claim_from.get(lane, 0), row["read_to"])
            self.read_later([lane])
            return
        claim_from[lane] = row["read_to"]
        own = self.with_own_kinds.pop(queue, set()) - {lane}
        if row["has_own"]:
            own.add(lane)
        if own:
            self.with_own_kinds[queue] = own

    def reread_other_kinds(self) -> None:
        """Read the lanes that had other kinds again, from their front."""
        self.read_later(self.with_other_kinds)
        self.with_other_kinds.clear()
        self.progress.clear()


class QueueSearch:
    """The search of one worker.

    After each step, `on_found` gets the queues in which it can claim jobs, and those in which all
    its jobs wait for room under a limit rule.
    """

    def __init__(
        self,
        worker: WorkerContext,
        options: OtherQueues,
        on_found: Callable[[Collection[str], Collection[str]], None],
    ) -> None:
        self.retry: Retry = Retry("looking for queues with jobs")
        self._worker = worker
        self._named = list(options.named)
        self._exceptions = list(options.exceptions)
        self._common_kinds = options.common_kinds
        self._on_found = on_found
        self._arrivals = _Arrivals()
        self._lanes = _Lanes()
        self._must_restart = False
        self._last_connection: Connection | None = None
        self._waits_for_room = False
        self._kinds: list[str] = []
        self._remaining_kinds: dict[str, list[str]] = {}  # in queues with dedicated kinds
        self._unknown_kinds: set[str] = set()
        self._renamed: int | None = None  # the jobs renamed before the last reading began
        self._reread_at_s = monotonic()
        self._is_rereading = True  # until no lane is left to read
        self._rereading_s = 0.0  # how long those reads have taken
        self._poll = Backoff(POLL_MIN_S, POLL_MAX_S)
        self._soon = asyncio.Event()
        self._stepping = asyncio.Lock()

    @property
    def queues_with_own_jobs(self) -> Collection[str]:
        """The queues whose lanes have jobs of this worker's kinds."""
        return self._lanes.with_own_kinds.keys()

    def own_kinds(self, queue: str) -> OwnKinds:
        """Return the kinds for a claim from this queue, and where in its lanes they begin."""
        kinds = self._remaining_kinds.get(queue, self._kinds)
        return OwnKinds(kinds, dict(self._lanes.claim_from.get(queue, {})))

    def claimed(self, queue: str, jobs: Iterable[ClaimedJob]) -> None:
        """Continue behind these jobs, and find out in the next step whether the queue has more.

        That step also returns to the jobs that the claim has passed because they were locked.
        """
        lanes = self._lanes
        claim_from = lanes.claim_from.setdefault(queue, {})
        for job in jobs:
            if job.lane_id in lanes.with_other_kinds:
                claim_from[job.lane_id] = max(claim_from.get(job.lane_id, 0), job.lane_seq + 1)
                lanes.read_later([job.lane_id])
        lanes.read_later(lanes.with_own_kinds.get(queue, ()))

    def restart(self) -> None:
        """Forget what was read, because a statement has failed or a connection was lost.

        After a crash or a failover, positions and transaction IDs may be given out a second time.
        """
        self._must_restart = True

    def soon(self) -> None:
        """Search again shortly, because jobs that have just run lead to others, or fill a limit."""
        self._soon.set()

    async def run(self) -> None:
        """Search until cancelled."""
        while True:
            began_s = monotonic()
            self._soon.clear()
            try:
                is_complete = await self.step()
            except AwaError as problem:
                await self.retry.after(problem)
                continue
            self.retry.succeeded()
            took_s = monotonic() - began_s
            if not is_complete:
                await asyncio.sleep(min(took_s / 2, POLL_MAX_S))
                continue
            await asyncio.sleep(min(POLL_MIN_S + REST_FACTOR * took_s, POLL_MAX_S))
            if (
                self._waits_for_room
                or self._soon.is_set()
                or await wait(self._soon, self._poll.advance())
            ):
                self._poll.reset()

    async def step(self) -> bool:
        """Read a bounded number of jobs. Returns False if more are left to read."""
        async with self._stepping:
            try:
                return await self._step()
            except BaseException:
                self.restart()
                raise

    async def _step(self) -> bool:
        self._reread_if_due()
        async with connection(self._worker.pool) as conn:
            # The pool replaces a lost connection without an error.
            if self._last_connection is not None and self._last_connection.closed:
                self.restart()
            self._last_connection = conn
            outside = await self._find_arrivals(conn)
            self._reread_if_renamed(outside["renamed"])
            unread = len(self._lanes.unread)
            rows = await self._read_lanes(conn)
        self._remaining_kinds = outside["remaining_kinds"]
        dedicated = {queue for queue, kinds in self._remaining_kinds.items() if not kinds}
        claimable = (self._lanes.with_own_kinds.keys() | outside["claimable"]) - dedicated
        blocked = set(outside["held"]) - claimable - dedicated
        self._waits_for_room = bool(blocked)
        self._on_found(claimable, blocked)
        await self._learn_kinds({kind for row in rows for kind in row["other_kinds"]})
        is_complete = len(rows) == unread and not any(row["is_unfinished"] for row in rows)
        self._is_rereading = self._is_rereading and not is_complete
        return is_complete and self._kinds == self._current_kinds() and not self._must_restart

    def _current_kinds(self) -> list[str]:
        return [kind for kind in self._worker.ledger.kinds if kind not in self._common_kinds]

    def _reread_if_due(self) -> None:
        """Read the jobs of other kinds again if this worker's kinds have changed, or it is time."""
        kinds = self._current_kinds()
        if self._may_reread(REREAD_SHARE, REREAD_AFTER_S) or kinds != self._kinds:
            self._kinds = kinds
            self._reread()

    def _reread_if_renamed(self, renamed: int | None) -> None:
        is_free = not self._lanes.with_other_kinds
        if renamed != self._renamed and (is_free or self._may_reread(RENAMING_SHARE)):
            self._renamed = renamed
            self._reread()

    def _may_reread(self, share: float, after_s: float = 0.0) -> bool:
        interval_s = max(after_s, self._rereading_s / share)
        return not self._is_rereading and monotonic() - self._reread_at_s > interval_s

    def _reread(self) -> None:
        self._lanes.reread_other_kinds()
        self._reread_at_s = monotonic()
        self._rereading_s = 0.0
        self._is_rereading = True

    async def _find_arrivals(self, conn: Connection) -> Row:
        """Note the lanes to read, and return the row of the statement `arrivals`."""
        if self._must_restart:
            self._must_restart = False
            self._arrivals = _Arrivals()
            self._lanes = _Lanes()
        arrivals = self._arrivals
        params = {
            "runtime": self._worker.ledger.runtime_id,
            "kinds": self._kinds,
            "named": self._named,
            "exceptions": self._exceptions,
            "seen": arrivals.seen,
            "settled": arrivals.settled,
            "mark": arrivals.mark,
            "max_kinds": RETURNED_MAX_KINDS,
            "paused": list(self._lanes.paused),
        }
        (row,) = await run.rows(conn, "claiming/arrivals", params)
        if arrivals.server_started_at not in (None, row["server_started_at"]):
            self.restart()  # a pooler has hidden the lost connection
            return await self._find_arrivals(conn)
        arrivals.advance(row)
        self._lanes.paused.difference_update(row["resumed"])
        self._lanes.read_later([*row["lanes"], *row["resumed"]])
        return row

    async def _read_lanes(self, conn: Connection) -> list[Row]:
        """Read the first unread lanes, and return the rows of awa.search_lanes."""
        lanes = self._lanes
        first = list(islice(lanes.unread, CALL_MAX_LANES))
        if not first:
            return []
        progress = [lanes.progress.get(lane, _Progress()) for lane in first]
        params = {
            "runtime": self._worker.ledger.runtime_id,
            "kinds": self._kinds,
            "max_rows": CALL_MAX_ROWS,
            "lanes": first,
            "read_to": [lane.read_to for lane in progress],
            "seen": [lane.seen for lane in progress],
        }
        began_s = monotonic()
        rows = await run.rows(conn, "claiming/search_lanes", params)
        if self._is_rereading:
            self._rereading_s += monotonic() - began_s
        for row in rows:
            del lanes.unread[row["lane_id"]]
            lanes.record(row)
        return rows

    async def _learn_kinds(self, kinds: set[str]) -> None:
        """Register those of these kinds that have a task here. Django finds its tasks by path."""
        new_kinds = kinds - self._unknown_kinds - self._common_kinds
        if own := {kind for kind in new_kinds if self._has_task(kind)}:
            ledger = self._worker.ledger
            all_kinds = sorted({*ledger.kinds, *own})
            async with connection(self._worker.pool) as conn:
                await maintenance_tasks.record_kinds(conn, ledger.runtime_id, all_kinds)
            ledger.kinds = all_kinds
        if len(self._unknown_kinds) > REMEMBERED_KINDS:
            self._unknown_kinds.clear()
        self._unknown_kinds |= new_kinds - own

    def _has_task(self, kind: str) -> bool:
        try:
            return self._worker.tasks.get(kind) is not None
        except Exception as problem:
            log.debug("the kind %s belongs to another application: %s", kind, problem)
            return False
