"""Run schedules when they are due, and list, pause, resume and trigger them.

There may be more than one leader for a moment. A schedule is advanced in the transaction that
enqueues its jobs, so only one of them can run it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime
from typing import Any, Final, cast

from awa.core.checks import PAGE_DEFAULT_ROWS, check_actor, check_page
from awa.core.db import run
from awa.core.db.errors import Failure, classify
from awa.core.db.reasons import because
from awa.core.db.run import Connection, Row
from awa.core.engine.change import get_job
from awa.core.errors import AwaError, Conflict, NotFound, UniqueConflict, ValidationError
from awa.core.job import Job
from awa.core.logs import Log
from awa.core.options import DEFAULTS, EXPIRES_KEY, JobOptions
from awa.core.paging import BY_NAME
from awa.core.rows import Result
from awa.core.telemetry.metrics import Counter
from awa.cron import declarations
from awa.cron.declarations import expression_of
from awa.cron.schedule import Missed, check_schedule_name, explain
from awa.cron.ticks import latest_tick, next_tick, next_ticks
from awa.toolkit import merge
from awa.toolkit.fleet import takes_target

log = Log("awa")

declare = declarations.declare

FIRED = Counter("awa_cron_fires_total", "Jobs that schedules enqueued", ["name"])
_failures = Counter("awa_cron_failures_total", "Schedules that could not run", ["name"])


SCHEDULE_OPTIONS: Final = {name: DEFAULTS[name] for name in DEFAULTS if name != "run_at"}
DUE_MAX_SCHEDULES: Final = 50
CATCH_UP_MAX_TICKS: Final = 100
NEXT_FIRES: Final = 5


class CronJob(JobOptions, Result):
    """A stored schedule, with the options of its jobs."""

    name: str
    app: str
    cron_expr: str
    every_s: float | None
    description: str
    timezone: str
    missed: str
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
    seen: datetime,
    ticks: Sequence[datetime],
    following: datetime | None,
) -> list[int]:
    """Enqueue a job for each tick and advance the schedule. Returns [] if another leader did."""
    params = {"name": name, "seen": seen, "ticks": list(ticks), "next": following}
    ids: list[int] = await run.value(conn, "awa.fire_cron", params)
    return ids


async def fire_due(conn: Connection, now: datetime | None = None) -> int:
    """Run the schedules that are due. Returns how many, or `DUE_MAX_SCHEDULES` if there may be
    more.
    """
    params = {"now": now, "max_rows": DUE_MAX_SCHEDULES}
    due = await run.rows(conn, "cron/due", params)
    # A schedule must not run as a worker declared it that has stopped since the last check.
    if due and await declarations.follow_workers(conn, now):
        due = await run.rows(conn, "cron/due", params)
    left = False
    for row in due:
        left = await _fire(conn, row) or left
    return DUE_MAX_SCHEDULES if left else len(due)


def _ticks_of(row: Row) -> tuple[list[datetime], datetime | None]:
    """Return the ticks to run now, and the next one."""
    when = expression_of(row), row["timezone"]
    first, now = row["next_fire_at"], row["now"]
    if row["missed"] == Missed.COALESCE:
        following = next_tick(*when, first)
        if following is None or following > now:
            return [first], following
        return [latest_tick(*when, now) or first], next_tick(*when, now)
    later = next_ticks(*when, first, CATCH_UP_MAX_TICKS)
    ticks = [first, *(tick for tick in later if tick <= now)][:CATCH_UP_MAX_TICKS]
    return ticks, next_tick(*when, ticks[-1])


async def _fire(conn: Connection, row: Row) -> bool:
    """Run a schedule. Returns whether it is still behind. After a permanent error, it stops."""
    name, seen = row["name"], row["next_fire_at"]
    try:
        ticks, following = _ticks_of(row)
        async with conn.transaction():
            ids = await enqueue_ticks(conn, name, seen, ticks, following)
    except AwaError as problem:
        if not isinstance(problem, ValidationError) and classify(problem) is Failure.TRY_AGAIN:
            # An open transaction holds its unique key. The other schedules continue.
            log.info("the schedule %s will be retried: %s", name, problem)
            return False
        if not isinstance(problem, ValidationError) and classify(problem) is not Failure.BAD_ROW:
            raise
        _failures.add(1, name)
        log.error("the schedule %s is stopped because of an error: %s", name, problem)
        params = {"name": name, "seen": seen, "next": None, "error": str(problem)}
        await run.count(conn, "cron/fail", params)
        return False
    if ids:
        FIRED.add(len(ids), name)
    return following is not None and following <= row["now"]


async def retire_unused(conn: Connection, now: datetime | None = None) -> int:
    """Make the schedules follow the live workers, and tidy up. Returns how many changed."""
    await declarations.forget_unused(conn)
    return await declarations.follow_workers(conn, now)


async def follow_clock(conn: Connection, now: datetime | None = None) -> int:
    """Correct the next ticks after the database's clock was set back. Returns how many changed.

    Otherwise the schedules would wait until the clock has caught up.
    """
    changed = 0
    for row in await run.rows(conn, "cron/ahead", {"now": now, "max_rows": DUE_MAX_SCHEDULES}):
        following = next_tick(expression_of(row), row["timezone"], row["now"])
        if following is not None and following < row["next_fire_at"]:
            tick = {"name": row["name"], "seen": row["next_fire_at"], "next": following}
            changed += await run.count(conn, "cron/follow_clock", tick)
    return changed


@takes_target(merge.page(BY_NAME, "name", rows=merge.rows_by("name")))
async def page(
    conn: Connection,
    *,
    retired: bool = False,
    limit: int = PAGE_DEFAULT_ROWS,
    cursor: str | None = None,
) -> tuple[list[CronJob], str | None]:
    """Return schedules by name, with their state, next runs and expression in words."""
    params = {"after": BY_NAME.decode(cursor), "max_rows": check_page(limit) + 1}
    rows = await run.rows(conn, "cron/list", {"name": None, "retired": retired, **params})
    shown, following = BY_NAME.page(rows, limit, lambda row: row["name"])
    return [_document(row) for row in shown], following


async def get(conn: Connection, name: str) -> CronJob:
    """Return a schedule. Raises NotFound."""
    params = {"name": check_schedule_name(name), "after": None, "retired": True, "max_rows": 1}
    if (row := await run.row(conn, "cron/list", params)) is None:
        raise _no_such(name)
    return _document(row)


async def own_name(conn: Connection, name: str, app: str | None) -> str:
    """Return the name that the schedule of an application has in the database.

    Without an `app`, the name is one that is listed.
    """
    if app is None:
        return name
    params = {"name": declarations.name_with_app(check_schedule_name(name), app), "app": app}
    return str(params["name"]) if await run.rows(conn, "cron/owned", params) else name


@takes_target(merge.row)
async def pause(
    conn: Connection,
    name: str,
    paused_by: str | None = None,
    *,
    reason: str | None = None,
    app: str | None = None,
) -> CronJob:
    """Pause a schedule. Pausing it again keeps the first actor. Raises NotFound."""
    by = None if paused_by is None else check_actor(paused_by, field="paused_by")
    async with because(conn, reason):
        name = await own_name(conn, name, app)
        await run.rows(conn, "cron/pause", {"name": check_schedule_name(name), "paused_by": by})
        return await get(conn, name)


@takes_target(merge.row)
async def resume(
    conn: Connection, name: str, *, reason: str | None = None, app: str | None = None
) -> CronJob:
    """Resume a schedule. Missed runs are skipped. Raises NotFound."""
    async with because(conn, reason):
        name = await own_name(conn, name, app)
        row = await get(conn, name)
        following = next_tick(row["cron_expr"], row["timezone"], row["now"])
        await run.rows(conn, "cron/resume", {"name": name, "next_fire_at": following})
        return await get(conn, name)


@takes_target(merge.row)
async def remove(
    conn: Connection, name: str, *, reason: str | None = None, app: str | None = None
) -> CronJob:
    """Delete a retired schedule, and return it. Raises NotFound, Conflict."""
    async with because(conn, reason):
        name = await own_name(conn, name, app)
        row = await get(conn, name)
        params = {"name": name, "actor": None, "reason": None}
        if not await run.value(conn, "awa.remove_schedule", params):
            raise Conflict(
                f"the schedule {name!r} isn't retired, so a program would declare it again",
                hint="delete its declaration from your code; it retires when no worker declares it",
            )
    return row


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


def _document(row: Row) -> CronJob:
    """Add the state, the next runs and the expression in words."""
    row["cron_expr"] = expression_of(row)
    fires = row["paused_at"] is None and row["retired_at"] is None
    upcoming: list[datetime] = []
    if fires and row["next_fire_at"] is not None:
        upcoming = [row["next_fire_at"]]
        upcoming += next_ticks(row["cron_expr"], row["timezone"], upcoming[0], NEXT_FIRES - 1)
    state = "retired" if row["retired_at"] else "paused" if row["paused_at"] else "active"
    row |= {"state": state, "description": explain(row["cron_expr"]), "next_fires": upcoming}
    options = SCHEDULE_OPTIONS | row.pop("options")
    if isinstance(metadata := options["metadata"], dict):
        options["expires"] = metadata.get(EXPIRES_KEY)
    return cast("CronJob", options | row)


def _no_such(name: str) -> NotFound:
    return NotFound(f"there is no schedule {name!r}", hint="see: awa cron list --all")


async def retire(conn: Connection, now: datetime | None = None) -> int:
    """Change, retire and restore schedules, and correct them after the clock was set back."""
    await follow_clock(conn, now)
    return await retire_unused(conn, now)
