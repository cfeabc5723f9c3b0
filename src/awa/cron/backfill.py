"""Enqueue the missed ticks of a schedule, once each.

A backfill locks the schedule and records the missed ticks as queued. From then on they aren't
missed, so nobody backfills them again. It enqueues their jobs in short transactions. The leader
enqueues those that are left after an interruption, or that wait for a unique key.
"""

from datetime import datetime
from typing import Final

from awa.core.checks import check_reason
from awa.core.db import run
from awa.core.db.errors import Failure, classify
from awa.core.db.reasons import because
from awa.core.db.run import Connection, Row
from awa.core.errors import AwaError, Conflict, ValidationError, invalid_field
from awa.core.fleet.gather import Gathered
from awa.core.logs import Log
from awa.core.rows import Result
from awa.cron import history, service
from awa.cron.schedule import DYNAMIC_APP, check_schedule_name
from awa.cron.service import CronJob
from awa.cron.ticks import Bounds, ticks_between
from awa.cron.times import local_time, past_time, range_end
from awa.toolkit import merge
from awa.toolkit.fleet import takes_target

log = Log("awa")

RANGE_MAX_TICKS: Final = history.KEEP_TICKS
CHUNK_TICKS: Final = 200
CONTINUE_MAX_SCHEDULES: Final = 10


class Backfill(Result):
    """The result or the preview of a backfill of a schedule's missed ticks.

    Attributes:
        name: The schedule's name.
        timezone: The schedule's time zone.
        kind: The kind of the schedule's jobs.
        queue: The queue of the schedule's jobs.
        since: The start of the range, inclusive.
        until: The end of the range, inclusive.
        ticks: The missed ticks in the range, oldest first.
        recorded: The number of other ticks in the range.
        job_ids: After a backfill, the IDs of the new jobs.
        queued: After a backfill, the number of ticks that the leader enqueues later.
    """

    name: str
    timezone: str
    kind: str
    queue: str
    since: datetime
    until: datetime
    ticks: list[datetime]
    recorded: int
    job_ids: list[int]
    queued: int


def _of_fleet(outcome: Gathered[Row]) -> Row:
    """Add up the backfills. A tick is listed once for each database that missed it."""
    rows = outcome.results.values()
    lists = {
        name: sorted(value for row in rows for value in row[name]) for name in ("ticks", "job_ids")
    }
    counts = {name: sum(row[name] for row in rows) for name in ("recorded", "queued")}
    return merge.row(outcome) | lists | counts | {"since": min(row["since"] for row in rows)}


@takes_target(_of_fleet)
async def preview(
    conn: Connection, name: str, since: object, until: object = None, *, app: str | None = None
) -> Backfill:
    """Return the missed ticks of a range. Raises NotFound, ValidationError, Conflict if retired."""
    name = await service.own_name(conn, name, app)
    schedule = await service.get(conn, name)
    if schedule["state"] == "retired":
        raise Conflict(
            f"the schedule {name!r} is retired, so no running program declares it",
            hint="start a worker that declares it, and then backfill it",
        )
    requested_start, end = _range(schedule, since, until)
    start = max(requested_start, schedule["recorded_since"])
    times = schedule["cron_expr"], schedule["timezone"]
    ticks = await history.off_loop(
        lambda: ticks_between(*times, start, end, RANGE_MAX_TICKS + 1, bounds=Bounds.of(schedule))
    )
    if len(ticks) > RANGE_MAX_TICKS:
        raise invalid_field(
            "until",
            f"a backfill covers at most {RANGE_MAX_TICKS:,} ticks, and this range has more",
            hint=f"end it at {local_time(ticks[-2], schedule['timezone'])}, and backfill the rest "
            "afterwards",
        )
    recorded = await history.recorded(conn, name, start, end)
    missed = [tick for tick in ticks if tick not in recorded]
    plan: Backfill = {
        "name": name,
        "timezone": schedule["timezone"],
        "kind": str(schedule["kind"]),
        "queue": str(schedule["queue"]),
        "since": start if start <= end else requested_start,
        "until": end,
        "ticks": missed,
        "recorded": len(ticks) - len(missed),
        "job_ids": [],
        "queued": 0,
    }
    if warnings := _warnings(schedule, requested_start, missed):
        plan["warnings"] = warnings
    return plan


@takes_target(_of_fleet)
async def backfill(
    conn: Connection,
    name: str,
    since: object,
    until: object = None,
    *,
    reason: str | None = None,
    app: str | None = None,
) -> Backfill:
    """Enqueue a job for each missed tick of a range. Raises as `preview` does."""
    check_reason(reason)
    name = await service.own_name(conn, name, app)
    async with conn.transaction(), because(conn, reason):
        await run.rows(conn, "cron/lock", {"name": check_schedule_name(name)})
        result = await preview(conn, name, since, until)
        if not (ticks := result["ticks"]):
            return result
        params = {"name": name, "ticks": ticks, "queue": result["queue"]}
        await run.rows(conn, "cron/queue_ticks", params)
        # In this transaction, so that a schedule whose jobs are invalid keeps its missed ticks.
        result["job_ids"], more = await _enqueue(conn, name)
    while more:
        ids, more = await _enqueue(conn, name)
        result["job_ids"] += ids
    states = await history.recorded(conn, name, ticks[0], ticks[-1])
    result["queued"] = sum(states.get(tick) == "queued" for tick in ticks)
    return result


async def continue_backfills(conn: Connection, now: datetime | None = None) -> int:
    """Enqueue ticks that backfills have left queued. Returns how many schedules have some."""
    rows = await run.rows(conn, "cron/with_queued_ticks", {"max_rows": CONTINUE_MAX_SCHEDULES})
    for name in (row["name"] for row in rows):
        try:
            await _enqueue(conn, name)
        except AwaError as problem:
            if (
                not isinstance(problem, ValidationError)
                and classify(problem) is not Failure.BAD_ROW
            ):
                raise
            log.error("the backfill of the schedule %s is stopped by an error: %s", name, problem)
            await run.count(conn, "cron/unqueue_ticks", {"name": name})
    return len(rows)


async def _enqueue(conn: Connection, name: str) -> tuple[list[int], bool]:
    """Enqueue a chunk of queued ticks. Returns the jobs, and whether the next can follow now."""
    try:
        async with conn.transaction():
            params = {"name": name, "limit": CHUNK_TICKS}
            ((ids, more),) = await run.tuples(conn, "awa.enqueue_backfilled", params)
    except AwaError as problem:
        if classify(problem) is not Failure.TRY_AGAIN:
            raise
        log.info("the backfill of the schedule %s will be continued: %s", name, problem)
        return [], False
    if ids:
        app = await service.app_of(conn, name) or DYNAMIC_APP
        service.FIRED.add(len(ids), service.label_of(name, app))
    return ids, more


def _range(schedule: CronJob, since: object, until: object) -> tuple[datetime, datetime]:
    now = schedule["now"]
    start = past_time(since, "since", schedule)
    end = now if until is None else range_end(until, "until", schedule)
    if start > now:
        raise invalid_field("since", f"{start.isoformat()} is in the future")
    if end < start:
        raise invalid_field("until", f"{end.isoformat()} is before the start, {start.isoformat()}")
    return start, min(end, now)


def _warnings(schedule: CronJob, requested_start: datetime, missed: list[datetime]) -> list[str]:
    warnings = []
    if requested_start < (since := schedule["recorded_since"]):
        reason = (
            "the schedule was created then"
            if since == schedule["created_at"]
            else "the schedule's times changed then, or its earlier ticks aren't recorded"
        )
        local_since = local_time(since, schedule["timezone"])
        warnings.append(f"Ticks before {local_since} are left out, because {reason}.")
    if missed and schedule["unique_opts"] is not None:
        warnings.append(
            "The schedule's jobs are unique, so each missed tick is enqueued when its key is free. "
            "To stop the backfill, pause the schedule."
        )
    return warnings
