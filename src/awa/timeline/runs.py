"""The timeline for people, with one line for a run of one actor's changes to single jobs.

Any other kind of event ends all runs. Changes by other actors don't, because programs work at the
same time.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import groupby
from typing import Final

from awa.core.checks import PAGE_MAX_ROWS
from awa.core.fleet.gather import Databases
from awa.timeline import service
from awa.timeline.service import Event, EventFilter
from awa.timeline.wording import is_of_job, run_words

READ_MAX_EVENTS: Final = 20_000
"""After this many events, a page goes on without the changes of single jobs."""


@dataclass(frozen=True, slots=True)
class Run:
    """Several changes to single jobs by one actor. `events` begins with the newest."""

    events: Sequence[Event]
    is_complete: bool

    @property
    def actions(self) -> Counter[str]:
        """The number of events by action."""
        return Counter(event["action"] for event in self.events)

    @property
    def description(self) -> str:
        """The run in words."""
        return ("" if self.is_complete else "At least ") + run_words(self.actions)

    @property
    def reason(self) -> str | None:
        """The reason, if all changes have the same one."""
        reasons = {event["reason"] for event in self.events}
        return reasons.pop() if len(reasons) == 1 else None

    @property
    def databases(self) -> str:
        """The names of the fleet's databases that recorded the events."""
        return ", ".join(sorted({event.get("database", "") for event in self.events}))

    @property
    def first_at(self) -> datetime:
        """The time of the oldest change."""
        return self.events[-1]["at"]

    @property
    def conditions(self) -> dict[str, str]:
        """The conditions under which the timeline lists each of the changes."""
        newest = self.events[0]
        until = newest["at"] + timedelta(microseconds=1)
        period = {"since": self.first_at.isoformat(), "until": until.isoformat()}
        return {"action": "job", "actor": newest["actor"], **period}


@dataclass(frozen=True, slots=True)
class Listing:
    """A page of the timeline, newest first."""

    lines: Sequence[Event | Run] = ()
    next_cursor: str | None = None
    jobs_omitted_before: datetime | None = None
    """The page lacks older changes of single jobs, because there are too many to read."""


async def page(
    databases: Databases, conditions: EventFilter, *, limit: int, cursor: str | None = None
) -> Listing:
    """Return up to `limit` lines. A search for an action or a subject lists each event."""
    events, cursor = await service.page(databases, conditions, limit=limit, cursor=cursor)
    if conditions.action or conditions.subject:
        return Listing(events, cursor)

    while cursor and len(events) < READ_MAX_EVENTS:
        older, cursor = await service.page(
            databases, conditions, limit=PAGE_MAX_ROWS, cursor=cursor
        )
        events += older
        if (fitting := _events_in_lines(events, limit)) < len(events):
            return Listing(_folded(events[:fitting]), service.cursor_after(events[fitting - 1]))

    lines = _folded(events, is_cut_off=cursor is not None)
    if cursor is None or len(lines) == limit:
        return Listing(lines, cursor)
    others, cursor = await service.page(
        databases, conditions, limit=limit - len(lines), cursor=cursor, with_jobs=False
    )
    return Listing([*lines, *others], cursor, jobs_omitted_before=events[-1]["at"])


def _events_in_lines(events: Sequence[Event], max_lines: int) -> int:
    """Return how many of the first events fit into this many lines."""
    lines = 0
    actors_with_run: set[tuple[str, str]] = set()
    for index, event in enumerate(events):
        if not is_of_job(event["action"]):
            actors_with_run.clear()
            lines += 1
        elif _actor(event) not in actors_with_run:
            actors_with_run.add(_actor(event))
            lines += 1
        if lines > max_lines:
            return index
    return len(events)


def _folded(events: Sequence[Event], *, is_cut_off: bool = False) -> list[Event | Run]:
    """Return the lines. With `is_cut_off`, the oldest runs may have more events."""
    lines: list[Event | Run] = []
    for are_of_jobs, group in groupby(events, lambda event: is_of_job(event["action"])):
        adjacent = list(group)
        if not are_of_jobs:
            lines += adjacent
            continue
        is_complete = not (is_cut_off and adjacent[-1] is events[-1])
        by_actor: dict[tuple[str, str], list[Event]] = {}
        for event in adjacent:
            by_actor.setdefault(_actor(event), []).append(event)
        lines += [Run(own, is_complete) if len(own) > 1 else own[0] for own in by_actor.values()]
    return lines


def _actor(event: Event) -> tuple[str, str]:
    return event["actor"], event["login"]
