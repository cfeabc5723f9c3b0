"""Store dynamic schedules, which an application creates while it runs, for example per customer.

They share a table with declared schedules, and have the app `DYNAMIC_APP`. `store` writes in a
single statement, so it works on the connection of any library, with or without a transaction.
"""

from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Final

import orjson

from awa.core import context
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.engine.inserting.published import JobByName, PublishedOptions, read_published
from awa.core.engine.inserting.published_cache import published_for
from awa.core.errors import Conflict, ValidationError
from awa.core.fleet.gather import Databases, gather
from awa.core.options import JobOptions, check_options
from awa.core.query.advising import remarks
from awa.core.tasks.prepare import NewJob
from awa.core.tasks.task import Tasks
from awa.cron import service
from awa.cron.declarations import columns_of, expression_of
from awa.cron.schedule import DYNAMIC_APP, Missed, Schedule
from awa.cron.service import CronJob
from awa.cron.ticks import Bounds, latest_tick, ticks_between
from awa.toolkit.fleet import log_gaps, takes_target

STORE_MAX_ROUNDS: Final = 100
DUE_MAX_TICKS: Final = 10_000


async def store(conn: Connection, schedule: Schedule, *, is_moved: bool = False) -> CronJob:
    """Create or replace a schedule. Raises Conflict if a program declares its name.

    A schedule that `is_moved` has had this expression in another database.
    """
    schedule = await schedule.completed(conn)
    if "unique_opts" in schedule.job.options:
        await _require_scope(conn, schedule.name, schedule.job.options.get("metadata", {}))
    schedule = schedule.without_empty_scope()
    columns = columns_of(schedule) | {
        **schedule.bounds._asdict(),
        "name": schedule.name,
        "jitter_s": schedule.jitter_s,
        "options": orjson.dumps(schedule.job.options).decode(),
    }
    for repeats in range(STORE_MAX_ROUNDS):
        current = await _stored_times(conn, schedule.name)
        schedule.check_steps(is_stored=is_moved or current["cron_expr"] == schedule.cron_expr)
        has_new_times = any(current[n] != columns[n] for n in ("cron_expr", "every_s", "timezone"))
        params = columns | {
            "next": schedule.first_tick(current["now"]),
            "seen_next": current["next_fire_at"],
            "seen_declared": current["declared_at"],
            # Only the database compares the start, and asks for a repeat if it has changed.
            "due": _due_ticks(schedule.name, current) if has_new_times or repeats else None,
        }
        if (stored := await run.value(conn, "awa.set_schedule", params)) is not None:
            return service.from_json(stored)
    raise Conflict(f"others keep changing the schedule {schedule.name!r}", hint="set it again")


async def _require_scope(conn: Connection, name: str, metadata: Mapping[str, Any]) -> None:
    """Raise ValidationError unless the call, or else the stored schedule, has a whole scope."""
    context.require_scope(metadata)
    has_values = context.SCOPE_KEY in context.only_scope(metadata)
    if has_values or not (await _stored_times(conn, name)).get("has_scope"):
        context.require_scope_values(metadata)


async def with_published_options(
    conn: Connection, job: NewJob, args: object, options: JobOptions, tasks: Tasks
) -> NewJob:
    """Return a schedule's job with its task's published options, if `tasks` lacks the task."""
    given = check_options(options)
    published = await published_for(conn, [args], given, tasks)
    return published.complete(job, args, given, tasks)


@takes_target()
async def store_by_kind(
    conn: Connection, schedule: Schedule, overrides: Mapping[str, Any]
) -> CronJob:
    """Store a schedule with its task's published options, unless `overrides` replaces them."""
    published = PublishedOptions(by_kind=await read_published(conn, {schedule.job.options["kind"]}))
    job = published.completed(JobByName(*schedule.job, tuple(overrides)))
    warnings = await remarks.NewNames().about(conn, [job.options])
    schedule = replace(schedule, job=job)
    warnings += [f"Check the schedule: {pitfall}." for pitfall in schedule.pitfalls()]
    stored = await store(conn, schedule)
    if not stored["next_fire_at"]:
        warnings.append("It has no tick left before its end, so it enqueues no jobs.")
    if stored["every_s"] and stored["timezone"] != "UTC":
        warnings.append("An interval ignores the time zone, and shifts when its clocks change.")
    if warnings:
        stored["warnings"] = warnings
    return stored


async def store_in_fleet(
    databases: Databases, schedule: Schedule, chosen: str | None, home: str
) -> CronJob:
    """Store a schedule in one database, and remove it from the others.

    Without a `chosen` database, an existing schedule stays where it is. A new one goes to `home`.
    """
    outcome = await gather(databases, lambda _, conn: _stored_times(conn, schedule.name))
    log_gaps(databases, outcome)
    holders = [name for name, row in outcome.check().results.items() if row["app"] is not None]
    if chosen is None and not holders:
        outcome.check_all("the schedule may be there; pass its key, or repeat the call later")
    chosen = chosen or next(iter(holders), home)
    is_moved = any(row["cron_expr"] == schedule.cron_expr for row in outcome.results.values())
    async with databases[chosen]() as conn:
        stored = await store(conn, schedule, is_moved=is_moved)
    if others := {name: databases[name] for name in holders if name != chosen}:
        params = {"name": schedule.name, "reason": f"moved to the database {chosen}"}
        removal = await gather(others, lambda _, c: run.value(c, "awa.unset_schedule", params))
        removal.check().check_all("the schedule is still there too; repeat the call later")
    return stored


async def _stored_times(conn: Connection, name: str) -> Row:
    (times,) = await run.rows(conn, "awa.schedule_times", {"name": name})
    if times["app"] not in (None, DYNAMIC_APP):
        raise declared_in_code(name, times["app"])
    return times


def declared_in_code(name: str, app: str) -> Conflict:
    """Return the error for a name that belongs to `periodic`."""
    return Conflict(
        f"the schedule {name!r} is declared in the code of the application {app}",
        hint="choose another name, or delete the declaration and remove the retired schedule",
    )


def _due_ticks(name: str, stored: Row) -> list[datetime]:
    """Return the ticks of the stored times that the leader has yet to enqueue."""
    first = stored["next_fire_at"]
    now = stored["now"]
    if first is None or first > now or stored["is_paused"]:
        return []
    when = (expression_of(stored), stored["timezone"])
    bounds = Bounds(first.astimezone(UTC))
    try:
        if stored["missed"] == Missed.COALESCE:
            return [max(first, latest_tick(*when, now, bounds) or first)]
        ticks = sorted({first, *ticks_between(*when, first, now, DUE_MAX_TICKS + 1, bounds=bounds)})
    except ValidationError:  # the new times repair it, and only this tick is known
        return [first]
    if len(ticks) > DUE_MAX_TICKS:
        raise Conflict(
            f"the schedule {name!r} has over {DUE_MAX_TICKS:,} ticks to catch up on",
            hint="change its times when a worker has enqueued them, or pause it to skip them",
        )
    return ticks
