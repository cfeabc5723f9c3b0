"""Keep jobs from starting after their `expires`.

The limit is part of a job's metadata, so that claims, and jobs without a limit, do no work for it.
"""

from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from time import monotonic
from typing import Any, Final

from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.support.workflow_parts import AWAITS_KEY
from awa.core.callback import RESULT_KEY
from awa.core.errors import ValidationError
from awa.core.job import RESUMES_KEY, TURN_KEY
from awa.core.options import EXPIRES_KEY, check_expires
from awa.core.outcome import Cancel, TerminalError
from awa.core.units.formatting import exact_span

# A job with one of these keys in its metadata continues its work after a wait.
STARTED_KEYS: Final = frozenset({RESULT_KEY, AWAITS_KEY})
EXPIRED_AFTER_SHUTDOWN: Final = (
    "interrupted by a shutdown, and not started again, because it expired"
)


class Expired(Cancel):
    """The job wasn't started in time."""


def refuse_expired(attempt: Attempt) -> None:
    """Raise Expired if it is too late for this attempt, and TerminalError for an invalid limit.

    Both remove the limit, so that an operator can retry the job.
    """
    row = attempt.row
    metadata = attempt.row.metadata or {}
    if metadata.get(EXPIRES_KEY) is None:
        return
    if not STARTED_KEYS.isdisjoint(metadata) or continues_after_shutdown(metadata):
        return
    try:
        limit = check_expires(metadata[EXPIRES_KEY], field=f"metadata.{EXPIRES_KEY}")
    except ValidationError as problem:
        _remove_limit(attempt)
        raise TerminalError(str(problem)) from None
    start_s, start = _start(row.created_at_s, metadata)
    limit_s = start_s + limit if isinstance(limit, float) else limit.timestamp()
    now_s = row.claimed_at_s + monotonic() - attempt.claimed_s  # by the database's clock
    if now_s >= limit_s:
        _remove_limit(attempt)
        when = (
            f"{exact_span(limit)} after {start}"
            if isinstance(limit, float)
            else f"at {limit.isoformat()}"
        )
        if attempt.was_stopped_by_shutdown:
            raise Expired(f"{EXPIRED_AFTER_SHUTDOWN} {when}")
        raise Expired(f"not started, because it expired {when}")


def _start(created_at_s: float, metadata: Mapping[str, Any]) -> tuple[float, str]:
    """Return the time and the event from which a relative limit counts. See awa.expiry_start."""
    with suppress(KeyError, TypeError, ValueError):  # any program can write metadata
        return datetime.fromisoformat(metadata[TURN_KEY]["at"]).timestamp(), "its turn had come"
    return created_at_s, "it was enqueued"


def continues_after_shutdown(metadata: Mapping[str, Any]) -> bool:
    """Return whether a shutdown has stopped the job at a checkpoint. SQL has the same function."""
    match metadata.get(RESUMES_KEY):
        case None | {"continues": False}:
            return False
    return True


def _remove_limit(attempt: Attempt) -> None:
    attempt.add_metadata({EXPIRES_KEY: None}, is_urgent=True)
