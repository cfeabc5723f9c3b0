"""Remember how often the processes of each kind have died, as evidence for `crash_decision`."""

from collections.abc import Callable, Sequence
from time import monotonic
from typing import Final

from awa.apps.worker.attempts.attempt import Attempt

# When this many jobs in a row have crashed by themselves, their kind is broken, not their input.
BROKEN_FROM_JOBS: Final = 5


class Deaths:
    """The deaths of the processes that a worker has started for handlers.

    `observers` get the attempts that were running, and the signal or exit code in words.
    """

    def __init__(self) -> None:
        self.in_a_row: dict[str, int] = {}
        self.observers: list[Callable[[Sequence[Attempt], str], None]] = []
        self._crashed_alone: dict[str, set[int]] = {}
        self._latest_s: dict[str, float] = {}

    def add(self, attempts: Sequence[Attempt], exit_reason: str) -> None:
        """Record the death of a process that ran these attempts, which are all of one kind."""
        kind = attempts[0].row.kind
        self.in_a_row[kind] = self.in_a_row.get(kind, 0) + 1
        self._latest_s[kind] = monotonic()
        if len(attempts) == 1:
            self.note_culprits(kind, [attempts[0].row.job_id])
        for observer in self.observers:
            observer(attempts, exit_reason)

    def note_culprits(self, kind: str, job_ids: Sequence[int]) -> None:
        """Record jobs that have crashed alone, here or before this worker started."""
        if not self.is_broken(kind):
            self._crashed_alone.setdefault(kind, set()).update(job_ids)

    def clear(self, kind: str) -> None:
        """Record that a job has ended without a crash."""
        self.in_a_row.pop(kind, None)
        self._crashed_alone.pop(kind, None)

    def is_broken(self, kind: str) -> bool:
        """Return whether all jobs of a kind seem to crash, so that none of them is a culprit."""
        return len(self._crashed_alone.get(kind, ())) >= BROKEN_FROM_JOBS

    def note_start(self, kind: str) -> None:
        """Record that a job of a kind may start."""
        self._latest_s[kind] = monotonic()

    def quiet_s(self, kind: str) -> float:
        """Return the time since the latest death or start of a kind."""
        return monotonic() - self._latest_s.get(kind, 0.0)
