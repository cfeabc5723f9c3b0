"""Report calls in threads that outlive their attempts without taking up a slot.

A `timeout` ends an async handler, but not its call of `asyncio.to_thread`. The slot goes to the
next job, so nothing else limits the number of such threads.
"""

import math
from collections import defaultdict
from collections.abc import Collection
from time import monotonic
from typing import Final, NamedTuple
from uuid import UUID

from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.attempts.stacks import line_of_thread
from awa.apps.worker.running.thread_calls import ThreadCall, abandoned_calls, attempts_with_calls
from awa.core.engine.observing import metrics
from awa.core.logs import Log

# A call that returns just after its timeout isn't worth a warning.
REPORT_AFTER_S: Final = 1.0
# Each kind is logged at most this often, and only if it has abandoned further calls.
LOG_INTERVAL_S: Final = 60.0
EXAMPLES_MAX_KINDS: Final = 10

log = Log("awa.worker")


class Abandoned(NamedTuple):
    """The abandoned threads of a worker."""

    threads: int = 0
    examples: tuple[str, ...] = ()
    """The oldest job and its line for each kind, beginning with the kind that has the most."""
    block_a_pool: bool = False
    """They occupy all threads of a pool that other jobs need."""
    ages_s: tuple[float, ...] = ()
    """The time since each was abandoned."""
    pool_blocked_s: float = 0.0
    """The age of the youngest call in that pool."""
    key_kept_s: float = 0.0
    """The longest time for which a thread has kept a concurrency key."""


class AbandonedThreads:
    """Counts and logs the abandoned threads of one worker."""

    def __init__(self) -> None:
        self._runtimes: set[UUID] = set()
        self._logged_s: dict[str, float] = {}
        self._unlogged: set[str] = set()

    def check(self, runtime_id: UUID, running: Collection[Attempt]) -> Abandoned:
        """Log new threads, and return all. Attempts that are `running` still have their slots."""
        self._runtimes.add(runtime_id)  # threads outlive a runtime that is declared dead
        in_process = abandoned_calls(REPORT_AFTER_S)
        with_slot = set(running) if in_process else ()
        by_kind: defaultdict[str, list[ThreadCall]] = defaultdict(list)
        for call in in_process:
            attempt = call.attempt
            if attempt.ledger.runtime_id in self._runtimes and attempt not in with_slot:
                by_kind[attempt.row.kind].append(call)
        for kind, calls in by_kind.items():
            self._log(kind, calls)
        metrics.THREADS_ABANDONED.set(sum(call.is_reported for call in in_process))
        groups = sorted(by_kind.values(), key=len, reverse=True)
        own = [call for calls in groups for call in calls]
        return Abandoned(
            len(own),
            tuple(_example(calls[0]) for calls in groups[:EXAMPLES_MAX_KINDS]),
            any(call.blocks_pool for call in own),
            tuple(round(call.age_s, 1) for call in own),
            _pool_blocked_s([call for call in own if call.blocks_pool]),
            self._key_kept_s(running),
        )

    def _key_kept_s(self, running: Collection[Attempt]) -> float:
        now_s = monotonic()
        since_s = (
            attempt.ledger.kept_since_s.get(attempt.row.lane_seq, now_s)
            for attempt in attempts_with_calls().difference(running)
            if attempt.ledger.runtime_id in self._runtimes and not attempt.ledger.dead
        )
        return now_s - min(since_s, default=now_s)

    def _log(self, kind: str, calls: list[ThreadCall]) -> None:
        for call in calls:
            if not call.is_reported:
                call.is_reported = True
                self._unlogged.add(kind)
        is_due = monotonic() - self._logged_s.get(kind, -math.inf) >= LOG_INTERVAL_S
        if kind not in self._unlogged or not is_due:
            return
        self._unlogged.remove(kind)
        self._logged_s[kind] = monotonic()
        newest = calls[-1]
        log.warning(
            "a thread of job %d of kind %s is still running%s although its attempt has ended%s; "
            "give its network calls a timeout",
            newest.attempt.row.job_id,
            kind,
            _place(newest),
            f" (this kind has {len(calls):,} such threads)" if len(calls) > 1 else "",
        )


def line_of_abandoned_call(attempt: Attempt) -> str | None:
    """Return the line on which a thread of the attempt waits, or None.

    The cleanup of a cancelled handler may wait for that thread, as Django's does.
    """
    return next((_line(call) for call in abandoned_calls(0.0) if call.attempt is attempt), None)


def _pool_blocked_s(blocking: list[ThreadCall]) -> float:
    pools = {call.pool for call in blocking}
    youngest_s = (min(call.age_s for call in blocking if call.pool is pool) for pool in pools)
    return max(youngest_s, default=0.0)


def _example(call: ThreadCall) -> str:
    row = call.attempt.row
    return f"job {row.job_id} of the kind {row.kind}{_place(call)}"


def _place(call: ThreadCall) -> str:
    line = _line(call)
    return f" at {line}" if line else ""


def _line(call: ThreadCall) -> str | None:
    return None if call.thread_id is None else line_of_thread(call.thread_id)
