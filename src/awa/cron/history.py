"""Show what became of each tick of a schedule.

The leader records a tick together with its job. A time that the expression names and that has no
record was missed. That holds only from `recorded_since` on, so nothing is said about earlier times.
See docs/internals/tasks.md#ticks.
"""

import asyncio
from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Final, TypedDict

from awa.core.checks import check_page
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import ValidationError
from awa.core.fleet.gather import Gathered
from awa.core.support.waiting import running_loop
from awa.cron import service
from awa.cron.declarations import tick_after
from awa.cron.service import CronJob
from awa.cron.ticks import INSTANT, Bounds, last_ticks
from awa.cron.times import past_time
from awa.toolkit import merge
from awa.toolkit.fleet import takes_target

SHOWN_TICKS: Final = 10
# Missed ticks are counted among this many of the last ones.
COUNTED_TICKS: Final = 1_000
KEEP_TICKS: Final = 20_000
CHECK_MAX_TICKS: Final = 500
FORGET_MAX_TICKS: Final = 5_000
_ENDED: Final = {"completed": "run", "failed": "failed", "cancelled": "cancelled"}


class Tick(TypedDict):
    """A due time of a schedule.

    `state` is run, failed, cancelled, missed, pending (its job hasn't ended), skipped (the job
    `job_id` held its unique key), or unknown (its job was deleted before the leader saw it end).
    `job_state` is None without a job.
    """

    tick: datetime
    state: str
    job_id: int | None
    job_state: str | None
    backfilled_at: datetime | None


class CronHistory(CronJob):
    """A schedule with its latest ticks. It also has all fields of `CronJob`.

    Attributes:
        ticks: The latest ticks, newest first.
        has_older_ticks: Whether there are ticks before the listed ticks.
        counted_ticks: How many of the latest ticks were checked for gaps, at most 1,000.
        missed_ticks: How many of the counted ticks were missed.
        first_missed_at: The start of the first gap among the counted ticks, or None. The gap may
            have begun before the oldest counted tick.
    """

    ticks: list[Tick]
    has_older_ticks: bool
    counted_ticks: int
    missed_ticks: int
    first_missed_at: datetime | None


def _of_fleet(outcome: Gathered[Row]) -> Row:
    """Add up the missed ticks. The `ticks` of each database are in `databases`."""
    rows = outcome.results.values()
    return merge.row(outcome) | {
        "missed_ticks": sum(row["missed_ticks"] for row in rows),
        "first_missed_at": min(merge.values(rows, "first_missed_at"), default=None),
    }


@takes_target()
async def resume(
    conn: Connection, name: str, *, reason: str | None = None
) -> tuple[CronJob, CronHistory]:
    """Resume a schedule, and return it together with what it has missed. Raises NotFound."""
    return await service.resume(conn, name, reason=reason), await get(conn, name, ticks=1)


@takes_target(_of_fleet)
async def get(
    conn: Connection,
    name: str,
    *,
    ticks: int = SHOWN_TICKS,
    before: object = None,
    app: str | None = None,
) -> CronHistory:
    """Return a schedule with its last ticks, or with those `before` a time. Raises NotFound."""
    limit = check_page(ticks, field="ticks")
    name = await service.own_name(conn, name, app)
    schedule = await service.get(conn, name)
    await service.explain_overdue(conn, [schedule])
    end = (schedule["retired_at"] or schedule["now"]) + INSTANT
    recent = await _expected(schedule, end, COUNTED_TICKS + 1)
    counted = recent[:COUNTED_TICKS]
    missed = await _missed(conn, schedule, counted)
    first = min(missed, default=None)
    if len(recent) > len(counted) and first == counted[-1]:
        first = await _start_of_gap(conn, schedule, counted[-1])
    if before is not None:
        end = min(end, past_time(before, "before", schedule))
        recent = await _expected(schedule, end, limit + 1)
    by_time = {tick: _without_record(schedule, tick) for tick in recent[: limit + 1]}
    params = {"name": name, "before": end, "max_rows": limit + 1}
    by_time |= {row["tick"]: _recorded(row) for row in await run.rows(conn, "cron/ticks", params)}
    return {
        **schedule,
        "ticks": [by_time[tick] for tick in sorted(by_time, reverse=True)[:limit]],
        "has_older_ticks": len(by_time) > limit,
        "counted_ticks": len(counted),
        "missed_ticks": len(missed),
        "first_missed_at": first,
    }


async def recorded(
    conn: Connection, name: str, since: datetime, until: datetime
) -> dict[datetime, str]:
    """Return the stored state of each recorded tick within a range."""
    params = {"name": name, "since": since, "until": until}
    return dict(await run.tuples(conn, "cron/recorded_ticks", params))


async def off_loop[T](compute: Callable[[], T]) -> T:
    """Compute many ticks in a thread. Django's calls have no event loop, and can't wait for one."""
    if running_loop() is None:
        return compute()
    return await asyncio.to_thread(compute)


async def _expected(schedule: CronJob, before: datetime, limit: int) -> list[datetime]:
    times = schedule["cron_expr"], schedule["timezone"]
    since = schedule["recorded_since"]
    try:
        return await off_loop(
            lambda: last_ticks(*times, since, before, limit, bounds=Bounds.of(schedule))
        )
    except ValidationError:
        if schedule["last_error"] is None:
            raise
        return []  # the leader can't read its times either, and `last_error` says why


async def _missed(conn: Connection, schedule: CronJob, ticks: list[datetime]) -> list[datetime]:
    states = await recorded(conn, schedule["name"], ticks[-1], ticks[0]) if ticks else {}
    return [tick for tick in ticks if tick not in states and not _is_due(schedule, tick)]


async def _start_of_gap(conn: Connection, schedule: CronJob, missed: datetime) -> datetime | None:
    """Return the first of the missed ticks that lead up to this one."""
    params = {"name": schedule["name"], "before": missed, "max_rows": 1}
    earlier = [row["tick"] for row in await run.rows(conn, "cron/ticks", params)]
    after = max([schedule["recorded_since"] - INSTANT, *earlier])
    return tick_after(schedule, after)


def _is_due(schedule: CronJob, tick: datetime) -> bool:
    following = schedule["next_fires"]
    tick += timedelta(seconds=schedule["offset_s"])
    is_fresh = schedule["now"] - tick < timedelta(seconds=service.DUE_S)
    return is_fresh and bool(following) and tick >= following[0]


def _without_record(schedule: CronJob, tick: datetime) -> Tick:
    state = "pending" if _is_due(schedule, tick) else "missed"
    return {"tick": tick, "state": state, "job_id": None, "job_state": None, "backfilled_at": None}


def _recorded(row: Row) -> Tick:
    if row["state"] == "skipped":
        state = "skipped"
    elif row["state"] == "queued" or row["job_state"] is not None:
        state = _ENDED.get(row["job_state"], "pending")
    else:
        state = _ENDED.get(row["state"], "unknown")
    return {
        "tick": row["tick"],
        "state": state,
        "job_id": row["job_id"],
        "job_state": row["job_state"],
        "backfilled_at": row["backfilled_at"],
    }


async def check_ticks(conn: Connection, now: datetime | None = None) -> int:
    """Record how the jobs of ticks have ended. Returns `CHECK_MAX_TICKS` if there may be more."""
    checked = await run.count(conn, "cron/check_ticks", {"now": now, "max_rows": CHECK_MAX_TICKS})
    return checked if checked >= CHECK_MAX_TICKS else 0


async def forget_ticks(conn: Connection, now: datetime | None = None) -> int:
    """Delete the oldest ticks of one schedule. Returns 1 if it did, so that the next follows."""
    params = {"keep": KEEP_TICKS, "max_rows": FORGET_MAX_TICKS}
    return min(await run.count(conn, "cron/forget_ticks", params), 1)
