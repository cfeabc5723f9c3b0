"""Store what workers declare, and keep the declarations of live workers in force.

See docs/internals/tasks.md#declared-schedules.
"""

from collections.abc import Iterable, Mapping
from datetime import datetime
from hashlib import sha256
from json import dumps
from typing import Any, Final
from uuid import UUID

from psycopg.types.json import Jsonb

from awa.core.checks import APP_DEFAULT, QUEUE_NAME_MAX_CHARS
from awa.core.db import run
from awa.core.db.errors import Failure, classify
from awa.core.db.run import Connection, Row
from awa.core.errors import AwaError, Conflict, ValidationError
from awa.core.logs import Log
from awa.cron.expression import interval_s, interval_text
from awa.cron.pitfalls import long_step
from awa.cron.schedule import Schedule
from awa.cron.ticks import Bounds, next_tick

log = Log("awa")

CHANGES_MAX_SCHEDULES: Final = 1_000
DECLARATION_KEEP_S: Final = 24 * 3600
# The stored cron_expr of an interval, whose ticks follow from every_s.
EVERY_SECOND: Final = "* * * * * *"


def expression_of(row: Mapping[str, Any]) -> str:
    """Return the standard form of a stored schedule's times."""
    return interval_text(row["every_s"]) if row["every_s"] else str(row["cron_expr"])


def tick_after(row: Mapping[str, Any], moment: datetime) -> datetime | None:
    """Return the next tick of a stored schedule. Raises ValidationError."""
    return next_tick(expression_of(row), row["timezone"], moment, Bounds.of(row))


def name_with_app(name: str, app: str) -> str | None:
    """Return `name@app`, for a name that another application has taken. None if it is too long."""
    return qualified if len(qualified := f"{name}@{app}") <= QUEUE_NAME_MAX_CHARS else None


async def declare(conn: Connection, app: str, schedules: Iterable[Schedule]) -> list[str]:
    """Store the schedules of a program. Returns the entries for its row in awa.runtimes."""
    entries: list[str] = []
    async with conn.transaction():
        now = await run.value(conn, "db/now")
        # Sorted, so that programs that start at the same time can't deadlock.
        for declared in sorted(schedules, key=lambda schedule: schedule.name):
            schedule = (await declared.completed(conn)).without_empty_scope()
            params = _declaration(schedule, app, now)
            if long_step(schedule.cron_expr):
                schedule.check_steps(is_stored=await run.value(conn, "cron/has_times", params))
            name = await run.value(conn, "awa.declare_schedule", params)
            if name is None:
                raise Conflict(
                    f"another application has a schedule {schedule.name!r} already",
                    hint="give one of them another name",
                )
            if name != schedule.name:
                log.warning(
                    "another application has a different schedule %s, or set_cron_job has created "
                    "one, so the schedule of %s is listed as %s, and both run; if one replaces the "
                    "other, pause the old schedule",
                    schedule.name,
                    app,
                    name,
                )
            entries += [name, f"{name}\t{params['version']}"]
    return entries


async def refuse_namesakes(
    conn: Connection,
    app: str,
    entries: list[str],
    *,
    kinds: Iterable[str],
    queues: Iterable[str],
    stale_s: float,
    runtime_id: UUID | None = None,
) -> None:
    """Raise Conflict if a starting worker would replace the schedule of another application.

    Programs that give the same `app` have said that they are versions of one application. Once the
    worker has a `runtime_id`, only workers that have registered before it count.
    """
    if app != APP_DEFAULT or not entries:
        return
    params: dict[str, Any] = {
        "app": app,
        "entries": entries,
        "kinds": list(kinds),
        "queues": list(queues),
    }
    params |= {"stale_s": stale_s, "runtime": runtime_id}
    if (other := await run.row(conn, "cron/foreign_namesake", params)) is not None:
        raise Conflict(
            f"the running worker {other['host']}:{other['pid']} has declared a schedule "
            f"{other['name']!r} for the kind {other['kind']}, and has no kind and no queue in "
            "common with this worker, so only one of the two schedules would run",
            hint='if it is another application, name this one, as in awa.AsyncClient(app="blog"); '
            "if it is an older version, stop it first, or give the renamed task its old kind in "
            "`aliases`",
        )


def columns_of(schedule: Schedule) -> dict[str, Any]:
    """Return the times and the arguments of a schedule as they are stored."""
    every_s = interval_s(schedule.cron_expr)
    return {
        "cron_expr": EVERY_SECOND if every_s else schedule.cron_expr,
        "every_s": every_s,
        "timezone": schedule.timezone,
        "missed": schedule.missed.value,
        "args": schedule.job.args_json.decode(),
    }


def _declaration(schedule: Schedule, app: str, now: datetime) -> dict[str, Any]:
    columns = columns_of(schedule)
    # Missing bounds aren't part of the digest, because the stored versions were made that way.
    parts = [columns, schedule.job.options, *(schedule.bounds if any(schedule.bounds) else ())]
    digest = sha256(dumps(parts, sort_keys=True, default=str).encode())
    return columns | {
        **schedule.bounds._asdict(),
        "name": schedule.name,
        "own_name": name_with_app(schedule.name, app),
        "app": app,
        "version": digest.hexdigest()[:16],
        "options": Jsonb(schedule.job.options),
        "next": schedule.first_tick(now),
    }


async def follow_workers(conn: Connection, now: datetime | None = None) -> int:
    """Change, retire and restore schedules as live workers declare them. Returns how many."""
    changed = set()
    for row in await run.rows(conn, "cron/outdated", {"max_rows": CHANGES_MAX_SCHEDULES}):
        if await _use(conn, row, now or row["now"]):
            changed.add(row["name"])
    for row in await run.rows(conn, "cron/retire", {"now": now}):
        changed.add(row["name"])
        if row["retired_at"] is None:
            log.info("the schedule %s is active again", row["name"])
        else:
            log.warning("the schedule %s is retired: no running program declares it", row["name"])
    return len(changed)


async def _use(conn: Connection, row: Row, now: datetime) -> bool:
    try:
        following = tick_after(row, now)
    except ValidationError:  # for example, this host lacks the time zone
        following = now  # the leader records the error when it tries to run the schedule
    params = {key: row[key] for key in ("name", "seen", "app", "version")} | {"next": following}
    try:
        async with conn.transaction():
            used: bool = await run.value(conn, "awa.use_declaration", params)
    except AwaError as problem:
        if classify(problem) is not Failure.TRY_AGAIN:
            raise
        log.info("the schedule %s will be updated later: %s", row["name"], problem)
        return False
    if used:
        log.info("the schedule %s is now as workers of %s declare it", row["name"], row["app"])
    return used


async def joined(conn: Connection, entries: list[str]) -> None:
    """Put the schedules of a worker that has registered in force, and report disagreements."""
    await follow_workers(conn)
    for row in await run.rows(conn, "awa.disputed_schedules"):
        if row["name"] in entries:
            log.warning(
                "running workers declare the schedule %s in %d different ways, and only the newest "
                "is in force; unless this is a deploy, give each application its own `app`, and "
                "each schedule its own name",
                row["name"],
                row["versions"],
            )


async def forget_unused(conn: Connection) -> int:
    """Delete declarations that no worker has had for a day."""
    params = {"keep_s": DECLARATION_KEEP_S, "max_rows": CHANGES_MAX_SCHEDULES}
    return await run.count(conn, "cron/forget_declarations", params)
