"""The steps of a trial. All its state is in the operation's row, so any leader can continue."""

import random
from collections import Counter
from contextvars import ContextVar
from datetime import datetime, timedelta
from typing import Final, Literal
from uuid import UUID

from awa.batch.operation import BatchOperation, OperationState, operation_from_row
from awa.batch.request import trial
from awa.batch.request.plan import ParsedOperation
from awa.batch.request.records import read
from awa.batch.request.trial import Verdict
from awa.batch.rows import TrialError, TrialProgress
from awa.batch.run import sequential_order
from awa.batch.run.chunk import ChunkDone, run_chunk
from awa.batch.run.steps import StepContext
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.fleet.gather import Databases, gather
from awa.core.query.advising import remarks
from awa.core.query.finding import variants
from awa.core.units.formatting import with_zone

POLL_FIRST_S: Final = 0.2
POLL_MAX_S: Final = 5.0
STALLED_AFTER: Final = timedelta(minutes=10)
RECHECK_AFTER: Final = timedelta(seconds=1)
# A part that hasn't appeared after this time is missing, and the verdict doesn't wait for it.
SUBMIT_MAX: Final = timedelta(minutes=2)
RECHECK_PROBES: Final = 75
RECENT_MAX_JOBS: Final = 50
# Skipped jobs are replaced, up to this many times the size of the sample.
DRAWS_MAX_FACTOR: Final = 20
REMARKS_MAX_QUEUES: Final = 3
ERRORS_MAX_COUNT: Final = 20

FLEET: Final[ContextVar[Databases | None]] = ContextVar("awa_fleet", default=None)
"""All databases, in the tasks of a process that serves a fleet."""


def is_due(operation: BatchOperation) -> bool:
    """Return whether the next step of a running operation belongs to its trial."""
    state = operation.trial.get("state", "overridden")
    if state == "passed" and operation.pending:
        return _age(operation, "checked_at") >= RECHECK_AFTER
    return state in ("sampling", "watching", "failed")


def is_shared(operation: BatchOperation) -> bool:
    """Return whether the verdict covers several databases, which this process can reach."""
    return "shared" in operation.trial and FLEET.get() is not None


async def step(
    conn: Connection, operation: BatchOperation, context: StepContext
) -> ChunkDone | None:
    """Change the next job of the sample, or count results and apply the verdict."""
    if operation.trial["state"] == "sampling":
        return await _sample(conn, operation, context)
    if operation.trial["state"] == "failed":  # resumed by a release without trials
        await trial.override(conn, operation, context.actor)
        return None
    if not operation.pending and not (is_shared(operation) and operation.processed):
        # No jobs remain that the verdict could protect.
        await context.set_state(conn, operation, OperationState.COMPLETED)
        return None
    count = _count_recent if operation.trial["state"] == "passed" else _count_sample
    operation = await count(conn, operation, context)
    if not is_shared(operation):
        await _apply(conn, operation, trial.verdict_of([operation.trial]), context)
    return None


async def _sample(
    conn: Connection, operation: BatchOperation, context: StepContext
) -> ChunkDone | None:
    """Change the job after the cursor, and move the cursor a random distance ahead.

    The distances spread the sample over the items that are `left` after the cursor. Each step reads
    only its own part of them. The cursor also has the job that was `drawn`, in case an older
    sequential job takes its place.
    """
    state = operation.trial
    chunk = None
    drawn = operation.cursor.get("drawn")
    sample = list(state.get("sample", ()))
    draws = state.get("draws", 0)
    items_left = state.get("left", 0)
    if draws:
        parsed = ParsedOperation.of(operation)
        chunk = await run_chunk(conn, operation, parsed, rows=1, guard=context.guard)
        if chunk.operation.processed > operation.processed:
            sample.append(chunk.operation.cursor["after"])
        operation = chunk.operation
    missing_jobs = min(state["jobs"] - operation.processed, operation.pending)
    if missing_jobs <= 0 or draws > DRAWS_MAX_FACTOR * state["jobs"]:
        now = operation.updated_at.isoformat()
        changes = {"state": "watching", "sample": sample, "waiting": len(sample), "since": now}
        event = ("trial_started", context.actor, f"changed a sample of {len(sample):,}")
        await trial.store(conn, operation, changes, cursor={}, event=event)
        return chunk
    after, items_left = (
        (drawn or operation.cursor["after"], items_left) if items_left else (0, operation.pending)
    )
    skip = random.randrange(max(1, 2 * items_left // (missing_jobs + 1)))
    params = {"id": operation.id, "after": after, "skip": skip}
    job_id = await run.value(conn, "run/trial_next", params)
    # Without an item, the next draw begins again at the first one.
    changes = {"sample": sample, "draws": draws + 1, "left": items_left - skip - 1 if job_id else 0}
    chosen = await sequential_order.for_trial(conn, operation, job_id) if job_id else 1
    await trial.store(conn, operation, changes, cursor={"after": chosen - 1, "drawn": job_id})
    return chunk


async def _count_sample(
    conn: Connection, operation: BatchOperation, context: StepContext
) -> BatchOperation:
    jobs = await _results(conn, operation, operation.trial["sample"])
    counts = Counter(job["result"] for job in jobs)
    waiting = [job for job in jobs if job["result"] == "waiting"]
    if waiting:  # or an operation that waits for the verdict would keep it from ever coming
        params = {"id": operation.id, "ids": [job["id"] for job in waiting]}
        await run.rows(conn, "run/free_sample", params)
    why = await _why_waiting(conn, waiting)
    changes: TrialProgress = {"why": why, "errors": _errors(jobs)}
    for result in trial.RESULTS:
        changes[result] = counts[result]
    age = _age(operation, "since")
    event = None
    if age >= STALLED_AFTER and not operation.trial.get("stalled"):
        changes["stalled"] = True
        event = ("trial_stalled", context.actor, trial.in_words({**operation.trial, **changes}))
    wait_s = min(max(age.total_seconds() / 10, POLL_FIRST_S), POLL_MAX_S)
    return await trial.store(conn, operation, changes, wait_s=wait_s, event=event)


async def _why_waiting(conn: Connection, jobs: list[Row]) -> str | None:
    """Return what keeps these jobs from running."""
    reasons = []
    for queue in sorted({job["queue"] for job in jobs})[:REMARKS_MAX_QUEUES]:
        kinds = {job["kind"] for job in jobs if job["queue"] == queue}
        reasons += await remarks.about_target(conn, queue, kinds, needs_worker=True)
    if any(job["held"] for job in jobs):
        reasons.append("A rule holds some of these jobs.")
    if due := [job["run_at"] for job in jobs if job["state"] in ("scheduled", "retryable")]:
        reasons.append(f"The last of them is due at {with_zone(max(due))}.")
    return " ".join(reasons) or None


async def _count_recent(
    conn: Connection, operation: BatchOperation, _: StepContext
) -> BatchOperation:
    params = {"id": operation.id, "upto": operation.cursor.get("after", 0)}
    ids = await run.value(conn, "run/trial_probes", params | {"probes": RECHECK_PROBES})
    jobs = await _results(conn, operation, ids)
    recent = [job for job in jobs if job["result"] in ("succeeded", "failed")][:RECENT_MAX_JOBS]
    failed = sum(job["result"] == "failed" for job in recent)
    changes = {"recent": len(recent), "recent_failed": failed, "errors": _errors(recent)}
    now = await run.value(conn, "db/now")
    return await trial.store(conn, operation, changes | {"checked_at": now.isoformat()})


def _errors(jobs: list[Row]) -> list[TrialError]:
    errors = variants.errors_in(job for job in jobs if job["result"] == "failed")
    return [{"error": row["error"], "jobs": row["jobs"].jobs} for row in errors[:ERRORS_MAX_COUNT]]


async def _results(conn: Connection, operation: BatchOperation, ids: list[int]) -> list[Row]:
    return await run.rows(conn, "run/trial_results", {"id": operation.id, "ids": ids})


def _age(operation: BatchOperation, field: Literal["since", "checked_at"]) -> timedelta:
    """Return the time from a moment of the trial to the last step, by the database's clock."""
    return operation.updated_at - datetime.fromisoformat(operation.trial[field])


async def _apply(
    conn: Connection, operation: BatchOperation, verdict: Verdict | None, context: StepContext
) -> None:
    """Record a verdict in a locked operation, and pause it after a failure."""
    if (
        verdict is None
        or operation.state is not OperationState.RUNNING
        or operation.trial["state"] in (verdict.state, "sampling", "overridden")
    ):
        return
    changes = {"state": verdict.state, "action": verdict.action, "verdict": verdict.reason}
    changes["checked_at"] = operation.updated_at.isoformat()
    event = (verdict.action, context.actor, verdict.reason)
    await trial.store(conn, operation, changes | {"why": None}, event=event)
    if verdict.state == "failed":
        await context.set_state(conn, operation, OperationState.PAUSED, reason=verdict.reason)


async def judge_parts(databases: Databases, operation_id: UUID, context: StepContext) -> bool:
    """Apply one verdict to all parts of a fleet's operation. Any leader may do that at any time.

    Returns False if a database can't be reached. There is no verdict without all parts.
    """
    params = {"ids": [operation_id]}
    gathered = await gather(databases, lambda _, conn: run.rows(conn, "records/parts", params))
    parts = {name: rows[0] for name, rows in gathered.results.items() if rows}
    if not parts:
        return False
    notes = [part["fleet"] for part in parts.values()]
    absent = (
        set.intersection(*({*note["databases"]} - {*note["left_out"]} for note in notes))
        - parts.keys()
    )
    is_new = all(row["updated_at"] - row["submitted_at"] < SUBMIT_MAX for row in parts.values())
    if absent & gathered.errors.keys() or (absent and is_new):
        return False
    # A part that has ended without a verdict won't add any results.
    trials = [
        part["trial"]
        for part in parts.values()
        if not part["finalized_at"] or part["trial"]["state"] == "passed"
    ]
    verdict = trial.verdict_of(trials) if trials else None

    async def apply(name: str, conn: Connection) -> None:
        async with conn.transaction():
            operation = operation_from_row(await read.hold(conn, operation_id))
            # Another leader or a person may have decided since the parts were read.
            if operation.trial["state"] == parts[name]["trial"]["state"]:
                await _apply(conn, operation, verdict, context)

    if verdict is not None:
        (await gather({name: databases[name] for name in parts}, apply)).check()
    return not gathered.errors
