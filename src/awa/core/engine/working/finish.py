"""End attempts in sets."""

from collections.abc import Sequence
from typing import Any, Literal, NamedTuple, Required, TypeAlias, TypedDict
from uuid import UUID

from awa.core import json
from awa.core.db import run
from awa.core.db.arrays import int4_array, int8_array
from awa.core.db.run import Connection
from awa.core.engine.working.documents import documents

# Plain strings instead of an enum, because the worker compares and counts them for every job.
AttemptOutcome: TypeAlias = Literal[
    "completed",
    "retried",  # runs again if it has attempts left, and fails otherwise
    "failed",  # permanently
    "cancelled",
    "snoozed",  # runs again later, and the attempt doesn't count
    "returned",  # handed back to its queue, and the attempt doesn't count
    "waiting",  # for a callback
]


class AttemptError(TypedDict, total=False):
    """The error that a worker reports for an attempt. The database adds it to the job's errors."""

    error: Required[str]  # the message
    kind: Required[str]  # usually the name of the exception's class
    traceback: str
    counts: bool  # false if the job gets this attempt back
    still_running: bool  # the attempt has ended at its timeout, and its handler went on
    awaits_thread: bool  # its retry waits for that handler, even without a key; not stored
    keeps_key: bool  # its handler or a thread goes on, and keeps any concurrency key; not stored
    wait: Literal["pacing", "requested"]  # set if the handler has asked for the retry itself
    arguments: Sequence[str]  # the argument names that this version of the task doesn't know
    lost_follow_ups: bool  # the jobs of on_failed weren't enqueued; the traceback says why
    exit: str  # how the handler's process ended, in words
    crashes: int  # the crashes of shared processes that the job was in, including this one
    shared_with: int  # how many other jobs were running in this crash
    process_crashes: int  # how often the job has killed a process of its own


class RecordedSteps(NamedTuple):
    """The latest entries that an attempt has added to the journal of its workflow."""

    workflow_id: int
    keys: list[str]


class Ending(NamedTuple):
    """How an attempt ended. None for `delay_s` means the default backoff. `metadata` is merged into
    the job's.

    `callback_id` is the callback that a `waiting` attempt waits for. If the database has lost the
    `steps`, the attempt counts as not owned, and the leader rescues it.
    """

    lane_id: int
    claim_no: int
    lane_seq: int
    outcome: AttemptOutcome
    delay_s: float | None = None
    error: AttemptError | None = None
    metadata: dict[str, Any] | None = None
    callback_id: UUID | None = None
    steps: RecordedSteps | None = None


async def finish(
    conn: Connection, runtime_id: UUID | None, endings: Sequence[Ending]
) -> dict[int, str]:
    """End attempts. Returns the new job state by lane_seq, for the attempts that were still owned.

    Repeating the call changes nothing.
    """
    if not endings:
        return {}
    has_steps = any(e.steps for e in endings)
    if not has_steps and all(e.outcome == "completed" and not e.metadata for e in endings):
        lost = await complete(conn, runtime_id, *zip(*(e[:3] for e in endings), strict=True))
        return {e.lane_seq: "completed" for e in endings if e.lane_seq not in lost}
    statement = "awa.finish"
    params: dict[str, Any] = {
        "runtime": runtime_id,
        "lanes": [e.lane_id for e in endings],
        "claim_nos": [e.claim_no for e in endings],
        "seqs": [e.lane_seq for e in endings],
        "outcomes": [e.outcome for e in endings],
        "delays_s": _unless_all_none([e.delay_s for e in endings]),
        "errors": documents([e.error for e in endings]),
        "metadata": documents([e.metadata for e in endings]),
        "callbacks": _unless_all_none([e.callback_id for e in endings]),
    }
    if has_steps:
        statement = "working/finish_unless_steps_lost"
        relies_on = [e.steps._asdict() if e.steps else {} for e in endings]
        params["relies_on"] = json.dumps(relies_on).decode()
    return dict(await run.tuples(conn, statement, params, binary=True))


async def complete(
    conn: Connection,
    runtime_id: UUID | None,
    lane_ids: Sequence[int],
    claim_nos: Sequence[int],
    lane_seqs: Sequence[int],
) -> set[int]:
    """End attempts as completed. Returns the lane_seqs that were no longer owned."""
    params = {
        "runtime": runtime_id,
        "lanes": int4_array(lane_ids),
        "claim_nos": int8_array(claim_nos),
        "seqs": int8_array(lane_seqs),
    }
    return {row[0] for row in await run.frequent_tuples(conn, "awa.complete", params)}


def _unless_all_none[T](values: list[T | None]) -> list[T | None] | None:
    return None if all(value is None for value in values) else values
