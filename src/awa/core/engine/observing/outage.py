"""Log an outage of the database in a few lines, although many calls fail meanwhile."""

import math
from contextvars import ContextVar
from threading import Lock
from time import monotonic
from typing import Final

from awa.core.db.errors import is_disk_full
from awa.core.errors import AwaError, message_without_name
from awa.core.logs import Log
from awa.core.units.formatting import format_span

# The interval between the log lines of one outage.
REMIND_S: Final = 30.0
# After an outage, some calls still fail because they began during it.
SETTLE_S: Final = 10.0
# Failing calls are repeated more often than this. So the outage is over if none has failed for
# longer.
FORGET_S: Final = 120.0

log = Log("awa")


def retry_reason(problem: BaseException, database: str | None = None) -> str:
    """Describe the error of a call that is repeated, for a line that names `database` already."""
    if not isinstance(problem, AwaError):
        return str(problem) or type(problem).__name__
    details = problem.details or {}
    is_named = details.get("database") == database
    message = message_without_name(problem) if is_named else problem.message
    # The hint about an unknown outcome is for callers, and these calls are safe to repeat.
    if problem.hint is None or (details.get("outcome_unknown") and not is_disk_full(problem)):
        return message
    return f"{message} ({problem.hint})"


class Outage:
    """The current outage as this process sees it. Event loops in several threads may use it."""

    def __init__(self, name: str | None = None) -> None:
        self._name = name
        self.prefix = "" if name is None else f"{name}: "
        self._lock = Lock()
        self._since_s = self._failed_s = -math.inf
        self._next_line_s = -math.inf
        self._is_logged = False

    def failed(self, problem: BaseException) -> None:
        """Record that a call failed and will be repeated."""
        now_s = monotonic()
        with self._lock:
            if now_s - self._failed_s > FORGET_S:
                self._since_s = now_s
                self._is_logged = False
            self._failed_s = now_s
            if now_s < self._next_line_s:
                return
            self._next_line_s = now_s + REMIND_S
            is_first = not self._is_logged
            self._is_logged = True
        reason = retry_reason(problem, self._name)
        if is_first:
            log.warning("%sdatabase calls fail and are retried: %s", self.prefix, reason)
        else:
            log.warning(
                "%sdatabase calls have failed for %s: %s",
                self.prefix,
                format_span(now_s - self._since_s),
                reason,
            )

    def ended(self) -> None:
        """Record that a call succeeded after it had failed."""
        now_s = monotonic()
        with self._lock:
            if self._failed_s == -math.inf:
                return
            self._failed_s = -math.inf
            if not self._is_logged:
                return
            self._next_line_s = now_s + SETTLE_S
        log.warning(
            "%sthe database responds again after %s",
            self.prefix,
            format_span(now_s - self._since_s),
        )


# Set in the tasks that serve one database of a fleet.
MEMBER_OUTAGE: Final[ContextVar[Outage]] = ContextVar("awa_member_outage")
