"""Schedules, and the checks of their parts."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextvars import Context
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from awa.core import context
from awa.core.checks import check_member, check_queue
from awa.core.errors import FieldProblem, ValidationError, invalid_field, invalid_fields
from awa.core.job import ENQUEUED_BY_KEY
from awa.core.logs import Log
from awa.core.options import EXPIRES_KEY, JobOptions, check_options
from awa.core.tasks.prepare import NewJob, prepare_unchecked
from awa.core.tasks.task import Tasks
from awa.core.units.formatting import quantity
from awa.core.units.times import InvalidTime, read_time
from awa.cron.expression import BOTH_DAYS, interval_parts, interval_s, is_timezone, read_expression
from awa.cron.pitfalls import long_step, pitfalls

if TYPE_CHECKING:
    from awa.core.db.run import Connection
from awa.cron.ticks import EPOCH, UNBOUNDED, Bounds, next_tick

# The value of `app` for dynamic schedules, which no program declares.
DYNAMIC_APP: Final = ""
JITTER_MAX_S: Final = 7 * 24 * 3600
BOUND_MAX: Final = datetime(9000, 1, 1, tzinfo=UTC)  # so that the ticks after it are valid dates

log = Log("awa")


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
    complete_job: Callable[[Connection, NewJob], Awaitable[NewJob]] | None = None
    """Adds options to the job, with a connection to the database that stores the schedule."""

    def first_tick(self, after: datetime) -> datetime | None:
        """Return the next tick, or None if the schedule has ended."""
        return next_tick(self.cron_expr, self.timezone, after, self.bounds)

    async def completed(self, conn: Connection) -> Schedule:
        """Return the schedule with the options that `complete_job` adds."""
        if self.complete_job is None:
            return self
        return replace(self, job=await self.complete_job(conn, self.job))

    def without_empty_scope(self) -> Schedule:
        """Drop a scope that has no values, so that it doesn't replace the stored scope."""
        metadata = self.job.options.get("metadata", {})
        if metadata.get(context.SCOPE_KEY) and context.KEY not in metadata:
            return replace(self, job=_with_scope_only(self.job))
        return self

    def check_steps(self, *, is_stored: bool) -> None:
        """Raise ValidationError for a step such as */90, unless the schedule has it already."""
        if (sentence := long_step(self.cron_expr)) is None:
            return
        if not is_stored:
            raise invalid_field("cron_expr", f"in the schedule {self.name!r}, {sentence}")
        log.warning("the schedule %s keeps its stored times, but %s", self.name, sentence)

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
    is_declared: bool = False,
    options: Mapping[str, Any],
) -> Schedule:
    """Check a schedule. Raises ValidationError with all invalid fields.

    A dynamic schedule keeps the scope of the call, and a declared one has none.
    """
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
    new_job = partial(prepare_unchecked, args, check_options(cast("JobOptions", options)), tasks)
    if is_declared:  # even if a handler imports the declaration
        job = Context().run(context.call_with, {}, new_job)
    else:
        values = context.current() if context.declared_scope() else {}
        job = _with_scope_only(context.call_with(values, new_job))
    if "unique_opts" in job.options:  # `dynamic.store` checks the values of the scope
        is_undeclared = not is_declared and context.declared_scope() is None
        dropped = {context.KEY: context.current()} if is_undeclared else {}
        context.require_scope(dropped | job.options.get("metadata", {}))
    _refuse_per_job(job.options)  # a draft brings its own options
    return Schedule(
        name=check_schedule_name(name),
        cron_expr=expression,
        timezone=zone,
        missed=check_member(missed, "missed", Missed),
        job=job,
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


def _with_scope_only(job: NewJob) -> NewJob:
    """Drop the link to the calling handler and the rest of the context, such as a request ID."""
    options = dict(job.options)
    metadata = {k: v for k, v in options.pop("metadata", {}).items() if k != ENQUEUED_BY_KEY}
    if context.SCOPE_KEY in metadata:
        metadata = context.only_scope(metadata)
    return job._replace(options=options | ({"metadata": metadata} if metadata else {}))


def _refuse_per_job(options: Mapping[str, Any]) -> None:
    """Raise an error for `run_at`, because the schedule decides that."""
    if options.get("run_at") is not None:
        raise invalid_field(
            "run_at", "not allowed, because the schedule determines when its jobs run"
        )
