"""Schedules, and the checks of their parts."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from typing import Any, Final, cast
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from awa.core import context
from awa.core.checks import check_member, check_queue
from awa.core.errors import FieldProblem, ValidationError, invalid_field, invalid_fields
from awa.core.job import ENQUEUED_BY_KEY
from awa.core.options import EXPIRES_KEY, JobOptions, check_options
from awa.core.tasks.draft_connections import FOR_SCHEDULES, warn_of_unused
from awa.core.tasks.prepare import NewJob, prepare
from awa.core.tasks.task import Tasks
from awa.core.units.formatting import quantity
from awa.core.units.times import InvalidTime, read_time
from awa.cron.expression import BOTH_DAYS, interval_parts, interval_s, is_timezone, read_expression
from awa.cron.pitfalls import pitfalls
from awa.cron.ticks import EPOCH, UNBOUNDED, Bounds, next_tick

# The value of `app` for dynamic schedules, which no program declares.
DYNAMIC_APP: Final = ""
JITTER_MAX_S: Final = 7 * 24 * 3600
BOUND_MAX: Final = datetime(9000, 1, 1, tzinfo=UTC)  # so that the ticks after it are valid dates


class Missed(StrEnum):
    """The policy for runs that were missed because there was no leader."""

    COALESCE = "coalesce"
    """One job for all of them, at the latest time."""
    CATCH_UP = "catch_up"
    """A job for each."""


@dataclass(frozen=True, slots=True)
class Schedule:
    """A job, and the times at which it is inserted."""

    name: str
    cron_expr: str
    timezone: str
    missed: Missed
    job: NewJob
    jitter_s: int = 0
    bounds: Bounds = UNBOUNDED

    def first_tick(self, after: datetime) -> datetime | None:
        """Return the next tick, or None if the schedule has ended."""
        return next_tick(self.cron_expr, self.timezone, after, self.bounds)

    def pitfalls(self) -> Iterator[str]:
        """Yield a sentence with the remedy for each part that doesn't mean what it seems to."""
        yield from pitfalls(self.cron_expr)
        if isinstance(expires := self.job.options.get("metadata", {}).get(EXPIRES_KEY), str):
            yield (
                f"expires is a fixed time, so every job after {expires} is enqueued only to "
                "expire; give a duration, or stop the schedule with end"
            )


def make_schedule(
    name: object,
    cron_expr: object,
    args: object,
    *,
    timezone: object = "UTC",
    missed: object = Missed.COALESCE,
    jitter: object = 0,
    start: object = None,
    end: object = None,
    tasks: Tasks | None = None,
    options: Mapping[str, Any],
) -> Schedule:
    """Check a schedule. Raises ValidationError with all invalid fields."""
    problems: list[FieldProblem] = []
    for check in (
        lambda: check_schedule_name(name),
        lambda: check_timezone(timezone),
        lambda: read_expression(cron_expr),
        lambda: check_member(missed, "missed", Missed),
        lambda: _check_jitter(jitter),
        lambda: _check_bounds(start, end),
        lambda: _refuse_per_job(options),
    ):
        try:
            check()
        except ValidationError as problem:
            problems.extend(problem.fields)
    if problems:
        raise invalid_fields("schedule", problems)
    expression, zone = _times(cron_expr, check_timezone(timezone))
    # Use an empty context, because a schedule's jobs don't belong to the current request.
    job = context.call_with({}, prepare, args, check_options(cast("JobOptions", options)), tasks)
    _refuse_per_job(job.options)  # a draft brings its own options
    warn_of_unused([args], FOR_SCHEDULES)
    return Schedule(
        name=check_schedule_name(name),
        cron_expr=expression,
        timezone=zone,
        missed=check_member(missed, "missed", Missed),
        job=_without_parent(job),
        jitter_s=_check_jitter(jitter),
        bounds=_check_bounds(start, end),
    )


def check_schedule_name(name: object, *, field: str = "name") -> str:
    """Check a schedule name, by the same rules as a queue name."""
    return check_queue(name, field=field)


def _times(cron_expr: object, timezone: str) -> tuple[str, str]:
    """Return the standard form of an expression that has ticks, and its time zone."""
    text, own_zone = read_expression(cron_expr)
    if own_zone is not None and timezone not in ("UTC", own_zone):
        raise invalid_field(
            "timezone",
            f"is {timezone!r}, but the expression names {own_zone!r}; leave out one of them",
        )
    zone = timezone if own_zone is None else check_timezone(own_zone)
    if next_tick(text, zone, datetime.now(UTC)) is None:
        raise invalid_field("cron_expr", f"{text!r} matches no time in {zone}")
    return text, zone


def check_timezone(name: object, *, field: str = "timezone") -> str:
    """Return the name of an IANA time zone, such as Europe/Berlin. It may be a `ZoneInfo`."""
    if isinstance(name, ZoneInfo) and name.key:
        name = name.key
    elif name is UTC:
        name = "UTC"
    if not isinstance(name, str):
        raise invalid_field(field, f"expected a name such as 'Europe/Berlin', got {name!r}")
    if not is_timezone(name):
        raise invalid_field(
            field,
            f"there is no time zone {name!r}",
            hint="use a name such as Europe/Berlin, or UTC",
        )
    return name


def explain(cron_expr: str) -> str:
    """Describe an expression: "At 09:00 on Monday through Friday". Returns an invalid one
    unchanged.
    """
    if (every_s := interval_s(cron_expr)) is not None:
        match interval_parts(every_s):
            case [(1, unit)]:
                return f"Every {unit}"
            case parts:
                return f"Every {' '.join(quantity(count, unit) for count, unit in parts)}"
    try:
        words = CronSim(cron_expr.replace(BOTH_DAYS, " "), datetime.now(UTC)).explain()
        return (
            f"{words}, if both the day and the weekday match" if BOTH_DAYS in cron_expr else words
        )
    except CronSimError:
        return cron_expr


def _check_jitter(jitter: object) -> int:
    seconds = jitter.total_seconds() if isinstance(jitter, timedelta) else jitter
    if (
        isinstance(seconds, bool)
        or not isinstance(seconds, int | float)
        or not 0 <= seconds <= JITTER_MAX_S
        or seconds % 1
    ):
        raise invalid_field(
            "jitter", f"expected whole seconds from 0 to {JITTER_MAX_S}, got {jitter!r}"
        )
    return int(seconds)


def _check_bounds(start: object, end: object) -> Bounds:
    bounds = Bounds(_check_bound(start, "start"), _check_bound(end, "end"))
    if bounds.start and bounds.end and bounds.end < bounds.start:
        raise invalid_field("end", f"{bounds.end} is before the start, {bounds.start}")
    return bounds


def _check_bound(value: object, field: str) -> datetime | None:
    if value is None:
        return None
    try:
        moment = read_time(value)
    except InvalidTime as problem:
        raise invalid_field(field, str(problem)) from None
    if not EPOCH <= moment < BOUND_MAX:
        raise invalid_field(field, f"expected a time in the years 1970 to 8999, got {moment}")
    return moment.astimezone(UTC)


def _without_parent(job: NewJob) -> NewJob:
    """Drop the link to the handler that sets the schedule, which doesn't enqueue its jobs."""
    if ENQUEUED_BY_KEY not in job.options.get("metadata", {}):
        return job
    options = dict(job.options)
    metadata = {k: v for k, v in options.pop("metadata").items() if k != ENQUEUED_BY_KEY}
    return job._replace(options=options | ({"metadata": metadata} if metadata else {}))


def _refuse_per_job(options: Mapping[str, Any]) -> None:
    """Raise an error for `run_at`, because the schedule decides that."""
    if options.get("run_at") is not None:
        raise invalid_field(
            "run_at", "not allowed, because the schedule determines when its jobs run"
        )
