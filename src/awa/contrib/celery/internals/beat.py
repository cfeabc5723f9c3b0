"""Put `beat_schedule` on Awa's scheduler, and publish each tick with the code of Celery's beat.

If `celery beat` runs as well, the scheduler that advances the stored schedule first has the tick.
"""

import json
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import cache
from pathlib import Path
from typing import Any, Final

from celery import schedules
from celery.beat import Scheduler

from awa.contrib.celery.database import database_of, is_ours
from awa.contrib.celery.internals.transport import parameters_of
from awa.contrib.celery.messages import KEY, TICK, Parameters
from awa.core.db import run
from awa.core.errors import ValidationError, invalid_field, nearest
from awa.cron.declarations import EVERY_SECOND
from awa.cron.expression import interval_s, is_timezone, read_expression
from awa.cron.schedule import Schedule, make_schedule
from awa.cron.ticks import latest_tick, next_tick

# The kind of a tick whose task belongs to another application.
SEND_TASK: Final = "celery.send_task"
_DEFAULT_SCHEDULER: Final = "celery.beat:PersistentScheduler"
_USE_BEAT: Final = "use `celery beat`"
_apply_async: Final = Scheduler.apply_async


class Beat:
    """The entries of an application that Awa's scheduler runs, and notes about the others."""

    def __init__(self, app: Any, *, with_cleanup: bool = True) -> None:
        self._app = app
        self._with_cleanup = with_cleanup
        self._scheduler = Scheduler(app, lazy=True)
        self._entries: dict[str, Any] = {}
        self.notes: list[str] = []

    def schedules(self, queue: str) -> Iterator[Schedule]:
        """Yield a schedule for each entry. Its jobs wait in `queue` until they are published."""
        # `celery beat` knows only Celery's name of the application, which a native client replaces.
        owner = {} if queue == f"{name_of(self._app)}.beat" else {"app": name_of(self._app)}
        self.notes.clear()
        for name, entry in self._declared().items():
            if (problem := _unsupported(entry.schedule)) is not None:
                self.notes.append(f"the entry {name!r} of beat_schedule doesn't run: {problem}")
                continue
            task = self._app.tasks.get(entry.task)
            if task is None:  # the worker of another application may have it
                close = nearest(entry.task, self._app.tasks)
                self.notes.append(
                    f"the entry {name!r} of beat_schedule names the unknown task {entry.task!r}"
                    + (f"; the closest is {close!r}" if close else "")
                )
            self._entries[name] = entry
            kind = SEND_TASK if task is None else entry.task
            try:
                yield make_schedule(
                    " ".join(name.split())[:200],
                    _times(entry.schedule),
                    _shown_args(task, entry),
                    timezone=_zone(entry.schedule) or "UTC",
                    is_declared=True,
                    options={"kind": kind, "queue": queue, "metadata": {KEY: {TICK: name} | owner}},
                )
            except ValidationError as invalid:
                raise invalid_field(f"beat_schedule[{name!r}]", invalid.message) from invalid

    def has(self, name: str) -> bool:
        """Return whether this worker knows an entry."""
        return name in self._entries

    def publish(self, name: str) -> None:
        """Publish the task of an entry. Raises SchedulingError."""
        _apply_async(self._scheduler, self._entries[name], advance=False)

    def _declared(self) -> dict[str, Any]:
        conf = self._app.conf
        scheduler = self._scheduler
        if not conf.broker_transport_options.get("schedules", True):
            return {}
        if conf.beat_scheduler != _DEFAULT_SCHEDULER:
            self.notes.append("beat_scheduler is set, so beat_schedule needs `celery beat`")
            return {}
        scheduler.update_from_dict(conf.beat_schedule)
        if self._with_cleanup and conf.result_backend:
            scheduler.install_default_entries(scheduler.schedule)
        return dict(scheduler.schedule)


def name_of(app: Any) -> str:
    """Return the name of a Celery application."""
    return str(app.main or "celery")


@cache
def share_ticks() -> None:
    """Make every scheduler of `celery beat` leave out the ticks that Awa's scheduler enqueues."""
    Scheduler.apply_async = _apply_once


def _apply_once(
    scheduler: Any, entry: Any, producer: Any = None, advance: bool = True, **options: Any
) -> Any:
    app = scheduler.app
    if not is_ours(app.conf.broker_write_url) or _take_tick(app, entry):
        return _apply_async(scheduler, entry, producer, advance, **options)
    if advance:
        scheduler.reserve(entry)
    return None


def _take_tick(app: Any, entry: Any) -> bool:
    """Return whether `celery beat` publishes the entry that is due by its own clock."""
    params: dict[str, Any] = {"app": name_of(app), "entry": entry.name, "task": entry.task}
    params |= dict.fromkeys(("cron_expr", "every_s", "timezone", "tick", "next"))
    with suppress(ValidationError):  # Awa's scheduler has no such times either
        if _unsupported(entry.schedule) is None:
            times = read_expression(_times(entry.schedule)).text
            zone = _zone(entry.schedule) or "UTC"
            now = datetime.now(UTC)
            params |= {
                "cron_expr": EVERY_SECOND if interval_s(times) else times,
                "every_s": interval_s(times),
                "timezone": zone,
                "tick": latest_tick(times, zone, now),
                "next": next_tick(times, zone, now),
            }
    database = database_of(app.conf.broker_write_url)
    return bool(database.call(lambda conn: run.value(conn, "awa.celery_take_tick", params)))


def _unsupported(schedule: Any) -> str | None:
    """Return why Awa's scheduler has no equivalent of a schedule, or None."""
    is_due = getattr(type(schedule), "is_due", None)
    if is_due is schedules.crontab.is_due:
        unknown = f"its time zone has no name; set timezone, or {_USE_BEAT}"
        return None if _zone(schedule) else unknown
    if is_due is schedules.schedule.is_due and schedule.seconds >= 1 and not schedule.seconds % 1:
        return None
    return f"Awa's scheduler takes crontab and whole seconds; {_USE_BEAT}"


def _zone(schedule: Any) -> str | None:
    """Return the name of the time zone in which a schedule reads the clock."""
    zone = schedule.now().tzinfo if schedule.nowfun else None
    if zone is None:
        zone = schedule.tz
        if not schedule.app.conf.timezone and not schedule.app.conf.enable_utc:
            local = str(Path("/etc/localtime").resolve()).rpartition("zoneinfo/")[2]
            zone = os.environ.get("TZ", local).removeprefix(":")
    name = "UTC" if zone is UTC else str(zone)
    return name if is_timezone(name) else None


def _shown_args(task: Any, entry: Any) -> Any:
    """Return the arguments for the console, by name. Each tick takes its own from the entry."""
    names, rest = Parameters() if task is None else parameters_of(task.run)
    args = list(entry.args or ())
    named = dict(zip(names, args, strict=False)) | dict(entry.kwargs or {})
    named |= {rest: args[len(names) :]} if len(args) > len(names) else {}
    named |= {"task": entry.task} if task is None else {}
    text = json.dumps(named, default=lambda value: f"<{type(value).__name__}>", skipkeys=True)
    return json.loads(re.sub(r"(\\\\)|\\u0000", r"\1", text), parse_constant=str)


def _times(schedule: Any) -> str | timedelta:
    """Return the expression or interval of a schedule."""
    if not isinstance(schedule, schedules.crontab):
        return timedelta(seconds=schedule.seconds)
    minute, hour, day, month, weekday = (
        "*" if len(values) == size else ",".join(map(str, sorted(values)))
        for values, size in (
            (schedule.minute, 60),
            (schedule.hour, 24),
            (schedule.day_of_month, 31),
            (schedule.month_of_year, 12),
            (schedule.day_of_week, 7),
        )
    )
    both = "" if "*" in (day, weekday) else "+"  # both must match, unlike in standard cron
    return " ".join(map(_as_ranges, (minute, hour, day, month, both + weekday)))


def _as_ranges(field: str) -> str:
    """Shorten a list of numbers: 1,2,3,5 becomes 1-3,5."""
    ranges: list[list[str]] = []
    for value in field.split(","):
        if ranges and int(ranges[-1][-1]) + 1 == int(value):
            ranges[-1][1:] = [value]
        else:
            ranges.append([value])
    return ",".join("-".join(bounds) for bounds in ranges)
