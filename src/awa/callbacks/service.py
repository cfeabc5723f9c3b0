"""Register callbacks, process responses, and end the wait of expired ones.

`Resolved.outcome` is the effect of a response:

    applied    the waiting job has continued
    recorded   the attempt still runs, and finds the response when it begins to wait; or an
               operation or a workflow has cancelled the job, which gets it if it is restored
    extended   a heartbeat moved the timeout
    resolved   there was a response before
    over       the job no longer waits: it was cancelled, or the attempt ended differently
    late       the callback has expired, even if the leader hasn't processed that yet
    early      a timeout before its time
    not_found  the callback doesn't exist
"""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Annotated, Any, Final, Literal, NamedTuple, TypeAlias, TypedDict, cast
from uuid import UUID

import orjson

from awa.core import json
from awa.core.arguments.changed_values import are_equal, changes, refuse_changes
from awa.core.callback import Action, check_action, check_callback_id, check_timeout
from awa.core.checks import check_actor
from awa.core.db import run
from awa.core.db.forwarding import will_forward
from awa.core.db.run import Connection
from awa.core.engine.working.documents import documents
from awa.core.errors import Conflict, NotFound, invalid_field
from awa.core.logs import Log
from awa.core.tasks.prepare import NewJob
from awa.core.telemetry.metrics import Counter
from awa.toolkit import merge
from awa.toolkit.fleet import takes_target

log = Log("awa")

_registered = Counter("awa_callbacks_registered_total", "Callbacks registered by this process")
_responses = Counter(
    "awa_callback_responses_total",
    "Responses to callbacks received by this process, by action and result",
    ["action", "outcome"],
)
_timed_out = Counter("awa_callbacks_timed_out_total", "Callbacks that timed out")

MAX_CALLBACKS = 1_000
LIST_MAX_ROWS = 50

Resolution: TypeAlias = Literal["complete", "fail", "retry", "resume", "heartbeat", "time_out"]


class Registered(NamedTuple):
    """A new callback."""

    callback_id: UUID
    registered_at: datetime
    expires_at: datetime


class Resolved(NamedTuple):
    """The effect of a response, and the current state of the callback and its job."""

    outcome: str
    job_id: int | None
    job_state: str | None
    resolution: str | None
    resolved_at: datetime | None
    resolved_by: str | None
    expires_at: datetime | None


class AwaitedCallback(TypedDict):
    """A callback as its waiting handler reads it. `lane_seq` and `claim_no` name the attempt."""

    lane_seq: int
    claim_no: int
    resolution: Annotated[str | None, "None until there is a response"]
    payload: Any
    error: Any
    left_s: Annotated[float, "the time until it expires"]


class JobCallback(TypedDict):
    """A callback of a job."""

    callback_id: UUID
    job_id: int
    attempt: int
    queue: str
    kind: str
    registered_at: datetime
    timeout_s: float
    expires_at: datetime
    waiting_since: datetime | None
    resolution: str | None
    payload: Any
    error: Any
    resolved_at: datetime | None
    resolved_by: str | None
    applied_at: datetime | None
    led_to: str | None
    follows_completion: Annotated[int, "number of follow-ups if the job completes"]
    follows_failure: Annotated[int, "number of follow-ups if the job fails permanently"]
    waits: Annotated[bool, "whether the job is waiting for this callback"]


class Callback(JobCallback):
    """A callback, its response and the state of its job.

    Attributes:
        callback_id: The callback ID.
        job_id: The ID of the job that registered it.
        job_state: The job's current state, or None if the job was deleted.
        attempt: The number of the attempt that registered it.
        queue: The job's queue.
        kind: The job's kind.
        registered_at: When the handler registered it.
        timeout_s: Its timeout in seconds.
        expires_at: When it times out, unless a heartbeat extends it.
        waits: Whether the job is waiting for this callback.
        waiting_since: When the job began to wait.
        resolution: How it was resolved, such as "complete" or "time_out", or None if it is open.
        payload: The payload of the response.
        error: The error of the response.
        resolved_at: When it was resolved.
        resolved_by: Who responded.
        applied_at: When the response took effect on the job.
        led_to: What became of the job as a result.
        follows_completion: The number of follow-up jobs if the job completes.
        follows_failure: The number of follow-up jobs if the job fails permanently.
    """

    job_state: str | None


class CallbackResult(TypedDict):
    """The effect of a response to a callback.

    Attributes:
        callback_id: The callback's ID.
        action: The type of response, such as "complete".
        outcome: "applied", "recorded" (the job will receive the response when its attempt ends,
            or if its cancellation is undone) or "extended".
        job_id: The ID of the job that registered the callback.
        state: The job's current state.
        expires_at: When the callback times out.
    """

    callback_id: UUID
    action: str
    outcome: Annotated[
        str,
        "applied, recorded (a running or cancelled job receives it later) or extended",
    ]
    job_id: int
    state: Annotated[str | None, "the job's current state"]
    expires_at: datetime


async def register(
    conn: Connection,
    runtime_id: UUID,
    attempt: tuple[int, int, int],
    timeout_s: float,
    callback_id: UUID | None = None,
) -> Registered | None:
    """Register a callback for an attempt. None if this runtime no longer owns it.

    With a `callback_id`, the call can be repeated.
    """
    lane_id, claim_no, lane_seq = attempt
    params = {"runtime": runtime_id, "lane": lane_id, "claim_no": claim_no, "seq": lane_seq}
    callback = {"timeout_s": timeout_s, "id": callback_id}
    row = await run.row(conn, "callbacks/register", {**params, **callback})
    _registered.add(int(row is not None))
    return None if row is None else Registered(**row)


async def resolve(
    conn: Connection,
    callback_id: UUID,
    resolution: Resolution,
    *,
    payload: Any = None,
    error: Mapping[str, Any] | None = None,
    by: str | None = None,
    timeout_s: float | None = None,
) -> Resolved:
    """Record the response to a callback."""
    row = await run.row(
        conn,
        "callbacks/resolve",
        {
            "forwards": will_forward(conn),
            "id": callback_id,
            "resolution": resolution,
            "payload": None if payload is None else orjson.dumps(payload).decode(),
            "error": None if error is None else orjson.dumps(dict(error)).decode(),
            "by": by,
            "timeout_s": timeout_s,
        },
    )
    assert row is not None
    return Resolved(**row)


async def time_out(
    conn: Connection, *, max_callbacks: int = MAX_CALLBACKS, now: datetime | None = None
) -> int:
    """End the wait of expired callbacks. Returns how many."""
    params = {"limit": max_callbacks, "now": now}
    return int(await run.value(conn, "awa.time_out_callbacks", params))


async def read_response(conn: Connection, callback_id: UUID) -> AwaitedCallback:
    """Return a callback with its response, if it has one. Raises NotFound."""
    row = await run.row(conn, "callbacks/callback_response", {"callback_id": callback_id})
    if row is None:
        raise _unknown(callback_id)
    return cast("AwaitedCallback", row)


async def keep_follow_ups(
    conn: Connection, follow_ups: Mapping[UUID, tuple[Sequence[NewJob], Sequence[NewJob]]]
) -> None:
    """Store the follow-ups of the waiting jobs, for completion and for failure."""
    await run.count(
        conn,
        "callbacks/keep_follow_ups",
        {
            "callback_ids": list(follow_ups),
            "if_completed": documents(
                [_as_document(completed) for completed, _ in follow_ups.values()]
            ),
            "if_failed": documents([_as_document(failed) for _, failed in follow_ups.values()]),
        },
    )


async def use(conn: Connection, callback_id: UUID) -> None:
    """Record that a handler has received the response."""
    await run.count(conn, "callbacks/use_callback", {"callback_id": callback_id})


async def of_job(conn: Connection, job_id: int) -> list[JobCallback]:
    """Return the newest 50 callbacks of a job."""
    params = {"job_id": job_id, "max_rows": LIST_MAX_ROWS}
    return cast("list[JobCallback]", await run.rows(conn, "callbacks/callbacks_of_job", params))


async def retain(
    conn: Connection, *, keep_s: float, max_rows: int = MAX_CALLBACKS, now: datetime | None = None
) -> int:
    """Delete up to `max_rows` old callbacks with a response. Returns how many."""
    params = {"keep_s": keep_s, "max_rows": max_rows, "now": now}
    return await run.count(conn, "callbacks/retain_callbacks", params)


def _as_document(jobs: Sequence[NewJob]) -> list[dict[str, Any]]:
    """Return what awa.insert_kept_follow_ups reads. The arguments are text, to stay unchanged."""
    stored = [{"args": job.args_json.decode(), **job.options} for job in jobs]
    for document in stored:
        if document.get("run_at") is not None:
            document["run_at"] = document["run_at"].isoformat()
    return stored


async def time_out_due(conn: Connection, now: datetime | None = None) -> int:
    """End the wait of expired callbacks. Usually there are none, so the first check is cheap."""
    if not await run.value(conn, "callbacks/time_outs_due", {"now": now}):
        return 0
    ended = await time_out(conn, now=now)
    _timed_out.add(ended)
    if ended:
        log.info("%d callbacks timed out", ended)
    return ended


PAYLOAD_MAX_BYTES: Final = 1024 * 1024
ERROR_MAX_CHARS: Final = 4_000


def check_payload(payload: object, *, field: str = "payload") -> Any:
    """Return the payload as plain JSON values.

    At most 1 MiB, without NUL, which jsonb rejects, and without values that JSON would change.
    """
    try:
        written = json.dumps({field: payload})
    except orjson.JSONEncodeError as problem:
        raise invalid_field(field, f"can't be stored: {problem}") from problem
    if json.has_nul(written):
        raise invalid_field(field, "must not contain the NUL character")
    if (size := json.size_in_jsonb(written)) > PAYLOAD_MAX_BYTES:
        raise invalid_field(
            field, f"at most {PAYLOAD_MAX_BYTES} bytes, got {size}",
            hint="store the document elsewhere, and send where it is",
        )  # fmt: skip
    read = json.loads(written)[field]
    if not are_equal(payload, read):
        remedy = "convert it to JSON values, such as text"
        found = changes(payload, read, field)
        refuse_changes("the response", (change._replace(remedy=remedy) for change in found))
    return read


def check_error(error: object) -> dict[str, Any] | None:
    """Return an error, given as text or as an object with `error`. None for an empty one."""
    if error is None:
        return None
    document = {"error": error} if isinstance(error, str) else error
    if not isinstance(document, Mapping) or not isinstance(document.get("error"), str):
        raise invalid_field(
            "error", f"expected a string, or an object with a string `error`, got {error!r}"
        )
    detail: dict[str, Any] = check_payload(dict(document), field="error")
    detail["error"] = detail["error"][:ERROR_MAX_CHARS]
    return detail


_RESOLUTION_WORDS: Final = {
    "complete": "it was completed",
    "fail": "a failure was reported",
    "retry": "a retry was requested",
    "resume": "its job was resumed",
    "time_out": "it timed out",
    "abandoned": "no job waited for it, so it was closed",
}


@takes_target(merge.first)
async def respond(
    conn: Connection,
    callback_id: UUID | str,
    action: Action | str,
    *,
    payload: Any = None,
    error: Any = None,
    timeout_seconds: float | None = None,
    by: str | None = None,
) -> CallbackResult:
    """Respond to a callback. Raises ValidationError, NotFound, and Conflict if it has no effect."""
    checked_id = check_callback_id(callback_id)
    checked_action = check_action(action)
    if timeout_seconds is not None and checked_action is not Action.HEARTBEAT:
        raise invalid_field("timeout_seconds", "is for a heartbeat only")
    detail = check_error(error)
    resolved = await resolve(
        conn,
        checked_id,
        checked_action.value,
        payload=check_payload(payload),
        error=detail if checked_action in {Action.FAIL, Action.RETRY} else None,
        by=None if by is None else check_actor(by, field="by"),
        timeout_s=None if timeout_seconds is None else check_timeout(timeout_seconds),
    )
    _responses.add(1, checked_action.value, resolved.outcome)
    _refuse(checked_id, resolved)
    return {
        "callback_id": checked_id,
        "action": checked_action.value,
        "outcome": resolved.outcome,
        "job_id": cast("int", resolved.job_id),
        "state": resolved.job_state,
        "expires_at": cast("datetime", resolved.expires_at),
    }


@takes_target(merge.first)
async def get(conn: Connection, callback_id: UUID | str) -> Callback:
    """Return a callback with its state. Raises NotFound, ValidationError."""
    checked_id = check_callback_id(callback_id)
    row = await run.row(conn, "callbacks/get_callback", {"callback_id": checked_id})
    if row is None:
        raise _unknown(checked_id)
    return cast("Callback", row)


def _refuse(callback_id: UUID, resolved: Resolved) -> None:
    """Raise the error for a response that had no effect."""
    if resolved.outcome == "not_found":
        raise _unknown(callback_id)
    if resolved.outcome not in {"resolved", "over", "late"}:
        return
    job = f"job {resolved.job_id} is {resolved.job_state or 'gone'}"
    details = {
        "reason": resolved.outcome,
        "job_id": resolved.job_id,
        "state": resolved.job_state,
        "resolution": resolved.resolution,
        "resolved_at": None if resolved.resolved_at is None else resolved.resolved_at.isoformat(),
        "expires_at": None if resolved.expires_at is None else resolved.expires_at.isoformat(),
    }
    if resolved.outcome == "over":
        raise Conflict(
            f"no job waits for callback {callback_id} any more: {job}",
            hint="its attempt has already ended; nothing was changed",
            details=details,
        )
    if resolved.outcome == "late":
        raise Conflict(
            f"callback {callback_id} timed out at {details['expires_at']}, and {job}",
            hint="the job is retried, or fails if no attempts are left; nothing was changed",
            details=details,
        )
    resolution = _RESOLUTION_WORDS[resolved.resolution or "abandoned"]
    by = f" by {resolved.resolved_by}" if resolved.resolved_by else ""
    raise Conflict(
        f"callback {callback_id} is already resolved: "
        f"{resolution}{by} at {details['resolved_at']}, and {job}",
        hint="only the first response counts; nothing was changed",
        details=details,
    )


def _unknown(callback_id: UUID) -> NotFound:
    return NotFound(
        f"there is no callback {callback_id}",
        hint="it may have been deleted after its retention period",
    )
