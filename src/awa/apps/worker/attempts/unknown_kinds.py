"""Return jobs whose kind, or one of whose arguments, this worker doesn't know.

During a deploy, old workers claim jobs of new tasks. Such a job goes back without losing an
attempt, and waits until a worker that knows the kind starts (awa.promote_known). In case such a
worker can't be recognised, the job also becomes due again, after a growing delay.
"""

import random
from datetime import datetime
from time import monotonic
from typing import Final

from awa.apps.worker.attempts.results import AttemptResult
from awa.core.engine.working.claim import ClaimedJob
from awa.core.engine.working.finish import AttemptError
from awa.core.errors import UnknownJobKind
from awa.core.json import bounded
from awa.core.logs import Log
from awa.core.tasks.task import Tasks

DELAY_MIN_S: Final = 1.0
DELAY_MAX_S: Final = 300.0
# How many returned jobs of a kind become due per second. Without a limit, a large backlog of them
# would delay the worker's other jobs.
DUE_PER_S: Final = 100
LOG_INTERVAL_S: Final = 60.0
KINDS_MAX: Final = 1_000
NAMED_MAX_ARGUMENTS: Final = 10
NAME_MAX_CHARS: Final = 100

log = Log("awa.worker")


class UnknownArguments(UnknownJobKind):
    """A job has arguments that its task lacks. It waits like a job of an unknown kind."""

    def __init__(self, kind: str, names: list[str]) -> None:
        self.names = [bounded(name, NAME_MAX_CHARS) for name in names[:NAMED_MAX_ARGUMENTS]]
        listed = " or ".join(map(repr, self.names))
        super().__init__(f"this version of the task {kind!r} has no argument {listed}")


def return_job(row: ClaimedJob, problem: UnknownJobKind, later_s: float = 0.0) -> AttemptResult:
    """Return the end of an attempt of an unknown kind.

    The delay equals the time that the job has already waited for a worker that knows its kind, plus
    `later_s`.
    """
    delay_s = min(max(_waited_s(row), DELAY_MIN_S), DELAY_MAX_S) * random.uniform(1.0, 1.1)
    error: AttemptError = {"error": str(problem), "kind": UnknownJobKind.__name__}
    if isinstance(problem, UnknownArguments):
        error["arguments"] = problem.names  # see awa.unknown_kinds
    return AttemptResult("snoozed", delay_s + later_s, error)


def _is_missing(path: str, problem: ImportError) -> bool:
    """Return whether a Django task doesn't exist in this release, rather than being broken."""
    if isinstance(problem, ModuleNotFoundError):
        return path.startswith(f"{problem.name}.")
    cause = problem.__cause__
    return isinstance(cause, AttributeError) and cause.name == path.rpartition(".")[2]


def _waited_s(row: ClaimedJob) -> float:
    """Return the time since a worker first returned this attempt because of its kind."""
    last = row.errors[-1] if row.errors else {}
    if (last.get("kind"), last.get("attempt")) != (UnknownJobKind.__name__, row.attempt):
        return 0.0
    return row.claimed_at_s - datetime.fromisoformat(last["at"]).timestamp()


class UnknownKinds:
    """Returns the jobs of one worker whose kind it doesn't know, and logs a summary by kind."""

    def __init__(self, tasks: Tasks) -> None:
        self._tasks = tasks
        # For each kind: the time of the last message, and how many attempts were returned since.
        self._returned: dict[str, tuple[float, int]] = {}

    def may_know(self, kind: str) -> bool:
        """Return whether this worker has a task for the kind, even if that task is broken."""
        try:
            return self._tasks.get(kind) is not None
        except ImportError as problem:
            return not _is_missing(kind, problem)
        except Exception:  # Django's task can't be imported; the attempt reports why
            return True

    def end(self, row: ClaimedJob) -> AttemptResult:
        """Return the end of an attempt of an unknown kind."""
        problem = self._tasks.unknown(row.kind)
        logged_s, returned = self._returned.get(row.kind, (0.0, 0))
        if returned == 0 or monotonic() - logged_s > LOG_INTERVAL_S:
            log.warning(
                "returned job %d to queue %s without counting the attempt: %s%s",
                row.job_id,
                row.queue,
                problem,
                f" ({returned - 1} more since the last message)" if returned > 1 else "",
            )
            if len(self._returned) >= KINDS_MAX:
                self._returned.clear()
            logged_s = monotonic()
            returned = 0
        self._returned[row.kind] = logged_s, returned + 1
        return return_job(row, problem, returned / DUE_PER_S)
