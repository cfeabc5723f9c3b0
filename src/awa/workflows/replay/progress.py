"""Keep a replay from taking its job's progress back to earlier values."""

from collections.abc import Mapping
from functools import cached_property
from typing import Any

from awa.core.job import Job
from awa.workflows.replay.logs import is_replaying, is_unwinding


def is_of_gather(progress: Mapping[str, Any] | None) -> bool:
    """Return whether Awa has stored this progress; see `sql/gather_progress.sql`."""
    return progress is not None and "total" in progress


class Progress:
    """Filters the reports of a workflow's body. Steps report directly."""

    def __init__(self, job: Job[Any]) -> None:
        self._job = job
        self._has_caught_up = False
        self._held: dict[str, Any] | None = None
        self.has_deferred_flush = False

    @cached_property
    def _initial(self) -> Mapping[str, Any] | None:
        """The job's progress before the first report of this replay."""
        return None if is_of_gather(self._job.progress) else self._job.progress

    def admits(self, report: dict[str, Any]) -> bool:
        """Return whether a report becomes the job's progress now."""
        if is_replaying():
            # Without stored progress, as after an early crash, the replay restores it.
            return self._initial is None and not is_unwinding()
        if self._has_caught_up or self._initial is None:
            return True
        # The journal doesn't show whether the code after its last call has run. So a lower value
        # counts only if it is the last one before the workflow goes on.
        percent = self._initial.get("percent")
        is_lower = isinstance(percent, int | float) and report["percent"] < percent
        self._held = report if is_lower else None
        return not is_lower

    def admits_flush(self) -> bool:
        """Return whether to flush now. A replay would store the metadata of earlier steps again."""
        self.has_deferred_flush = is_replaying()
        return not self.has_deferred_flush

    def catch_up(self) -> dict[str, Any] | None:
        """Note that the workflow goes on, and return the report that has waited for that."""
        held = self._held
        self._held = None
        self._has_caught_up = True
        return held
