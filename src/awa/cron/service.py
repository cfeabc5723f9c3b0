"""Run schedules when they are due, and list, pause, resume and trigger them.

There may be more than one leader for a moment. A schedule is advanced in the transaction that
enqueues its jobs, so only one of them can run it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime
from typing import Any, Final

from awa.core.checks import PAGE_DEFAULT_ROWS, check_actor, check_page
from awa.core.db import run
from awa.core.db.errors import Failure, classify
from awa.core.db.run import Connection, Row
from awa.core.engine.change import get_job
from awa.core.errors import AwaError, NotFound, UniqueConflict, ValidationError
from awa.core.job import Job
from awa.core.logs import Log
from awa.core.metrics import Counter
from awa.core.options import DEFAULTS
from awa.core.paging import BY_NAME
from awa.cron import declarations
from awa.cron.declarations import expression_of
from awa.cron.schedule import Missed, check_schedule_name, explain
from awa.cron.ticks import latest_tick, next_tick, next_ticks

log = Log("awa")

declare = declarations.declare

_fired = Counter("awa_cron_fires_total", "Jobs that schedules enqueued", ["name"])
_failures = Counter("awa_cron_failures_total", "Schedules that could not run", ["name"])


def fired(name: str, jobs: int) -> None:
    """A schedule enqueued jobs."""
    _fired.add(jobs, name)


def held_up(name: str, problem: Exception) -> None:
    """A schedule can't run now, and is retried soon."""
    log.info("the schedule %s will be retried: %s", name, problem)


def failed(name: str, problem: Exception) -> None:
    """A schedule can't run until it is declared again."""
    _failures.add(1, name)
    log.error("the schedule %s is stopped because of an error: %s", name, problem)


SCHEDULE_OPTIONS: Final = {name: DEFAULTS[name] for name in DEFAULTS if name != "run_at"}


async def read_due(conn: Connection, *, max_rows: int, now: datetime | None = None) -> list[Row]:
    """Return schedules that are due, the most overdue first."""
    return await run.rows(conn, "cron/due", {"now": now, "max_rows": max_rows})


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


async def fail(
    conn: Connection, name: str, seen: datetime, following: datetime | None, error: str
) -> None:
    """Record why a schedule can't run, and advance it."""
    await run.count(
        conn, "cron/fail", {"name": name, "seen": seen, "next": following, "error": error}
    )


async def enqueue_now(conn: Connection, name: str) -> tuple[int, str] | None:
    """Enqueue a schedule's job now. Returns its id and the outcome, or None for an unknown
    schedule.
    """
    ((job_id, outcome),) = await run.tuples(conn, "awa.trigger_cron", {"name": name})
    return None if job_id is None else (job_id, outcome)


async def set_paused(conn: Connection, name: str, paused_by: str | None) -> bool:
    """Pause a schedule. Returns whether it exists."""
    return bool(await run.rows(conn, "cron/pause", {"name": name, "paused_by": paused_by}))


async def set_resumed(conn: Connection, name: str, next_fire_at: datetime | None) -> bool:
    """Resume a schedule from `next_fire_at` on. Returns whether it exists."""
    return bool(await run.rows(conn, "cron/resume", {"name": name, "next_fire_at": next_fire_at}))


async def read_schedules(
    conn: Connection,
    *,
    name: str | None = None,
    after: str | None = None,
    retired: bool = False,
    max_rows: int,
) -> list[Row]:
    """Return schedules by name, with the options of their jobs."""
    params = {"name": name, "after": after, "retired": retired, "max_rows": max_rows}
    return [
        {**SCHEDULE_OPTIONS, **row.pop("options"), **row}
        for row in await run.rows(conn, "cron/list", params)
    ]


DUE_MAX_SCHEDULES: Final = 50
CATCH_UP_MAX_TICKS: Final = 100
NEXT_FIRES: Final = 5


async def fire_due(conn: Connection, now: datetime | None = None) -> int:
    """Run the schedules that are due. Returns how many, or `DUE_MAX_SCHEDULES` if there may be
    more.
    """
    due = await read_due(conn, max_rows=DUE_MAX_SCHEDULES, now=now)
    # A schedule must not run as a worker declared it that has stopped since the last check.
    if due and await declarations.follow_workers(conn, now):
        due = await read_due(conn, max_rows=DUE_MAX_SCHEDULES, now=now)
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
            held_up(
                name, problem
            )  # an open transaction holds its unique key; continue with the others
            return False
        if not isinstance(problem, ValidationError) and classify(problem) is not Failure.BAD_ROW:
            raise
        failed(name, problem)
        await fail(conn, name, seen, None, str(problem))
        return False
    if ids:
        fired(name, len(ids))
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


async def page(
    conn: Connection,
    *,
    retired: bool = False,
    limit: int = PAGE_DEFAULT_ROWS,
    cursor: str | None = None,
) -> tuple[list[Row], str | None]:
    """Return schedules by name, with their state, next runs and expression in words."""
    rows = await read_schedules(
        conn,
        after=BY_NAME.decode(cursor),
        retired=retired,
        max_rows=check_page(limit) + 1,
    )
    shown, following = BY_NAME.page(rows, limit, lambda row: row["name"])
    return [_document(row) for row in shown], following


async def get(conn: Connection, name: str) -> Row:
    """Return a schedule. Raises NotFound."""
    rows = await read_schedules(conn, name=check_schedule_name(name), retired=True, max_rows=1)
    if not rows:
        raise _no_such(name)
    return _document(rows[0])


async def own_name(conn: Connection, name: str, app: str) -> str:
    """Return the name that the schedule of an application has in the database."""
    params = {"name": declarations.name_with_app(check_schedule_name(name), app), "app": app}
    return str(params["name"]) if await run.rows(conn, "cron/owned", params) else name


async def pause(conn: Connection, name: str, paused_by: str | None = None) -> Row:
    """Pause a schedule. Pausing it again keeps the first actor. Raises NotFound."""
    by = None if paused_by is None else check_actor(paused_by, field="paused_by")
    if not await set_paused(conn, check_schedule_name(name), by):
        raise _no_such(name)
    return await get(conn, name)


async def resume(conn: Connection, name: str) -> Row:
    """Resume a schedule. Missed runs are skipped. Raises NotFound."""
    row = await get(conn, name)
    await set_resumed(conn, name, next_tick(row["cron_expr"], row["timezone"], row["now"]))
    return await get(conn, name)


async def trigger(conn: Connection, name: str) -> Job[Any]:
    """Enqueue a schedule's job now. Raises NotFound, UniqueConflict."""
    result = await enqueue_now(conn, check_schedule_name(name))
    if result is None:
        raise _no_such(name)
    job_id, outcome = result
    if outcome == "conflict":
        raise UniqueConflict(
            f"the schedule {name!r} enqueued no job, because job {job_id} holds its unique key",
            hint="trigger it after that job has ended, or cancel that job",
            job_id=job_id,
        )
    return replace(await get_job(conn, job_id), insertion=outcome)


def _document(row: Row) -> Row:
    """Add the state, the next runs and the expression in words."""
    row["cron_expr"] = expression_of(row)
    fires = row["paused_at"] is None and row["retired_at"] is None
    upcoming: list[datetime] = []
    if fires and row["next_fire_at"] is not None:
        upcoming = [row["next_fire_at"]]
        upcoming += next_ticks(row["cron_expr"], row["timezone"], upcoming[0], NEXT_FIRES - 1)
    state = "retired" if row["retired_at"] else "paused" if row["paused_at"] else "active"
    return {**row, "state": state, "description": explain(row["cron_expr"]), "next_fires": upcoming}


def _no_such(name: str) -> NotFound:
    return NotFound(f"there is no schedule {name!r}", hint="see: awa cron list --all")


BOUND_SCHEDULES = DUE_MAX_SCHEDULES


async def fire(conn: Connection, now: datetime | None = None) -> int:
    """Run the schedules that are due."""
    return await fire_due(conn, now)


async def retire(conn: Connection, now: datetime | None = None) -> int:
    """Change, retire and restore schedules, and correct them after the clock was set back."""
    await follow_clock(conn, now)
    return await retire_unused(conn, now)
