"""Read the timeline, of one database or of a fleet."""

from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, tzinfo
from functools import partial
from typing import Any, Final, NotRequired, Self, TypedDict, cast

from awa.core.checks import PAGE_DEFAULT_ROWS, PAGE_MAX_ROWS, check_actor, check_page, check_queue
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import invalid_field, suggestion
from awa.core.fleet.gather import Databases, gather, is_fleet
from awa.core.formats.tables import Format
from awa.core.paging import BY_TIME_AND_JOB
from awa.core.query.rule_values import hide_values
from awa.core.units.formatting import with_zone
from awa.core.units.times import InvalidTime, typed_time
from awa.timeline.wording import ACTIONS, TYPES, actor_words, describe
from awa.toolkit import merge
from awa.toolkit.fleet import Target, each

MARKS_MAX_COUNT: Final = 200
MARKS_PERIOD: Final = timedelta(minutes=65)
COLUMNS: Final = ("at", "actor", "login", "action", "subject", "description", "reason", "details")

When = datetime | timedelta | str | None


class Event(TypedDict):
    """An entry of the timeline.

    Attributes:
        id: The event ID.
        at: When it happened.
        actor: Who caused it.
        login: The database user that the actor was connected as.
        action: What happened, such as "queue.paused".
        subject: The name or ID of what was changed.
        description: The event in words.
        queues: The affected queues, or None if it may affect any queue.
        reason: The reason that the actor gave.
        details: Further values, which depend on the action.
        database: In a fleet, the database that recorded it.
    """

    id: int
    at: datetime
    actor: str
    login: str
    action: str
    subject: str
    description: str
    queues: list[str] | None
    reason: str | None
    details: dict[str, Any]
    database: NotRequired[str]


@dataclass(frozen=True, slots=True)
class EventFilter:
    """The conditions that events must meet. None means any."""

    since: datetime | None = None
    until: datetime | None = None
    actor: str | None = None
    queue: str | None = None
    action: str | None = None
    subject: str | None = None

    @classmethod
    def parse(
        cls,
        since: When = None,
        until: When = None,
        *,
        actor: str | None = None,
        queue: str | None = None,
        action: str | None = None,
        subject: object = None,
        zone: tzinfo | None = UTC,
    ) -> Self:
        """Check the conditions. A time of day is in `zone`, or in local time if that is None."""
        start = _time(since, "since", zone)
        end = _time(until, "until", zone)
        if start and end and start >= end:
            raise invalid_field("until", f"must be later than since, {with_zone(start)}")
        if action is not None and action not in (known := (*TYPES, *ACTIONS)):
            raise invalid_field("action", f"unknown action {action!r}; {suggestion(action, known)}")
        return cls(
            start,
            end,
            None if actor is None else check_actor(actor),
            None if queue is None else check_queue(queue),
            action,
            None if subject is None else check_queue(str(subject), field="subject"),
        )


def _time(when: When, field: str, zone: tzinfo | None) -> datetime | None:
    try:
        return None if when is None else typed_time(when, datetime.now(UTC), zone, past=True)
    except InvalidTime as error:
        raise invalid_field(field, error.problem, hint=error.hint) from None


async def page(
    databases: Databases,
    conditions: EventFilter,
    *,
    limit: int = PAGE_DEFAULT_ROWS,
    cursor: str | None = None,
    complete: bool = False,
    with_jobs: bool = True,
) -> tuple[list[Event], str | None]:
    """Return events, newest first, and the cursor of the next page.

    An unreachable database of a fleet is left out, or raises DatabaseError with `complete`.
    `with_jobs` includes the changes of single jobs.
    """
    before = BY_TIME_AND_JOB.decode(cursor)
    max_rows = check_page(limit) + 1
    read = partial(_read, conditions, max_rows, before, with_jobs=with_jobs)
    parts = await gather(databases, lambda _, conn: read(conn))
    events: list[Event] = [
        {**event, "database": name} if name else event
        for name, part in (parts.check().check_all() if complete else parts.check()).results.items()
        for event in part
    ]
    events.sort(key=_position, reverse=True)
    return merge.listed(BY_TIME_AND_JOB.page(events, limit, _position), parts)


def cursor_after(event: Event) -> str:
    """Return the cursor of the page that follows an event."""
    return BY_TIME_AND_JOB.encode(_position(event))


async def export(
    databases: Databases, conditions: EventFilter, form: Format
) -> AsyncIterator[bytes]:
    """Return the blocks of a file with all events. Reads the first page now, to fail early."""
    names = ("database", *COLUMNS) if is_fleet(databases) else COLUMNS
    read = partial(page, databases, conditions, limit=PAGE_MAX_ROWS, complete=True)

    async def blocks(events: list[Event], cursor: str | None) -> AsyncIterator[bytes]:
        yield form.head(names) + form.rows(events, names)
        while cursor is not None:
            events, cursor = await read(cursor=cursor)
            yield form.rows(events, names)

    return blocks(*await read())


async def marks(
    target: Target,
    queue: str | None = None,
    bounds: Sequence[datetime] = (),
    *,
    max_rows: int = MARKS_MAX_COUNT,
) -> list[Event]:
    """Return the events that can explain a change in a chart: all but the events of single jobs.

    `bounds` divide a period into slices, by default one slice around the present. Each database
    returns the first `max_rows` events of each slice, and lists them newest first.
    """
    now = datetime.now(UTC)
    times = list(bounds) or [now - MARKS_PERIOD, now + MARKS_PERIOD]
    params = {"starts": times[:-1], "ends": times[1:], "queue": queue, "max_rows": max_rows}
    parts = await each(target, lambda conn: _events(conn, "timeline/marks", params))
    return [{**event, "actor": actor_words(event)} for part in parts.values() for event in part]


async def _read(
    conditions: EventFilter,
    max_rows: int,
    before: tuple[datetime, int] | None,
    conn: Connection,
    *,
    with_jobs: bool,
) -> list[Event]:
    params: Row = {name: getattr(conditions, name) for name in EventFilter.__slots__}
    params["before_at"], params["before_id"] = before or (None, None)
    with_jobs = with_jobs and (conditions.action or "job").startswith("job")
    params |= {"max_rows": max_rows, "with_jobs": with_jobs}
    return await _events(conn, "timeline/list", params)


async def _events(conn: Connection, statement: str, params: Row) -> list[Event]:
    rows = await run.rows(conn, statement, params)
    await hide_values(conn, ((row["subject"], row["details"]) for row in rows))
    for row in rows:
        row["description"] = describe(row["action"], row["subject"], row["details"])
    return cast("list[Event]", rows)


def _position(event: Event) -> tuple[datetime, int]:
    return event["at"], event["id"]
