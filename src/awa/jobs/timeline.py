"""The history of a job, read from what the engine keeps: its lane entries, attempts, errors and
operations.

Old entries are deleted with their ring slot, so the middle of a long history may be missing.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from operator import itemgetter
from typing import Any, Final, TypedDict, cast
from uuid import UUID

from awa import batch, workflows
from awa.core.db.run import Row
from awa.core.errors import UnknownJobKind
from awa.core.job import TURN_KEY, interruption_times_in
from awa.core.tasks.prepare import WORKFLOW_KEY
from awa.core.units.formatting import with_login

_ENDS: Final[Mapping[str, tuple[str, str]]] = {
    "completed": ("completed", "Completed"),
    "recorded": ("completed", "Completed"),
    "retried": ("attempt_failed", "Attempt {attempt} failed and will be retried"),
    "failed": ("failed", "Attempt {attempt} failed permanently"),
    "cancelled": ("cancelled", "Cancelled while running"),
    "snoozed": ("snoozed", "Snoozed by the handler"),
    "returned": ("returned", "Returned to the queue, because the worker shut down"),
    "waiting": ("waiting", "Attempt {attempt} started to wait for a callback"),
}
_RESPONSES: Final[Mapping[str, str]] = {
    "complete": "The callback reported success",
    "fail": "The callback reported a failure",
    "retry": "The callback requested a retry",
    "resume": "The callback resumed the job",
    "time_out": "The callback timed out",
}
_REMOVALS: Final[Mapping[str, tuple[str, str]]] = {
    "moved": ("moved", "Removed from {queue}, priority {priority}"),
    "cancelled": ("cancelled", "Cancelled while waiting"),
    "held": ("left", "Held by a rule"),
    "scheduled": ("rescheduled", "Scheduled for later"),
}
_ITEM_TEXTS: Final[Mapping[str, str]] = {
    "skipped": "Skipped by an operation",
    "errored": "Left unchanged after an error in an operation",
    "pending": "Will be changed by an operation",
}
# The kinds of error that give the reason why a job was cancelled.
_CANCELLATIONS: Final = ("Cancelled", "Expired")
# An error and the end of its lane entry can read the clock at different moments.
_CLOCK_SLACK: Final = timedelta(seconds=1)

# The symbols of timeline entries.
MARKS: Final = {
    "enqueued": "plus",
    "ready": "available",
    "scheduled": "scheduled",
    "due": "scheduled",
    "deadline": "scheduled",
    "claimed": "running",
    "completed": "completed",
    "failed": "failed",
    "attempt_failed": "failed",
    "cancelled": "cancelled",
    "snoozed": "scheduled",
    "interrupted": "undo",
    "returned": "undo",
    "moved": "move",
    "operation": "move",
    "changed": "move",
    "waiting": "waiting_external",
    "answered": "waiting_external",
}


class Event(TypedDict):
    """An entry in the history of a job. `what` selects its symbol in `MARKS`."""

    at: datetime
    what: str
    text: str
    attempt: int | None
    duration_s: float | None
    error: str | None
    error_kind: str | None
    traceback: str | None
    runtime_id: UUID | None
    operation_id: UUID | None
    future: bool


def events(
    job: Row,
    lane_entries: Sequence[Row],
    operations: Sequence[Row],
    callbacks: Sequence[Mapping[str, Any]] = (),
    changes: Sequence[Row] = (),
) -> list[Event]:
    """Return the events of a job, oldest first. A planned one (`future`) comes last."""
    history = [_enqueued(job, lane_entries)]
    errors = [error for error in job["errors"] if isinstance(error, dict)]
    unlisted = errors.copy()  # the events below remove the errors that they show
    around = zip([None, *lane_entries], lane_entries, [*lane_entries[1:], None], strict=False)
    is_workflow = WORKFLOW_KEY in job["metadata"]
    # An error can explain several snoozes, but those of a workflow are mostly its own waits.
    shared = [] if is_workflow else errors
    for before, entry, after in around:
        happened = list(_of_lane_entry(entry, shared, unlisted, before, after))
        if is_workflow and happened and happened[-1]["what"] == "snoozed":
            happened[-1]["text"] = "Started to wait"
            if before is not None:  # a workflow replays after each wait, which its steps show
                happened.clear()
        history += happened
    history += _of_interruptions(job["metadata"])
    history += _of_operations(operations)
    history += _of_callbacks(callbacks)
    history += map(_of_change, changes)
    _add_end(job, history, unlisted)
    history += _of_errors(unlisted)
    history.sort(key=lambda event: event["at"])
    return history + list(_planned(job))


def is_of_unknown_kind(error: object) -> bool:
    """Return whether a job's error says that a worker didn't know the kind."""
    return isinstance(error, dict) and error.get("kind") == UnknownJobKind.__name__


def _why_returned(error: Mapping[str, Any]) -> str:
    unknown = "an argument" if "arguments" in error else "this kind"
    return f"Returned to the queue, because the worker doesn't know {unknown}"


def event_at(at: datetime, event_type: str, text: str, **more: Any) -> Event:
    """Return an event, with None for the fields that aren't given."""
    fields = {"at": at, "what": event_type, "text": text, "future": False, **more}
    return cast("Event", dict.fromkeys(Event.__annotations__) | fields)


def _enqueued(job: Row, lane_entries: Sequence[Row]) -> Event:
    first = lane_entries[0] if lane_entries else job
    queue = job["metadata"].get("_awa_original_queue", first["queue"])
    priority = job["metadata"].get("_awa_original_priority", first["priority"])
    return event_at(
        job["created_at"], "enqueued", f"Enqueued as {job['kind']} in {queue}, priority {priority}"
    )


def _of_lane_entry(
    entry: Row,
    errors: Sequence[Row],
    unlisted: list[Row],
    before: Row | None,
    after: Row | None,
) -> Iterator[Event]:
    place = {"queue": entry["queue"], "priority": entry["priority"]}
    # A job that was handed back keeps its position, so it didn't become ready again.
    ready_before = entry["created_at"] if before is None else before["ready_at"]
    if entry["ready_at"] > ready_before:
        text = "Ready in {queue}, priority {priority}".format(**place)
        yield event_at(entry["ready_at"], "ready", text)
    if entry["dead_reason"] is not None:
        event_type, text = _REMOVALS.get(
            entry["dead_reason"], ("left", f"Left the queue: {entry['dead_reason']}")
        )
        at = entry["dead_at"]
        if entry["dead_reason"] == "moved" and after is not None:
            at = min(at, after["ready_at"])  # written by the same statement, a moment earlier
        reason = None
        if event_type == "cancelled":
            reason = _take(unlisted, filter(_is_cancellation, unlisted), at - _CLOCK_SLACK, at)
        yield event_at(at, event_type, text.format(**place), **_error_fields(reason))
    if entry["claimed_at"] is None:
        return
    attempt = entry["attempt"] + 1
    worker = _worker_name(entry["host"], entry["pid"], entry["runtime_id"])
    worker += f", release {entry['release']}" if entry.get("release") else ""
    by = {"attempt": attempt, "runtime_id": entry["runtime_id"]}
    yield event_at(entry["claimed_at"], "claimed", f"Attempt {attempt} claimed by {worker}", **by)
    if entry["outcome"] is not None:
        event_type, text, error = _attempt_end(entry, attempt, errors, unlisted)
        took_s = max(0.0, (entry["closed_at"] - entry["claimed_at"]).total_seconds())
        yield event_at(
            entry["closed_at"], event_type, text, duration_s=took_s, **by, **_error_fields(error)
        )


def _attempt_end(
    entry: Row, attempt: int, errors: Sequence[Row], unlisted: list[Row]
) -> tuple[str, str, Row | None]:
    """Return the type and the text of the event that ends an attempt, and the error to show."""
    outcome = entry["outcome"]
    error = None
    if outcome in {"retried", "failed", "cancelled", "snoozed"}:
        candidates = [
            candidate
            for candidate in unlisted
            if candidate.get("attempt") == attempt
            and (outcome in {"failed", "cancelled"} or not _is_cancellation(candidate))
        ]
        if (
            outcome == "snoozed"
        ):  # most snoozes have no error, and the next attempt has their number
            candidates = [one for one in candidates if not _is_after(one, entry["closed_at"])]
        error = _take(unlisted, candidates, entry["claimed_at"], entry["closed_at"])
    # Several ends that use no attempt are stored as a snooze. The errors tell them apart.
    if outcome == "snoozed":
        # Repeated returns by workers that don't know the kind share one error.
        cause = error or _last_failure(errors, attempt)
        if is_of_unknown_kind(cause) and not _is_after(cause, entry["closed_at"] + _CLOCK_SLACK):
            return "returned", _why_returned(cause), error if cause.get("counts") is False else None
        if error and error.get("counts") is False:
            return "attempt_failed", f"Attempt {attempt} lost its worker", error
        if error:
            return "attempt_failed", "Failed under a circuit breaker, which uses no attempt", error
        if _suspicion(_last_failure(errors, attempt - 1)):
            text = "Snoozed, or put off until its turn among the suspects of a crash"
            return "snoozed", text, None
    event_type, template = _ENDS[outcome]
    return event_type, template.format(attempt=attempt), error


def _take(
    unlisted: list[Row], candidates: Iterable[Row], start: datetime, end: datetime
) -> Row | None:
    """Remove and return the error of a period that is closest to its end.

    The number of an attempt doesn't identify its error: the retry of a dead letter restarts the
    count, and cancellations and ends that use no attempt repeat a number.
    """
    distances = [
        (abs(at - end), error)
        for error in candidates
        if start <= (at := _moment(error.get("at")) or end) <= end + _CLOCK_SLACK
    ]
    if not distances:
        return None
    _, closest = min(distances, key=itemgetter(0))
    unlisted.remove(closest)
    return closest


def _is_after(error: Row, moment: datetime) -> bool:
    at = _moment(error.get("at"))
    return at is None or at > moment


def _is_cancellation(error: Row) -> bool:
    return error.get("kind") in _CANCELLATIONS


def _last_failure(errors: Sequence[Row], attempt: int) -> Row:
    """Return the last error of an attempt that isn't the reason for a cancellation."""
    failures = (error for error in reversed(errors) if not _is_cancellation(error))
    return next((error for error in failures if error.get("attempt") == attempt), {})


def _of_errors(unlisted: Sequence[Row]) -> Iterator[Event]:
    """Return an event for each error that has no lane entry, or whose entry was deleted."""
    for error in unlisted:
        if (at := _moment(error.get("at"))) is None:
            continue
        attempt = error.get("attempt")
        if _is_cancellation(error):
            event_type, text = "cancelled", error["kind"]
        elif is_of_unknown_kind(error):
            event_type, text = "returned", _why_returned(error)
        else:
            event_type, text = (
                "attempt_failed",
                f"Attempt {attempt} failed" if attempt else "Failed",
            )
        yield event_at(at, event_type, text, attempt=attempt, **_error_fields(error))


def _of_interruptions(metadata: Mapping[str, Any]) -> Iterator[Event]:
    for at in filter(None, map(_moment, interruption_times_in(metadata))):
        yield event_at(at, "interrupted", "Interrupted by a shutdown while its handler was running")


def _of_operations(operations: Sequence[Row]) -> Iterator[Event]:
    for operation in operations:
        reason = operation["error"] or batch.reason_in_words(operation["item_reason"] or "")
        if operation["outcome"] == "processed":
            result = batch.result(operation["op_kind"], operation["spec"])
            text = f"{result[:1].upper()}{result[1:]} by an operation"
        else:
            text = _ITEM_TEXTS[operation["outcome"]]
        text += f" that {with_login(operation['submitted_by'], operation['login'])} submitted"
        yield event_at(
            operation["processed_at"] or operation["submitted_at"],
            "operation",
            f"{text}: {reason}" if reason and operation["outcome"] != "processed" else text,
            operation_id=operation["id"],
        )


def _of_change(row: Row) -> Event:
    change = row["change"]
    actor = with_login(row["actor"], row["login"])
    return event_at(row["at"], "changed", f"{change[:1].upper()}{change[1:]} by {actor}")


def _of_callbacks(callbacks: Sequence[Mapping[str, Any]]) -> Iterator[Event]:
    """Return the responses to callbacks, except those without an effect so far."""
    for callback in callbacks:
        if callback["resolution"] in {None, "abandoned"}:
            continue
        by = callback["resolved_by"]
        suffix = f", by {by}" if by and by != "awa" else ""
        text = f"{_RESPONSES[callback['resolution']]}{suffix}"
        yield event_at(callback["resolved_at"], "answered", text, attempt=callback["attempt"])


def _add_end(job: Row, history: list[Event], unlisted: list[Row]) -> None:
    """Add the end of the job with its reason, as far as its lane entry doesn't show them."""
    state = job["state"]
    if job["finalized_at"] is None:
        return
    last = job["errors"][-1] if job["errors"] else None
    error = _error_fields(last) if state != "completed" else {}
    # A job that was retried can have ended in the same state before.
    runs = [event for event in history if event["what"] in (state, "ready", "claimed")]
    if not runs or runs[-1]["what"] != state:
        end = event_at(
            job["finalized_at"], state, state.capitalize(), attempt=job["attempt"], **error
        )
        history.append(end)
    elif runs[-1]["error"] is None:
        runs[-1].update(cast("Event", error))
    else:
        return
    # A job that was cancelled without a reason ends with the error of an earlier attempt.
    if error and last in unlisted and (state == "failed" or _is_cancellation(last)):
        unlisted.remove(last)


def _suspicion(error: object) -> str:
    """Return a remark if an error has made its job a suspect of crashes."""
    crashes = error.get("crashes") if isinstance(error, dict) else None
    if not isinstance(crashes, int) or crashes <= 1:
        return ""
    return f". It was running in {crashes} crashes, so it takes turns with other suspects"


def _planned(job: Row) -> Iterator[Event]:
    suspicion = _suspicion(job["errors"][-1] if job["errors"] else None)
    if job["state"] == "scheduled":
        if job["metadata"].get(TURN_KEY) == "awaited":
            return
        is_woken = job["metadata"].get(workflows.AWAITS_KEY)
        text = "Will check again at the latest" if is_woken else f"Will be ready{suspicion}"
        yield event_at(job["run_at"], "due", text, future=True)
    elif job["state"] == "retryable":
        text = f"Attempt {job['attempt'] + 1} will be ready{suspicion}"
        yield event_at(job["run_at"], "due", text, attempt=job["attempt"] + 1, future=True)
    elif job["state"] == "waiting_external":
        text = "The callback times out"
        yield event_at(job["run_at"], "due", text, attempt=job["attempt"], future=True)
    elif job["state"] == "running" and job["deadline_at"] is not None:
        yield event_at(
            job["deadline_at"], "deadline", "The attempt reaches its deadline", future=True
        )


def _error_fields(error: Any) -> dict[str, Any]:
    if not isinstance(error, dict):
        return {}
    return {
        "error": _text(error.get("error")),
        "error_kind": None if "arguments" in error else _text(error.get("kind")),
        "traceback": _text(error.get("traceback")),
    }


def _text(value: Any) -> str | None:
    return None if value is None else str(value)


def _moment(value: Any) -> datetime | None:
    try:
        moment = datetime.fromisoformat(value)
    except TypeError, ValueError:
        return None
    return moment if moment.utcoffset() is not None else None


def _worker_name(host: str | None, pid: int | None, runtime_id: UUID | None) -> str:
    if host is not None:
        return f"{host} (pid {pid})"
    return f"worker process {runtime_id}" if runtime_id else "an unknown worker process"
