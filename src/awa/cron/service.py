"""Run schedules when they are due, and list, pause, resume and trigger them.

There may be more than one leader for a moment. A schedule is advanced in the transaction that
enqueues its jobs, so only one of them can run it.
"""

import asyncio
import time
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any, Final, NamedTuple, cast

from awa.core import json
from awa.core.checks import PAGE_DEFAULT_ROWS, check_actor, check_kind, check_page, check_reason
from awa.core.db import run
from awa.core.db.errors import Failure, classify
from awa.core.db.reasons import because
from awa.core.db.run import Connection, Row
from awa.core.engine.change import get_job
from awa.core.engine.working import runtimes
from awa.core.errors import AwaError, Conflict, NotFound, UniqueConflict, ValidationError
from awa.core.job import Job
from awa.core.json import to_text
from awa.core.logs import Log
from awa.core.options import DEFAULTS, EXPIRES_KEY, SEQUENTIAL_KEY, TIMEOUT_KEY, JobOptions
from awa.core.paging import BY_NAME
from awa.core.rows import Result
from awa.core.telemetry.metrics import Counter
from awa.cron import declarations
from awa.cron.declarations import expression_of, tick_after
from awa.cron.schedule import DYNAMIC_APP, Missed, check_schedule_name, explain
from awa.cron.ticks import Bounds, latest_tick, next_ticks
from awa.toolkit import merge
from awa.toolkit.fleet import takes_target
from awa.toolkit.pauses import earlier_pause

log = Log("awa")

declare = declarations.declare

FIRED = Counter("awa_cron_fires_total", "Jobs that schedules enqueued", ["name"])
_failures = Counter("awa_cron_failures_total", "Schedules that could not run", ["name"])


SCHEDULE_OPTIONS: Final = {name: DEFAULTS[name] for name in DEFAULTS if name != "run_at"}
DUE_MAX_SCHEDULES: Final = 50
BATCH_MAX_SCHEDULES: Final = 500
BATCH_MAX_TICKS: Final = 2_000
# After this time, the rest of a batch with errors is left for the next one.
BATCH_MAX_S: Final = 2.0
DYNAMIC_KEEP_TICKS: Final = 100
DYNAMIC_LABEL: Final = "(created)"
CATCH_UP_MAX_TICKS: Final = 100
NEXT_FIRES: Final = 5
# The leader has this long to enqueue a tick before it is shown as overdue, or as missed.
DUE_S: Final = 5.0
NO_LEADER: Final = "No maintenance leader is running, so schedules enqueue no jobs."
LEADER_IS_BEHIND: Final = "The maintenance leader hasn't enqueued the overdue runs yet."


class CronJob(JobOptions, Result):
    """A stored schedule. It also has the options of its jobs, such as `kind` and `queue`.

    Attributes:
        name: The schedule's name.
        app: The application that declares it. It is empty for a dynamic schedule.
        state: "active", "paused" or "retired".
        cron_expr: The expression that determines its ticks (due times).
        every_s: For a fixed interval, its length in seconds.
        description: The expression in words.
        timezone: The time zone of the expression.
        missed: The policy for missed runs: "coalesce" or "catch_up".
        jitter_s: The maximum delay of its runs, in seconds.
        offset_s: The actual delay that the jitter gives this schedule, in seconds.
        start_at: The earliest time of a tick.
        end_at: The latest time of a tick.
        args: The arguments of its jobs.
        versions: How many different versions of it the workers declare.
        next_fire_at: When it is next due.
        next_fires: Up to five upcoming runs. The list is empty unless the schedule is active.
            If the first run is overdue, `warnings` says why in the results of lists and look-ups.
        last_tick_at: The due time of its last run.
        fired_at: When it last ran.
        fired_count: How many jobs it has enqueued.
        skipped_count: How many ticks were skipped because another job held the unique key.
        last_job_id: The ID of its latest job.
        last_job_state: The state of that job.
        last_error: The error that has stopped it, if any.
        paused_at: When it was paused.
        paused_by: Who paused it.
        retired_at: When it was retired, because workers no longer declared it.
        declared_at: When its definition was stored.
        created_at: When it was created.
        recorded_since: The start of its tick history. Earlier ticks can't be backfilled.
        now: The database's time when this result was read.
    """

    name: str
    app: str
    cron_expr: str
    every_s: float | None
    description: str
    timezone: str
    missed: str
    jitter_s: int
    offset_s: int
    start_at: datetime | None
    end_at: datetime | None
    args: Any
    state: str
    versions: int
    next_fire_at: datetime | None
    next_fires: list[datetime]
    last_tick_at: datetime | None
    fired_at: datetime | None
    fired_count: int
    skipped_count: int
    last_job_id: int | None
    last_job_state: str | None
    last_error: str | None
    paused_at: datetime | None
    paused_by: str | None
    retired_at: datetime | None
    declared_at: datetime
    created_at: datetime
    recorded_since: datetime
    now: datetime


async def enqueue_ticks(
    conn: Connection,
    name: str,
    due_at: datetime,
    ticks: Sequence[datetime],
    following: datetime | None,
) -> list[int]:
    """Enqueue a job for each tick and advance the schedule. Returns [] if another leader did."""
    params = {"name": name, "seen": due_at, "ticks": list(ticks), "next": following}
    ids: list[int] = await run.value(conn, "awa.fire_cron", params)
    return ids


async def fire_due(conn: Connection, now: datetime | None = None) -> int:
    """Run the schedules that are due. Returns how many, or `DUE_MAX_SCHEDULES` if there may be
    more.
    """
    params = {"now": now, "max_rows": DUE_MAX_SCHEDULES}
    due = await run.rows(conn, "cron/due", params)
    # Refresh the declarations first, in case a declaring worker has stopped since the last check.
    if due and await declarations.follow_workers(conn, now):
        due = await run.rows(conn, "cron/due", params)
    is_behind = False
    for row in due:
        is_behind = await _fire(conn, row) or is_behind
    async with conn.transaction():
        dynamic_count = await _fire_dynamic(conn, now)
    return DUE_MAX_SCHEDULES if is_behind else min(len(due) + dynamic_count, DUE_MAX_SCHEDULES)


class _Firing(NamedTuple):
    row: Row
    ticks: list[datetime]
    following: datetime | None


async def _fire_dynamic(conn: Connection, now: datetime | None) -> int:
    """Run a batch of dynamic schedules, and return the same as `fire_due`."""
    due = await run.rows(conn, "cron/due_dynamic", {"now": now, "max_rows": BATCH_MAX_SCHEDULES})
    if not due:
        return 0
    batch, invalid = await asyncio.to_thread(_plan_batch, due)
    for row, problem in invalid:
        await _handle_error(conn, row, problem)
    await _fire_together(conn, batch, time.monotonic() + BATCH_MAX_S)
    params = {"names": [firing.row["name"] for firing in batch], "keep": DYNAMIC_KEEP_TICKS}
    await run.count(conn, "cron/forget_dynamic_ticks", params)
    is_behind = any(following and following <= row["now"] for row, _, following in batch)
    return DUE_MAX_SCHEDULES if is_behind else len(due)


def _plan_batch(due: list[Row]) -> tuple[list[_Firing], list[tuple[Row, AwaError]]]:
    """Compute the ticks, once for schedules with the same times. Also returns the invalid ones."""
    batch: list[_Firing] = []
    invalid: list[tuple[Row, AwaError]] = []
    by_times: dict[object, tuple[list[datetime], datetime | None]] = {}
    ticks = 0
    for row in due:
        moments = row["next_fire_at"].timestamp(), row["now"].timestamp()
        times: tuple[object, ...] = (
            row["cron_expr"],
            row["every_s"],
            row["timezone"],
            row["missed"],
            moments,
        )
        times += (Bounds.of(row),)
        try:
            by_times[times] = by_times.get(times) or _ticks_of(row)
        except ValidationError as problem:
            invalid.append((row, problem))
            continue
        batch.append(_Firing(row, *by_times[times]))
        if (ticks := ticks + len(batch[-1].ticks)) >= BATCH_MAX_TICKS:
            break
    return batch, invalid


async def _fire_together(conn: Connection, batch: list[_Firing], until_s: float) -> None:
    """Run locked schedules in one statement. After an error, halve them to find its schedule."""
    params = {
        "names": [row["name"] for row, _, _ in batch],
        "nexts": [following for _, _, following in batch],
        "tick_names": [row["name"] for row, ticks, _ in batch for _ in ticks],
        "ticks": [tick for _, ticks, _ in batch for tick in ticks],
    }
    try:
        async with conn.transaction():
            FIRED.add(await run.value(conn, "awa.fire_schedules", params), DYNAMIC_LABEL)
    except AwaError as problem:
        if not batch or not _is_of_one_schedule(problem):
            raise
        if len(batch) == 1:
            await _handle_error(conn, batch[0].row, problem)
            return
        # The later half first, because the schedules that had to wait before are the oldest.
        await _fire_together(conn, batch[len(batch) // 2 :], until_s)
        if time.monotonic() < until_s:
            await _fire_together(conn, batch[: len(batch) // 2], until_s)


def _ticks_of(row: Row) -> tuple[list[datetime], datetime | None]:
    """Return the ticks to run now, and the next one."""
    when = expression_of(row), row["timezone"]
    first = row["next_fire_at"]
    now = row["now"]
    bounds = Bounds.of(row)
    if row["missed"] == Missed.COALESCE:
        following = tick_after(row, first)
        if following is None or following > now:
            return [first], following
        return [latest_tick(*when, now, bounds) or first], tick_after(row, now)
    later = next_ticks(*when, first, CATCH_UP_MAX_TICKS, bounds)
    ticks = [first, *(tick for tick in later if tick <= now)][:CATCH_UP_MAX_TICKS]
    return ticks, tick_after(row, ticks[-1])


async def _fire(conn: Connection, row: Row) -> bool:
    """Run a schedule. Returns whether it is still behind. After a permanent error, it stops."""
    name = row["name"]
    due_at = row["next_fire_at"]
    try:
        ticks, following = _ticks_of(row)
        async with conn.transaction():
            ids = await enqueue_ticks(conn, name, due_at, ticks, following)
    except AwaError as problem:
        if not _is_of_one_schedule(problem):
            raise
        await _handle_error(conn, row, problem)
        return False
    if ids:
        FIRED.add(len(ids), name)
    return following is not None and following <= row["now"]


def _is_of_one_schedule(problem: AwaError) -> bool:
    local_failures = Failure.TRY_AGAIN, Failure.BAD_ROW
    return isinstance(problem, ValidationError) or classify(problem) in local_failures


async def _handle_error(conn: Connection, row: Row, problem: AwaError) -> None:
    name = row["name"]
    if not isinstance(problem, ValidationError) and classify(problem) is Failure.TRY_AGAIN:
        # An open transaction holds its unique key. The other schedules continue.
        log.info("the schedule %s will be retried: %s", name, problem)
        return
    _failures.add(1, label_of(name, row["app"]))
    log.error("the schedule %s is stopped because of an error: %s", name, problem)
    params = {"name": name, "seen": row["next_fire_at"], "next": None, "error": str(problem)}
    await run.count(conn, "cron/fail", params)


def label_of(name: str, app: str) -> str:
    """Return a schedule's metric label. Dynamic schedules share one, because there can be many."""
    return DYNAMIC_LABEL if app == DYNAMIC_APP else name


async def retire_unused(conn: Connection, now: datetime | None = None) -> int:
    """Make the schedules follow the live workers, and tidy up. Returns how many changed."""
    await declarations.forget_unused(conn)
    return await declarations.follow_workers(conn, now)


async def follow_clock(conn: Connection, now: datetime | None = None) -> int:
    """Correct the next ticks after the database's clock was set back. Returns how many changed.

    Otherwise the schedules would wait until the clock has caught up.
    """
    changed = 0
    for row in await run.rows(conn, "cron/ahead", {"now": now, "max_rows": BATCH_MAX_SCHEDULES}):
        due_at = row["next_fire_at"]
        try:
            following = min(due_at, tick_after(row, row["now"]) or due_at)
        except ValidationError as problem:
            await _handle_error(conn, row, problem)
            continue
        if following < due_at or row["app"] == DYNAMIC_APP:
            tick = {"name": row["name"], "seen": due_at, "next": following, "now": row["now"]}
            changed += await run.count(conn, "cron/follow_clock", tick)
    return changed


@takes_target(merge.page(BY_NAME, "name", rows=merge.rows_by("name")))
async def page(
    conn: Connection,
    *,
    retired: bool = False,
    limit: int = PAGE_DEFAULT_ROWS,
    cursor: str | None = None,
    search: str | None = None,
    kind: str | None = None,
) -> tuple[list[CronJob], str | None]:
    """Return schedules by name, with their state, next runs and expression in words."""
    params: Row = {"after": BY_NAME.decode(cursor), "max_rows": check_page(limit) + 1}
    part = check_schedule_name(search, field="search") if search else None
    params |= {"name": None, "search": part, "kind": kind and check_kind(kind), "retired": retired}
    rows = await run.rows(conn, "cron/list", params)
    shown, following = BY_NAME.page(rows, limit, lambda row: row["name"])
    schedules = [_document(row) for row in shown]
    await explain_overdue(conn, schedules)
    return schedules, following


def is_overdue(schedule: CronJob) -> bool:
    """Return whether the leader should have enqueued the schedule's next run already."""
    runs = schedule["next_fires"]
    return bool(runs) and schedule["now"] - runs[0] >= timedelta(seconds=DUE_S)


async def explain_overdue(conn: Connection, schedules: Sequence[CronJob]) -> None:
    """Add the reason to the `warnings` of each overdue schedule."""
    if overdue := list(filter(is_overdue, schedules)):
        reason = LEADER_IS_BEHIND if await runtimes.leader(conn) else NO_LEADER
        for schedule in overdue:
            schedule["warnings"] = [reason]


async def get(conn: Connection, name: str) -> CronJob:
    """Return a schedule. Raises NotFound."""
    params = {"name": check_schedule_name(name), "after": None, "retired": True, "max_rows": 1}
    if (row := await run.row(conn, "cron/list", params | {"search": None, "kind": None})) is None:
        raise _no_such(name)
    return _document(row)


async def own_name(conn: Connection, name: str, app: str | None) -> str:
    """Return the name that the schedule of an application has in the database.

    Without an `app`, the name is one that is listed.
    """
    if app is None:
        return name
    qualified = declarations.name_with_app(check_schedule_name(name), app)
    return qualified if qualified and await app_of(conn, qualified) == app else name


async def app_of(conn: Connection, name: str) -> str | None:
    """Return the application of a schedule, or None if there is no schedule of this name."""
    (row,) = await run.rows(conn, "awa.schedule_times", {"name": name})
    return cast("str | None", row["app"])


@takes_target(merge.row)
async def pause(
    conn: Connection,
    name: str,
    paused_by: str | None = None,
    *,
    reason: str | None = None,
    app: str | None = None,
) -> CronJob:
    """Pause a schedule. Pausing it again keeps the first actor, and warns. Raises NotFound."""
    by = None if paused_by is None else check_actor(paused_by, field="paused_by")
    async with because(conn, reason):
        name = await own_name(conn, name, app)
        params = {"name": check_schedule_name(name), "paused_by": by}
        changed = await run.rows(conn, "cron/pause", params)
        row = await get(conn, name)
    if not changed and row["paused_at"]:
        row["warnings"] = [earlier_pause(row)]
    return row


async def record_job_on_removal(conn: Connection, schedule: CronJob) -> None:
    """Have this transaction's removal record the job of a schedule, whose secrets are hidden."""
    kept = ("name", "args", *SCHEDULE_OPTIONS)
    job = {name: value for name, value in schedule.items() if name in kept and value is not None}
    await run.value(conn, "cron/record_job_on_removal", {"job": to_text(job)})


async def locked(conn: Connection, name: str) -> Row | None:
    """Return the pause of a schedule, which then can't change until the transaction ends."""
    return await run.row(conn, "cron/lock_pause", {"name": name})


@takes_target(merge.row)
async def resume(
    conn: Connection, name: str, *, reason: str | None = None, app: str | None = None
) -> CronJob:
    """Resume a schedule. Missed runs are skipped. Raises NotFound."""
    async with because(conn, reason):
        name = await own_name(conn, name, app)
        row = await get(conn, name)
        following = tick_after(row, row["now"])
        await run.rows(conn, "cron/resume", {"name": name, "next_fire_at": following})
        return await get(conn, name)


@takes_target(merge.row)
async def remove(
    conn: Connection, name: str, *, reason: str | None = None, app: str | None = None
) -> CronJob:
    """Delete a dynamic or retired schedule, and return it. Raises NotFound, Conflict."""
    params = {"name": check_schedule_name(name), "reason": check_reason(reason)}
    if (removed := await run.value(conn, "awa.unset_schedule", params)) is not None:
        return from_json(removed)
    name = await own_name(conn, name, app)
    if await app_of(conn, name) is not None:  # a producer may ask only this
        removed = await run.value(conn, "awa.schedule_json", {"name": name, "with_job": True})
    if removed is None:
        raise _no_such(name)
    if not await run.value(conn, "awa.remove_schedule", params | {"name": name, "actor": None}):
        raise Conflict(
            f"the schedule {name!r} isn't retired, so a program would declare it again",
            hint="delete its declaration from your code; it retires when no worker declares it",
        )
    return from_json(removed)


@takes_target(merge.first)
async def trigger(
    conn: Connection, name: str, *, reason: str | None = None, app: str | None = None
) -> Job[Any]:
    """Enqueue a schedule's job now. Raises NotFound, UniqueConflict."""
    async with because(conn, reason):
        return await _trigger(conn, await own_name(conn, name, app))


async def _trigger(conn: Connection, name: str) -> Job[Any]:
    params = {"name": check_schedule_name(name)}
    ((job_id, outcome),) = await run.tuples(conn, "awa.trigger_cron", params)
    if job_id is None:
        raise _no_such(name)
    if outcome == "conflict":
        raise UniqueConflict(
            f"the schedule {name!r} enqueued no job, because job {job_id} holds its unique key",
            hint="trigger it after that job has ended, or cancel that job",
            job_id=job_id,
        )
    return replace(await get_job(conn, job_id), insertion=outcome)


def from_json(text: str) -> CronJob:
    """Read the result of awa.schedule_json."""
    row = json.loads(text)
    times = [name for name in row if name.endswith(("_at", "_since", "now")) and row[name]]
    return _document(row | {name: datetime.fromisoformat(row[name]) for name in times})


def _document(row: Row) -> CronJob:
    """Add the state, the next runs and the expression in words."""
    row["cron_expr"] = expression_of(row)
    fires = row["paused_at"] is None and row["retired_at"] is None
    upcoming: list[datetime] = []
    if fires and row["next_fire_at"] is not None:
        upcoming = [row["next_fire_at"]]
        try:
            when = row["cron_expr"], row["timezone"]
            upcoming += next_ticks(*when, upcoming[0], NEXT_FIRES - 1, Bounds.of(row))
        except ValidationError as problem:  # one invalid schedule must not break the list
            row["last_error"] = str(problem)
    if row["offset_s"] and row["next_fire_at"] is not None:
        offset = timedelta(seconds=row["offset_s"])
        row["next_fire_at"] = row["next_fire_at"].astimezone(UTC) + offset
        upcoming = [tick.astimezone(UTC) + offset for tick in upcoming]
    row |= {
        "state": _state_of(row),
        "description": explain(row["cron_expr"]),
        "next_fires": upcoming,
    }
    options = SCHEDULE_OPTIONS | row.pop("options")
    if isinstance(metadata := options["metadata"], dict):
        options["expires"] = metadata.get(EXPIRES_KEY)
        options["timeout"] = metadata.get(TIMEOUT_KEY)
        options["sequential"] = metadata.get(SEQUENTIAL_KEY)
    return cast("CronJob", options | row)


def _state_of(row: Row) -> str:
    if row["retired_at"]:
        return "retired"
    return "paused" if row["paused_at"] else "active"


def _no_such(name: str) -> NotFound:
    return NotFound(
        f"there is no schedule {name!r}", hint="to list the schedules, run: awa cron list --all"
    )


async def retire(conn: Connection, now: datetime | None = None) -> int:
    """Change, retire and restore schedules, and correct them after the clock was set back."""
    await follow_clock(conn, now)
    return await retire_unused(conn, now)
