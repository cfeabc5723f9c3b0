"""The states of a job."""

from enum import StrEnum
from typing import Final


class JobState(StrEnum):
    """The state of a job."""

    SCHEDULED = "scheduled"
    AVAILABLE = "available"
    RUNNING = "running"
    COMPLETED = "completed"
    RETRYABLE = "retryable"
    FAILED = "failed"
    CANCELLED = "cancelled"
    WAITING_EXTERNAL = "waiting_external"


WAITING_STATES: Final = frozenset({JobState.AVAILABLE, JobState.SCHEDULED, JobState.RETRYABLE})
TERMINAL_STATES: Final = frozenset({JobState.COMPLETED, JobState.FAILED, JobState.CANCELLED})


def state_in_words(state: str) -> str:
    """Return the name of a state as sentences and labels show it."""
    if state == JobState.WAITING_EXTERNAL:
        return "waiting for a callback"
    return state.replace("_", " ")
