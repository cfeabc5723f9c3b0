"""Change single jobs: enqueue, cancel, retry, move, reschedule, and set the priority.

The functions for sets of jobs do the work. If nothing was changed, the reason is looked up. If
another transaction has locked the job, the change is retried for some seconds. The job's history
names the `actor` of a change, by default the database user.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from datetime import datetime
from functools import partial
from time import monotonic
from typing import Any, Final, TypeAlias, TypedDict, cast

from awa import batch
from awa.core.checks import check_priority, check_queue, check_reason
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.engine import change as engine
from awa.core.engine.change import check_job_id, check_retried, get_job
from awa.core.engine.inserting import unique
from awa.core.engine.inserting.insert import insert_prepared
from awa.core.engine.inserting.published import JobByName, PublishedOptions
from awa.core.errors import (
    AwaError,
    Conflict,
    FieldProblem,
    NotFound,
    UniqueConflict,
    ValidationError,
    invalid_field,
    invalid_fields,
)
from awa.core.job import Job
from awa.core.json import with_long_integers
from awa.core.options import SEQUENTIAL_KEY, JobOptions, check_options, check_run_at
from awa.core.query.advising import remarks
from awa.core.query.recorded_changes import RecordedChange
from awa.core.states import JobState
from awa.core.tasks.prepare import (
    Draft,
    NewJob,
    complete_options,
    prepare_many,
    prepare_unchecked,
    task_of,
)
from awa.core.tasks.task import Tasks
from awa.core.units.formatting import exact_time, quantity
from awa.core.units.times import has_passed
from awa.jobs.any_connection import naming_missing_role, read_job
from awa.toolkit import merge
from awa.toolkit.fleet import takes_target

_NOT_OPTIONS: Final = ("args", "task_options")
_CANCELLED: Final = RecordedChange("cancelled")
_STAYS_CANCELLED: Final = "if the call's transaction commits, no undo will restart the job"


async def enqueue(
    conn: Connection,
    new_jobs: Sequence[Mapping[str, Any]],
    *,
    several: bool,
    names: remarks.NewNames,
) -> tuple[list[Job[Any]], list[str]]:
    """Insert jobs in the caller's transaction. Returns them in order, and remarks about names.

    Each mapping has `args`, job options, and may have `task_options`. All options are checked
    before anything is written. With `several`, the fields of a ValidationError start with the job's
    position in the list.
    """
    drafts: list[Draft[Any]] = []
    problems: list[FieldProblem] = []
    for index, job in enumerate(new_jobs):
        options = cast("JobOptions", {name: job[name] for name in job if name not in _NOT_OPTIONS})
        try:
            if options.get("kind") is None:
                raise invalid_field("kind", "is missing")
            check_options(options)
            drafts.append(Draft(with_long_integers(job.get("args", {})), **options))
        except ValidationError as problem:
            prefix = f"jobs[{index}]." if several else ""
            problems += [FieldProblem(prefix + p.field, p.message) for p in problem.fields]
    if problems:
        raise invalid_fields("list of jobs" if several else "job", problems)
    explicit_fields = [tuple(job) if job.get("task_options", True) else None for job in new_jobs]
    published = PublishedOptions()
    checked = zip(prepare_many(drafts, {}, checked=False), explicit_fields, strict=True)
    jobs = await published.add_to(conn, [JobByName(*job, fields) for job, fields in checked])
    warnings = await names.about(conn, new_jobs)
    return await insert_prepared(conn, drafts, jobs), warnings


# How long, and how often, to retry the change of a locked job.
LOCKED_TIMEOUT_S: Final = 5.0
LOCKED_PAUSE_S: Final = 0.02

Warn: TypeAlias = Callable[[list[str]], object]
"""Receives the warnings about a change, such as that it has released a held job."""


async def cancel_job(
    conn: Connection,
    job_id: int,
    *,
    reason: str | None = None,
    actor: str | None = None,
    still: Callable[[], Awaitable[None]] | None = None,
    warn: Warn | None = None,
) -> Job[Any]:
    """Cancel a job that waits, runs or halts its key. Raises NotFound, and Conflict for others.

    A cancelled job raises Conflict too, but the call is recorded, so that no undo restarts the job.
    `still` is called after the job is locked, and can raise an error to prevent the change.
    """
    reason = check_reason(reason)
    released = 0
    was_running = False

    async def waiting() -> bool:
        if (position := await engine.lock_one(conn, job_id)) is None:
            return False
        if still is not None:
            await still()
        await engine.cancel_one(conn, job_id, position, reason)
        return True

    async def claimed() -> bool:
        nonlocal was_running
        if still is not None:
            await still()
        was_running = bool(await engine.cancel_running(conn, [job_id], reason=reason))
        return was_running

    async def ended() -> bool:
        nonlocal released
        if (await read_job(conn, job_id)).metadata.get(SEQUENTIAL_KEY) is not True:
            return False
        if still is not None:
            await still()
        released = await run.value(conn, "jobs/behind_halt", {"id": job_id}) if warn else 0
        return bool(await run.value(conn, "awa.cancel_halting", {"id": job_id, "reason": reason}))

    # Programs cancel their own jobs as a matter of course, so only operators are warned.
    consequences = _warning(conn, job_id, "cancel", {}, warn) if warn else nullcontext()
    async with naming_missing_role(conn, "cancel jobs"), consequences:
        job = await _change(
            conn,
            job_id,
            _CANCELLED,
            actor,
            waiting,
            sets={},
            claimed=claimed,
            ended=ended,
            reason=reason,
        )
    if warn and was_running:
        asked = "It was running, and its handler is asked to stop."
        warn([f"{asked} {batch.THREAD_GOES_ON} Until then, a retry would run beside it."])
    if warn and released:
        warn([f"This releases {quantity(released)}, which will run without the cancelled job."])
    is_unwarned = warn is None and SEQUENTIAL_KEY in job.metadata
    if is_unwarned and await run.value(conn, "jobs/leaves_gap", {"id": job_id}):
        remarks.log([f"Later jobs with the key of job {job_id} will run without it."])
    return job


async def set_job_priority(
    conn: Connection,
    job_id: int,
    priority: int,
    *,
    actor: str | None = None,
    warn: Warn = remarks.log,
) -> Job[Any]:
    """Change the priority of a waiting job. Raises NotFound, and Conflict if it doesn't wait."""
    check_priority(priority)
    waiting = partial(_relocate, conn, job_id, engine.relocate, priority=priority)
    spec = {"priority": priority}
    async with _warning(conn, job_id, "set_priority", spec, warn):
        change = RecordedChange("given", f"priority {priority}")
        return await _change(conn, job_id, change, actor, waiting, sets=spec)


async def move_job(
    conn: Connection,
    job_id: int,
    queue: str,
    priority: int | None = None,
    *,
    actor: str | None = None,
    warn: Warn = remarks.log,
) -> Job[Any]:
    """Move a waiting job to another queue, optionally with another priority. Raises NotFound,
    Conflict. `warn` receives the remarks about the queue.
    """
    check_queue(queue)
    if priority is not None:
        check_priority(priority)
    waiting = partial(_relocate, conn, job_id, engine.relocate, queue=queue, priority=priority)
    with_priority = f" with priority {priority}" if priority else ""
    change = RecordedChange("moved", f"to {queue}{with_priority}")
    warnings = await remarks.about_target(conn, queue)
    spec = {"queue": queue, "priority": priority}
    async with _warning(conn, job_id, "move_queue", spec, warn):
        job = await _change(conn, job_id, change, actor, waiting, sets=spec)
    warn(warnings)
    return job


async def reschedule_job(
    conn: Connection,
    job_id: int,
    run_at: datetime | str,
    *,
    actor: str | None = None,
    warn: Warn = remarks.log,
) -> Job[Any]:
    """Change when a waiting job is due. Raises NotFound, and Conflict if it doesn't wait."""
    due = check_run_at(run_at)
    waiting = partial(_relocate, conn, job_id, engine.reschedule, run_at=due)
    change = RecordedChange("rescheduled", f"to {exact_time(due)}")
    spec = {"run_at": due}
    async with _warning(conn, job_id, "reschedule", spec, warn):
        job = await _change(conn, job_id, change, actor, waiting, sets=spec)
    if has_passed(due):  # which is no mistake if a program has computed the time
        warn([f"{exact_time(due)} is in the past, so the job is due now."])
    return job


async def retry_job(
    conn: Connection, job_id: int, *, actor: str | None = None, warn: Warn = remarks.log
) -> Job[Any]:
    """Run a failed, cancelled, retryable or scheduled job now. Raises NotFound, and Conflict in
    other states.
    """
    async with _warning(conn, job_id, "retry", {}, warn), conn.transaction():
        retried = await engine.retry_jobs(conn, [check_job_id(job_id)])
        job = await get_job(conn, job_id)
        check_retried(job_id, retried)
        if not retried:
            raise _conflict(job, "retried")
        await engine.record_change(conn, job_id, "retried", actor, sets={})
    return job


@asynccontextmanager
async def _warning(
    conn: Connection, job_id: int, op_kind: str, spec: Mapping[str, Any], warn: Warn
) -> AsyncIterator[None]:
    """After the block has changed a job, pass on what an operation's preview would have said."""
    warnings = await batch.consequences_of_job(conn, op_kind, spec, check_job_id(job_id))
    yield
    warn(warnings)


async def _change(
    conn: Connection,
    job_id: int,
    change: RecordedChange,
    actor: str | None,
    waiting: Callable[[], Awaitable[bool]],
    *,
    sets: Mapping[str, object],
    claimed: Callable[[], Awaitable[bool]] | None = None,
    ended: Callable[[], Awaitable[bool]] | None = None,
    reason: str | None = None,
) -> Job[Any]:
    """Change a job, or raise the error that explains why not. `waiting` also locks it."""

    async def record() -> None:
        async with _because(conn, reason):
            await engine.record_change(conn, job_id, change.encode(), actor, sets=sets)

    check_job_id(job_id)
    began_s = monotonic()
    while True:
        async with conn.transaction():
            if await waiting():
                await record()
                break
        obstacle = await engine.explain_one(conn, job_id)
        if otherwise := {"claimed": claimed, "finished": ended}.get(obstacle):
            async with conn.transaction():
                if await otherwise():
                    await record()
                    break
        if obstacle == "cancelled" and change == _CANCELLED:
            if not await engine.cancel_again(conn, [job_id], actor):
                raise _already_cancelled(job_id)
        elif obstacle not in ("locked", "claimed") or (obstacle == "claimed" and claimed is None):
            raise _conflict(await read_job(conn, job_id), change.encode())
        await wait_for_lock(conn, job_id, began_s)
    return await read_job(conn, job_id)


@asynccontextmanager
async def _because(conn: Connection, reason: str | None) -> AsyncIterator[None]:
    """Give the block's changes a reason, but not the later changes of the caller's transaction.

    After an error, the rollback restores the previous reason.
    """
    if reason is None:
        yield
        return
    previous = await run.value(conn, "jobs/swap_reason", {"reason": reason})
    yield
    await run.value(conn, "awa.set_reason", {"reason": previous})


async def lock_job(conn: Connection, job_id: int) -> Job[Any] | None:
    """Lock a waiting job until the transaction ends, and return it. None if it doesn't wait."""
    began_s = monotonic()
    while not await engine.lock_waiting(conn, [job_id]):
        if await engine.explain_one(conn, job_id) != "locked":
            return None
        await wait_for_lock(conn, job_id, began_s)
    return await read_job(conn, job_id)


async def wait_for_lock(conn: Connection, job_id: int, began_s: float) -> None:
    """Pause before the next try to change a locked job. Raises Conflict after too many."""
    if monotonic() > began_s + LOCKED_TIMEOUT_S:
        raise Conflict(
            f"job {job_id} has been locked by another transaction for {LOCKED_TIMEOUT_S:g} s",
            hint="try again after that transaction has ended",
        )
    # On the server, because a call on a blocking connection has no event loop.
    await run.rows(conn, "db/pause", {"seconds": LOCKED_PAUSE_S})


async def _relocate(
    conn: Connection,
    job_id: int,
    relocate: Callable[..., Awaitable[list[engine.Relocated]]],
    **values: object,
) -> bool:
    """Lock and change a waiting job. Return whether it has the wanted values now."""
    locked = await engine.lock_waiting(conn, [job_id])
    outcomes = await relocate(conn, locked, **values) if locked else []
    for outcome in outcomes:
        if outcome.outcome == "waiting_external":
            raise Conflict(
                f"job {outcome.job_id} waits for a callback and can't be changed",
                hint="respond to the callback, or cancel the job",
                details={"state": "waiting_external"},
            )
        if outcome.outcome == "workflow_waiting":
            raise Conflict(
                f"job {outcome.job_id} is a waiting workflow and can't be rescheduled",
                hint="it continues when its children end, its signal arrives or its timer expires",
                details={"reason": outcome.outcome},
            )
        if outcome.outcome == "unique_conflict":
            raise UniqueConflict(
                f"job {outcome.job_id} can't be moved: {outcome.detail}", job_id=outcome.holder
            )
    return any(outcome.outcome != "locked" for outcome in outcomes)


def _conflict(job: Job[Any], description: str) -> AwaError:
    waits = job.state is JobState.WAITING_EXTERNAL
    return Conflict(
        f"job {job.id} is {job.state} and can't be {description}",
        hint="it waits for a callback; respond to the callback instead" if waits else None,
        details={"state": str(job.state)},
    )


def _already_cancelled(job_id: int) -> Conflict:
    return Conflict(
        f"job {job_id} is cancelled and can't be cancelled",
        hint=_STAYS_CANCELLED,
        details={"state": "cancelled"},
    )


@asynccontextmanager
async def committing_repeated_cancellation(
    transaction: AbstractAsyncContextManager[Connection],
) -> AsyncIterator[Connection]:
    """Run a transaction that commits even if its block is refused because the job is cancelled."""
    async with transaction as conn:
        try:
            yield conn
            return
        except Conflict as conflict:
            if conflict.details != {"state": "cancelled"}:
                raise
            refusal = conflict
    raise refusal


class _KeyTaken(Exception):
    """Another job holds the key now."""


def key_of(
    args: object, options: JobOptions, tasks: Tasks | None = None, *, key: str | None = None
) -> NewJob:
    """Return a job with the unique key that these arguments and options produce.

    An explicit `key` needs no arguments. The uniqueness options default to the task's options,
    or else to uniqueness by kind and arguments. Raises ValidationError.
    """
    if key is not None:
        if options.get("unique_opts") is not None:
            raise invalid_field("key", "is also in the unique options; pass it only once")
        options = {**options, "unique_opts": {"key": key}}
    checked = check_options(options)
    if args is None and "key" in checked.get("unique_opts", {}):
        kind = checked.get("kind")
        return NewJob(b"{}", complete_options(checked, kind, task_of(kind, tasks)))
    if args is None and "kind" not in checked:
        raise invalid_field("args", "is missing; pass the arguments, a kind or your own key")
    return prepare_unchecked({} if args is None else args, checked, tasks)


class UniqueKey(TypedDict):
    """The parts of a job's unique key, the states in which it holds the key, and the holder."""

    by: list[str]
    states: list[str]
    held: bool
    holder: int | None
    description: str


async def key_document(conn: Connection, job_id: int, queue: str, state: str) -> UniqueKey | None:
    """Describe the unique key of a job. Returns None if the job isn't unique."""
    row = await unique.of_job(conn, job_id, queue, state)
    if row is None:
        return None
    parts = {
        "debounce key": row["is_debounced"],
        "explicit key": row["by_key"] and not row["is_debounced"],
        "kind": not row["by_key"],
        "arguments": row["by_args"],
        "some arguments": row["by_some_args"],
        "queue": row["by_queue"],
        "period": row["by_period"],
    }
    by = [word for word, is_part in parts.items() if is_part]
    return {
        "by": by,
        "states": row["states"],
        "held": row["holder"] == job_id,
        "holder": row["holder"],
        "description": _sentence(job_id, state, row),
    }


def _sentence(job_id: int, state: str, row: dict[str, Any]) -> str:
    if row["is_debounced"] and row["holder"] == job_id:
        return "it is debounced, so the next call with its key replaces it"
    if row["is_debounced"]:
        newer = "a new job" if row["holder"] is None else f"job {row['holder']}"
        return f"it is debounced, and the next call with its key goes to {newer}"
    if row["holder"] == job_id:
        return "it holds its unique key"
    if not row["wanted"]:
        return f"it doesn't hold its unique key while it is {state}"
    if row["holder"] is None:
        return "it lost its unique key to another job, which has ended"
    return f"it lost its unique key to job {row['holder']}"


async def cancel_by_unique_key(
    conn: Connection, key: NewJob, *, reason: str | None = None, warn: Warn | None = None
) -> Job[Any]:
    """Cancel the job that holds the key. Raises NotFound, and Conflict if it has ended.

    Cancelled jobs with this key are cancelled again, although they may have released it.
    """
    reason = check_reason(reason)
    began_s = monotonic()
    while True:
        async with naming_missing_role(conn, "cancel jobs"):
            job_id, cancelled = await unique.holder_and_cancelled(conn, key)
            changing = await engine.cancel_again(conn, cancelled) if cancelled else []
        if changing:
            try:
                await wait_for_lock(conn, changing[0], began_s)
                continue
            except Conflict:
                # An older job that stays locked must not leave the holder to run.
                if job_id is None:
                    raise
        if job_id is None:
            hint = "pass the same arguments, queue and unique options as the insert, in its scope"
            if cancelled:
                hint = f"job {max(cancelled)} had it, and is cancelled; {_STAYS_CANCELLED}"
            raise NotFound("no job holds this unique key", hint=hint)

        async def still(held_by: int = job_id) -> None:
            if await unique.holder(conn, key) != held_by:
                raise _KeyTaken

        try:
            return await cancel_job(conn, job_id, reason=reason, still=still, warn=warn)
        except _KeyTaken:
            continue
        except Conflict, NotFound:
            if await unique.holder(conn, key) == job_id:
                raise


@takes_target(merge.first)
async def cancel_key_holder(
    conn: Connection, key: NewJob, reason: str | None
) -> tuple[Job[Any], list[str]]:
    """Cancel the job that holds a unique key. Returns it, and the warnings for an operator."""
    warnings: list[str] = []
    job = await cancel_by_unique_key(conn, key, reason=reason, warn=warnings.extend)
    return job, warnings
