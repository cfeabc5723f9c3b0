"""The keys in the metadata of a job that a shutdown has stopped halfway.

Any program can write metadata, so the functions that read them accept every value.
"""

from collections.abc import Mapping
from typing import Any, Final

COUNT_KEY: Final = "_awa_interruptions"  # how often its handler was cut off
TIMES_KEY: Final = "_awa_interrupted_at"  # when that last happened, for its history
RESUMES_KEY: Final = "_awa_resumes"  # its next attempt goes first, and doesn't expire

KEPT_MAX_TIMES: Final = 10


def count_in(metadata: object) -> int:
    """Return how often a job was interrupted."""
    count = metadata.get(COUNT_KEY) if isinstance(metadata, Mapping) else None
    return max(count, 0) if type(count) is int else 0


def times_in(metadata: Mapping[str, Any]) -> list[Any]:
    """Return the stored times of a job's last interruptions, oldest first."""
    times = metadata.get(TIMES_KEY)
    return times[-KEPT_MAX_TIMES:] if isinstance(times, list) else []
