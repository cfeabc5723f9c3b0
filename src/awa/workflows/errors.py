"""The exceptions of workflows."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final, Self

from awa.core.errors import AwaError
from awa.core.outcome import TerminalError
from awa.core.tasks.prepare import NewJob

ERROR_MAX_CHARS: Final = 4_000  # of the message of a failed step


@dataclass(frozen=True, slots=True)
class ChildFailure:
    """A child job that failed permanently or was cancelled.

    Attributes:
        step: The key of the call in the workflow's journal.
        job_id: The ID of the child job.
        state: "failed" or "cancelled".
        error_kind: The name of the child's exception, or None.
        error: The error message, or None.
    """

    step: str
    job_id: int
    state: str
    error_kind: str | None
    error: str | None

    def __str__(self) -> str:
        ended = "was cancelled" if self.state == "cancelled" else "failed"
        details = [part for part in (self.error_kind, self.error) if part]
        return ": ".join([f"step {self.step} (job {self.job_id}) {ended}", *details])


class WaitFailed(TerminalError):
    """A workflow has waited for something that didn't happen."""

    # Set if the workflow went on before it failed with this error, so a retry would fail again.
    is_final = False


class ChildFailed(WaitFailed):
    """Child jobs of a workflow failed permanently or were cancelled.

    Attributes:
        failures: A `ChildFailure` for each of these jobs.
        results: After `awa.gather`, the results in the order of the calls, with a `ChildFailed` in
            place of each call that failed.
    """

    def __init__(self, failures: Sequence[ChildFailure], results: Sequence[Any] = ()) -> None:
        super().__init__(failures, results)
        self.failures: tuple[ChildFailure, ...] = tuple(failures)
        self.results: list[Any] = list(results)

    def __str__(self) -> str:
        more = len(self.failures) - 1
        return f"{self.failures[0]} (and {more} more)" if more else str(self.failures[0])


class SignalTimedOut(WaitFailed):
    """The signal that `awa.receive` waited for wasn't sent in time."""


class StepFailed(WaitFailed):
    """A step has used up its own `max_attempts`.

    Attributes:
        step: The key of the step in the workflow's journal.
        attempts: The number of attempts that were made.
        error_kind: The name of the last exception.
        error: The message of the last exception.
    """

    def __init__(self, step: str, attempts: int, error_kind: str, error: str) -> None:
        super().__init__(f"step {step} failed in attempt {attempts}: {error_kind}: {error}")
        self.step = step
        self.attempts = attempts
        self.error_kind = error_kind
        self.error = error


class WorkflowChanged(AwaError):
    """A workflow's code doesn't fit its journal at `step`.

    The workflow can't catch it. Its attempt is retried, so deploying code that fits repairs it.
    """

    code = "workflow_changed"

    @classmethod
    def at(cls, step: str, problem: str, *, hint: str) -> Self:
        """Return the error for a step."""
        return cls(f"step {step} {problem}", hint=hint, details={"step": step})

    @property
    def step(self) -> str:
        """The key of the step."""
        return str((self.details or {}).get("step", ""))


class WorkflowError(AwaError, TerminalError):
    """A call is in the wrong place, a value can't be stored, or a limit is exceeded.

    The workflow can't catch it, and fails. It keeps its journal, so a retry continues it.
    """

    code = "workflow_error"


class Suspended(BaseException):
    """All branches have to wait. It isn't an Exception, so `except Exception` lets it pass."""


class Stopped(BaseException):
    """The whole replay ends, for the reason that it has noted."""


class Continuing(BaseException):
    """`awa.continue_as_new` ends the function. `job` has the new arguments."""

    def __init__(self, job: NewJob) -> None:
        super().__init__()
        self.job = job
