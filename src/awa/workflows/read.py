"""Read the steps of a workflow and what it waits for."""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from operator import itemgetter
from typing import Annotated, Any, Final, TypedDict

from awa.core import json
from awa.core.checks import check_page
from awa.core.db import run
from awa.core.db.arrays import int8_array
from awa.core.db.reading import bounded
from awa.core.db.run import Connection, Row
from awa.core.engine import change as engine
from awa.core.errors import NotFound
from awa.core.fleet.gather import gather
from awa.core.paging import BY_JOB
from awa.core.query.advising import reruns
from awa.core.query.redaction.masking import MASKED, NO_MASK, Mask
from awa.core.states import JobState
from awa.core.tasks.prepare import WORKFLOW_KEY
from awa.core.units.formatting import quantity, with_login
from awa.toolkit.fleet import Target
from awa.workflows.blockers import Blocker, blockers_of
from awa.workflows.definition import AWAITS_KEY, CONTINUED_KEY, PARENT_KEY
from awa.workflows.errors import ERROR_MAX_CHARS, StepFailed
from awa.workflows.hidden import hidden_steps
from awa.workflows.journal import FIRST, ON_CANCEL, PATCHED
from awa.workflows.retries import dead_letters_of
from awa.workflows.values.storing import untagged

PAGE_STEPS: Final = 100
SIGNALS_MAX_ROWS: Final = 20
NAMED_MAX_SIGNALS: Final = 3
# With more unsuccessful children in a step, the shares of failed and cancelled ones are estimated.
SAMPLE_JOBS: Final = 10_000
# A page of steps reads this many children for their times and failures, the latest steps first.
READ_MAX_CHILDREN: Final = 5_000
CHILD_MAX_EVENTS: Final = 10

# A branch or the call in a key: "ship#1/pay#2!1" has the parts "ship#1" and "pay#2".
_PART: Final = re.compile(r"(.+?#\d+)(?:/|(?:!\d*)?$)")
_ENDED: Final = {JobState.COMPLETED, JobState.FAILED, JobState.CANCELLED}
# The type and the state of a step, by the type of its entry.
_ENTRIES: Final = {
    "step": ("inline", "completed"),
    "failed_step": ("inline", "failed"),
    "children": ("children", "waiting"),
    "sleep": ("sleep", "waiting"),
    "receive": ("signal", "waiting"),
    "signal": ("signal", "completed"),
    "timeout": ("signal", "timed_out"),
    "rejected": ("signal", "rejected"),
}
# The type of a step, by the function of its entry.
_MARKERS: Final = {FIRST: "first", ON_CANCEL: "on_cancel", PATCHED: "patched"}


class Children(TypedDict):
    """The child jobs of a step. `open` ones haven't ended, and `deleted` ones hadn't completed."""

    total: int
    completed: int
    open: int
    failed: int
    cancelled: int
    deleted: int
    is_exact: Annotated[bool, "false if the shares of failed and cancelled are estimated"]
    is_handled: Annotated[bool, "whether the workflow continued after their failures"]
    first_id: int
    first_state: Annotated[str | None, "null, like `kind`, once that job has been deleted"]
    kind: str | None


class ChildEvent(TypedDict):
    """A failed attempt or a cancellation of a child, or an operator's change to it."""

    at: datetime
    job_id: int
    description: str
    error: str | None


class Step(TypedDict):
    """A call of a workflow. A fan-out is one step."""

    key: str
    branches: Annotated[list[str], "the branches around it, outermost first"]
    name: str
    type: Annotated[str, "inline, children, sleep, signal, first, patched or on_cancel"]
    state: Annotated[str, "waiting, completed, failed, cancelled, timed_out, rejected or abandoned"]
    recorded_at: datetime
    ended_at: Annotated[
        datetime | None, "null while it waits, and if its children are deleted or too many"
    ]
    until: datetime | None
    value: Annotated[Any, "the result or the payload; null for a fan-out"]
    error: str | None
    sent_by: str | None
    children: Children | None
    child_events: Annotated[list[ChildEvent], "the latest ones, oldest first"]
    note: Annotated[str | None, "the outcome of a race, a patch, a failure or an on_cancel"]


class Wait(TypedDict):
    """The steps, signals and time that a workflow waits for."""

    description: str
    children: int
    open_children: int
    signals: list[str]
    until: datetime | None


class WorkflowDetail(TypedDict):
    """A workflow with its latest steps.

    Attributes:
        id: The ID of the workflow's job.
        kind: The job's kind.
        state: The job's state.
        waits_for: The children, signals or time that the workflow is waiting for, or None.
        blocked_by: One descendant for each reason why the workflow is waiting.
        dead_letters: The first 20 descendants of a failed workflow that its retry leaves failed.
        continued: How often the workflow has continued as new.
        total_steps: The number of steps, including the steps on other pages.
        steps: One page of steps, oldest first, with the steps of each branch together.
        next_cursor: The cursor for the page of earlier steps, or None if there are none.
        unreceived_signals: The oldest 20 signals that the workflow hasn't received.
        copies: The `id` and `state` of the latest 10 copies that reruns have made of it.
    """

    id: int
    kind: str
    state: str
    waits_for: Annotated[Wait | None, "null unless it waits for children, signals or a time"]
    blocked_by: Annotated[list[Blocker], "one descendant for each reason why it waits"]
    dead_letters: Annotated[list[int], "the first 20 descendants that a retry leaves failed"]
    continued: Annotated[int, "how often it has continued as new"]
    total_steps: int
    steps: Annotated[list[Step], "oldest first, with the steps of each branch together"]
    next_cursor: Annotated[str | None, "for the steps before these"]
    unreceived_signals: Annotated[list[Row], "the oldest 20"]
    copies: Annotated[list[reruns.JobCopy], "the latest 10 copies that reruns have made of it"]


async def get(
    conn: Connection,
    job_id: int,
    *,
    limit: int = PAGE_STEPS,
    cursor: str | None = None,
    mask: Mask = NO_MASK,
) -> WorkflowDetail:
    """Return a workflow. Raises ValidationError, TooSlow, and NotFound also for other jobs."""
    engine.check_job_id(job_id)
    async with bounded(conn, "reading this workflow", "ask for fewer steps"):
        if (job := await engine.read_job(conn, job_id)) is None:
            raise engine.no_job(job_id)
        workflow = await of_job(conn, job, limit=limit, cursor=cursor, mask=mask)
    if workflow is None:
        parent = parent_of(job)
        hint = f"it is a step of the workflow {parent}" if parent else f"run: awa job show {job_id}"
        raise NotFound(f"job {job_id} is not a workflow, or hasn't started", hint=hint)
    return workflow


async def of_job(
    conn: Connection, job: Row, *, limit: int = PAGE_STEPS, cursor: str | None = None, mask: Mask
) -> WorkflowDetail | None:
    """As `get`, for a row of `awa.jobs`. Returns None unless it is a workflow."""
    check_page(limit)
    page = {"before_id": BY_JOB.decode(cursor), "max_rows": limit + 1, "sample": SAMPLE_JOBS}
    async with bounded(conn, "reading the steps of this workflow", "try again in a moment"):
        rows = await run.rows(conn, "workflows/steps", {"id": job["id"], **page})
        if not rows and WORKFLOW_KEY not in job["metadata"]:
            return None
        params = {"id": job["id"], "max_rows": SIGNALS_MAX_ROWS}
        signals = await run.rows(conn, "workflows/unreceived", params)
        wait = (await waits(conn, [job["id"]])).get(job["id"])
        blocked_by = await blockers_of(conn, job["id"]) if wait and wait["children"] else []
        copies = await reruns.copies_of(conn, job["id"])
        has_failed = job["state"] == JobState.FAILED
        dead_letters = await dead_letters_of(conn, job["id"]) if has_failed else []
        histories = await _child_histories(conn, rows[:limit])
        # A step's value or error may repeat a secret, and `job` may be masked already.
        stored = await engine.read_job(conn, job["id"]) if mask.names and rows else None
        _, on_any_page = await hidden_steps(conn, job["id"], None, mask) if stored else (False, [])
    continued = job["metadata"].get(CONTINUED_KEY)
    rows, following = BY_JOB.page(rows, limit, lambda row: row["id"])
    steps = [
        _step(row | histories.get(row["id"], {}), job["state"], mask) for row in reversed(rows)
    ]
    _abandon_lost_waits(steps, job["metadata"].get(AWAITS_KEY))
    named = ({row["key"].rpartition("/")[2]: row["value"]} for row in rows)
    sources = [stored["args"], *on_any_page, *named] if stored else []
    values = mask.without_copies([step["value"] for step in steps], sources)
    errors = mask.without_copies([step["error"] for step in steps], sources)
    for step, value, error in zip(steps, values, errors, strict=True):
        step["value"] = value
        step["error"] = error
    events = [event for step in steps for event in step["child_events"]]
    errors = mask.without_copies([event["error"] for event in events], sources)
    for event, error in zip(events, errors, strict=True):
        event["error"] = error
    return {
        "id": job["id"],
        "kind": job["kind"],
        "state": job["state"],
        "waits_for": wait,
        "blocked_by": blocked_by,
        "dead_letters": dead_letters,
        "continued": continued if type(continued) is int else 0,
        "total_steps": rows[0]["total"] if rows else 0,
        "steps": _by_branch(steps),
        "next_cursor": following,
        "unreceived_signals": [
            signal | {"payload": _masked(mask, signal["name"], signal["payload"])}
            for signal in signals
        ],
        "copies": copies,
    }


async def _child_histories(conn: Connection, rows: Sequence[Row]) -> dict[int, Row]:
    """Return what the children of these steps have stored about their ends and failures."""
    ids = []
    room = READ_MAX_CHILDREN
    for row in rows:
        if 0 < (row["child_count"] or 0) <= room:
            ids.append(row["id"])
            room -= row["child_count"]
    params = {"ids": int8_array(ids), "max_events": CHILD_MAX_EVENTS}
    histories = await run.rows(conn, "workflows/child_histories", params) if ids else []
    return {history["step_id"]: history for history in histories}


def _child_event(stored: Mapping[str, Any]) -> ChildEvent:
    error = ": ".join(filter(None, (stored.get("kind"), stored.get("error"))))
    if "change" in stored:
        description = f"{stored['change']} by {with_login(stored['actor'], stored['login'])}"
    elif stored["kind"] in ("Cancelled", "Expired"):
        description = "cancelled"
    else:
        description = f"attempt {stored['attempt']} failed" if stored["attempt"] else "failed"
    return {
        "at": datetime.fromisoformat(stored["at"]),
        "job_id": stored["job_id"],
        "description": description,
        "error": error or None,
    }


def _ended_at(row: Row, kind: str, state: str) -> datetime | None:
    """Return when a call ended. Only a step or a signal is recorded at its end."""
    if state in ("waiting", "abandoned"):
        return None
    if kind == "children":
        return row.get("ended_at")
    ended_at: datetime = row["recorded_at"]
    if kind == "sleep":
        ended_at = max(ended_at, row["wake_at"])
    return ended_at


def parent_of(job: Mapping[str, Any]) -> int | None:
    """Return the id of the workflow that has started a job."""
    parent = job.get("metadata", {}).get(PARENT_KEY)
    return parent if type(parent) is int and parent > 0 else None


def _abandon_lost_waits(steps: list[Step], awaits: object) -> None:
    """Mark the sleeps and signals that have lost a race. Any program can write `awaits`."""
    lost = awaits.get("lost") if isinstance(awaits, dict) else None
    if not isinstance(lost, list):
        return
    for step in steps:
        if step["key"] in lost and step["type"] in ("sleep", "signal") and not step["sent_by"]:
            step["state"] = "abandoned"
            step["ended_at"] = None


def _masked(mask: Mask, name: str, value: Any) -> Any:
    """Hide secrets in a value. The name of its step or signal is treated like a field name."""
    return MASKED if value is not None and mask.hides(name) else mask.value(value)[0]


def _step(row: Row, job_state: str, mask: Mask) -> Step:
    *branches, call = _PART.findall(row["key"])
    kind, state = _ENTRIES[row["type"]]
    name = call.rpartition("#")[0]
    value = row["value"]
    error = None
    children = None
    if kind == "children":
        children = _children(row)
        state = "waiting" if children["open"] else "completed"
        if not children["open"] and children["completed"] < children["total"]:
            state = "failed" if children["failed"] or children["deleted"] else "cancelled"
        has_error = state != "completed" and row["error"] and row["ended_by"] != FIRST
        if children["total"] == 1 and has_error:
            error = ": ".join(filter(None, (row["error_kind"], row["error"])))
    elif state == "failed":
        error = _step_error(value)
        value = None
    elif kind == "inline":
        value = untagged(value)
    elif state == "timed_out":
        value = None
    elif state == "rejected":
        error = str(value)
        value = None
    elif state == "waiting" and job_state in _ENDED and not (kind == "sleep" and row["is_due"]):
        state = "abandoned"
    elif kind == "sleep" and row["is_due"]:
        state = "completed"
    if kind == "signal":
        name = name.removeprefix("receive:")
    step: Step = {
        "key": "/".join([*branches, call]),
        "branches": branches,
        "name": name,
        "type": kind,
        "state": state,
        "recorded_at": row["recorded_at"],
        "ended_at": _ended_at(row, kind, state),
        "until": row["wake_at"],
        "value": _masked(mask, row["kind"] if mask.hides_result(row) else name, value),
        "error": error,
        "sent_by": row["sent_by"],
        "children": children,
        "child_events": sorted(map(_child_event, row.get("events", ())), key=itemgetter("at")),
        "note": _note(row),
    }
    return _as_marker(step, row, job_state) if row["function"] in _MARKERS else step


def _step_error(stored: Mapping[str, Any]) -> str | None:
    """Describe an error that `write_error` has stored. None if it was too large to read."""
    match stored:
        case {
            "kind": StepFailed.__name__,
            "attributes": {"attempts": attempt, "error_kind": kind, "error": message},
        }:
            # Its own message would repeat the name of the step.
            return json.bounded(f"Attempt {attempt}: {kind}: {message}", ERROR_MAX_CHARS)
    return ": ".join(stored[key] for key in ("kind", "error") if key in stored) or None


def _as_marker(step: Step, row: Row, job_state: str) -> Step:
    step["type"] = _MARKERS[row["function"]]
    step["name"] = step["name"].removeprefix(f"{step['type']}:")
    if row["function"] == FIRST and isinstance(row["value"], list):
        step["value"] = row["value"][0]
    if row["function"] == ON_CANCEL and not row["enqueued_id"]:
        is_void = row["is_concluded"] or job_state == JobState.COMPLETED
        step["state"] = "abandoned" if is_void else "waiting"
        step["ended_at"] = None
        if job_state == JobState.CANCELLED and not is_void:
            step["note"] = "enqueued once nothing runs, and the time for an undo has passed"
        elif job_state == JobState.COMPLETED and not row["is_concluded"]:
            step["note"] = "not needed, because the workflow has completed"
    return step


def _note(row: Row) -> str | None:
    if row["function"] == ON_CANCEL:
        if row["enqueued_id"]:
            return f"enqueued as job {row['enqueued_id']} after the cancellation"
        return "withdrawn" if row["is_concluded"] else "enqueued if the workflow is cancelled"
    if row["function"] == PATCHED:
        return f"patch: takes the {'new' if row['value'] else 'old'} path"
    if row["function"] == FIRST:
        index, *name = row["value"] if isinstance(row["value"], list) else [row["value"]]
        return f"won by {name[0] if name else 'the call'}, with index {index}"
    if row["type"] == "failed_step" and row["wake_at"]:
        return "another attempt follows"
    if row["type"] == "failed_step" and row["was_unhandled"]:
        return "a retry of the workflow runs it again"
    if row["was_refused"]:
        return "a result was refused, and replaced after a retry"
    return "no longer awaited" if row["ended_by"] == FIRST else None


def _children(row: Row) -> Children:
    unsuccessful = row["unsuccessful"]
    cancelled = round(unsuccessful * (row["cancelled_share"] or 0))
    return {
        "total": row["child_count"],
        "completed": row["child_count"] - row["not_completed"] - row["deleted"],
        "open": row["not_completed"] - unsuccessful,
        "failed": unsuccessful - cancelled,
        "cancelled": cancelled,
        "deleted": row["deleted"],
        "is_exact": unsuccessful <= SAMPLE_JOBS,
        "is_handled": row["is_concluded"] and row["ended_by"] is None,
        "first_id": row["first_child"],
        "first_state": row["child_state"],
        "kind": row["kind"],
    }


def _by_branch(steps: list[Step]) -> list[Step]:
    """Move the steps of each branch up to its first one."""
    branch_starts: dict[tuple[str, ...], int] = {}
    sort_keys = []  # for each step: where each branch around it starts, and then its own index
    for index, step in enumerate(steps):
        paths = [tuple(step["branches"][: depth + 1]) for depth in range(len(step["branches"]))]
        starts = [branch_starts.setdefault(path, index) for path in paths]
        sort_keys.append([*starts, index])
    return [steps[index] for *_, index in sorted(sort_keys)]


async def waits(conn: Connection, job_ids: Sequence[int]) -> dict[int, Wait]:
    """Return what these jobs wait for, if they are workflows or beyond the limit of a gather."""
    params = {"ids": int8_array(list(job_ids))}
    found = {row["job_id"]: _wait(row) for row in await run.rows(conn, "workflows/waits", params)}
    for row in await run.rows(conn, "workflows/window_waits", params):
        cause = f"workflow {row['workflow_id']} runs {quantity(row['places'], 'call')} at a time"
        if row["keyless_id"] is not None:
            cause = f"workflow {row['keyless_id']} must get its concurrency key first"
        found[row["job_id"]] = {
            "description": f"Waiting for its turn: {cause}",
            "children": 0,
            "open_children": 0,
            "signals": [],
            "until": None,
        }
    return found


def _wait(row: Row) -> Wait:
    # Any program can write the metadata.
    signals = [str(name) for name in row["signals"]] if isinstance(row["signals"], list) else []
    until = None
    with suppress(TypeError, ValueError):
        until = datetime.fromisoformat(row["until"]).astimezone()
    parts = []
    if row["open"] and row["children"] == 1:
        parts.append(f"the step {row['step'].removesuffix('#1')}")
    elif row["open"]:
        parts.append(f"{row['open']:,} of {row['children']:,} children")
    if len(signals) > NAMED_MAX_SIGNALS:
        parts.append(quantity(len(signals), "signal"))
    elif len(signals) > 1:
        parts.append(f"the signals {', '.join(signals)}")
    elif signals:
        parts.append(f"the signal {signals[0]}")
    conjunction = " or " if row["is_race"] else " and "
    idle = "Waiting to continue after its children" if row["children"] else "Sleeping"
    return {
        "description": f"Waiting for {conjunction.join(parts)}" if parts else idle,
        "children": row["children"],
        "open_children": row["open"],
        "signals": signals,
        "until": until,
    }


async def add_waits(target: Target, jobs: Sequence[Row]) -> None:
    """Add `waits_for` to the waiting workflows among these rows of `awa.jobs`."""
    scheduled = [job for job in jobs if job["state"] == "scheduled"]

    async def add(database: str, conn: Connection) -> None:
        by_id = {job["id"]: job for job in scheduled if job.get("database", database) == database}
        async with bounded(conn, "counting the children of workflows", "search for fewer jobs"):
            for job_id, wait in (await waits(conn, list(by_id))).items():
                by_id[job_id]["waits_for"] = wait

    if scheduled:
        (await gather(target, add)).check()
