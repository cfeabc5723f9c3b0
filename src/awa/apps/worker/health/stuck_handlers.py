"""Find handlers that never return or block the event loop, which keep a worker from running jobs.

The worker's row in awa.runtimes has the result, for `awa doctor` and the console.
"""

from collections import Counter, deque
from collections.abc import Iterable
from time import monotonic
from typing import Final

from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.attempts.stacks import line_of_handler
from awa.apps.worker.health.abandoned_threads import line_of_abandoned_call
from awa.core.engine.working.runtimes import BLOCKED_WINDOW_S, STALLED_LOG, WorkerProblems
from awa.core.log_writer import is_output_full
from awa.core.logs import Log
from awa.core.units.formatting import format_span

KINDS_MAX: Final = 10
SLOW_AFTER_S: Final = 300.0
STALLED_AFTER_S: Final = 3.0

log = Log("awa.worker")


class TroubleWatch:
    """Logs lost and slow handlers, once each, and adds up the blocks of the event loop."""

    def __init__(self) -> None:
        self._lost: set[Attempt] = set()
        self._slow: set[Attempt] = set()
        self._blocks: deque[tuple[float, float, str]] = deque()
        self._full_since_s: float | None = None

    def add_block(self, place: str, seconds: float) -> None:
        """Record a period during which the event loop was blocked."""
        self._blocks.append((monotonic(), seconds, place))

    def check(self, running: list[Attempt], cancel_grace_s: float) -> WorkerProblems:
        """Log new problems of the running handlers, and return what the database stores."""
        self._log_lost({attempt for attempt in running if attempt.is_lost(cancel_grace_s)})
        self._log_slow(running)
        lost = Counter(attempt.row.kind for attempt in self._lost)
        kinds = tuple(kind for kind, _ in lost.most_common(KINDS_MAX))
        blocks = self._recent_blocks()
        return WorkerProblems(lost.total(), kinds, *(self._stalled_log() or blocks))

    def _log_lost(self, lost: set[Attempt]) -> None:
        for attempt in lost - self._lost:
            row = attempt.row
            line = line_of_abandoned_call(attempt) or line_of_handler(attempt)
            log.warning(
                "job %d of kind %s is still running%s although its attempt has ended, and takes up "
                "a slot of queue %s%s; give its network calls a timeout",
                row.job_id,
                row.kind,
                f" at {line}" if line else "",
                row.queue,
                _who_waits(attempt),
            )
        self._lost = lost

    def _log_slow(self, running: Iterable[Attempt]) -> None:
        """Log long-running handlers without a deadline or progress. Nothing else ends them."""
        latest_s = monotonic() - SLOW_AFTER_S
        slow = {
            attempt
            for attempt in running
            if attempt.claimed_s < latest_s
            and attempt.row.deadline_at_s is None
            and attempt.progress is None
        }
        for attempt in slow - self._slow:
            row = attempt.row
            line = line_of_handler(attempt)
            log.warning(
                "job %d of kind %s has run for %s%s; if it is stuck, run `awa job cancel %d` and "
                "give queue %s a deadline",
                row.job_id,
                row.kind,
                format_span(monotonic() - attempt.claimed_s),
                f" and is at {line}" if line else "",
                row.job_id,
                row.queue,
            )
        self._slow = slow

    def _stalled_log(self) -> tuple[float, str] | None:
        """Return for how long the output has been full at every check, if that is too long."""
        if not is_output_full():
            self._full_since_s = None
            return None
        self._full_since_s = self._full_since_s or monotonic()
        full_s = round(min(monotonic() - self._full_since_s, BLOCKED_WINDOW_S), 1)
        return (full_s, STALLED_LOG) if full_s >= STALLED_AFTER_S else None

    def _recent_blocks(self) -> tuple[float, str | None]:
        """Return the seconds, and what blocked the event loop for longest."""
        while self._blocks and self._blocks[0][0] < monotonic() - BLOCKED_WINDOW_S:
            self._blocks.popleft()
        places: Counter[str] = Counter()
        for _, seconds, place in self._blocks:
            places[place] += seconds  # type: ignore[assignment]
        longest = max(places, key=places.__getitem__, default=None)
        return round(float(places.total()), 1), longest


def _who_waits(attempt: Attempt) -> str:
    if attempt.row.lane_seq not in attempt.ledger.kept_since_s:
        return ""
    if attempt.awaits_thread:
        return "; its retry and any concurrency key wait for it"
    return "; later jobs of its key wait until it returns"
