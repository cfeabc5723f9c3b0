"""Compute the ticks of an expression in a time zone.

Clock changes are handled like in Debian's cron. A fixed time, such as 2:30, runs at the end of the
gap if the clock skips it, and only the first time if it occurs twice. An expression whose minute or
hour starts with `*` runs whenever the clock shows a matching time. Intervals ignore the clock.

cronsim only matches local times here. Given a zone, it returns times in the past during a repeated
hour, treats six fields differently from five, and misses times where clocks move by half an hour.
"""

from collections import deque
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, timedelta
from itertools import count, islice, takewhile
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Self
from zoneinfo import ZoneInfo

from awa.core import lazy
from awa.core.errors import invalid_field
from awa.cron.expression import interval_s, local_times, read_expression

if TYPE_CHECKING:
    from awa.cron import zones
else:
    zones = lazy.module("awa.cron.zones")

EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
SECOND: Final = timedelta(seconds=1)
INSTANT: Final = timedelta.resolution
# The search gives up after this time without a tick, as cronsim does.
SEARCH_MAX_YEARS: Final = 50


class Bounds(NamedTuple):
    """The earliest and the latest time of a tick. An interval counts from `start`."""

    start: datetime | None = None
    end: datetime | None = None

    @classmethod
    def of(cls, row: Mapping[str, Any]) -> Self:
        """Return the bounds of a stored schedule, in UTC."""
        return cls(*(row[name] and row[name].astimezone(UTC) for name in ("start_at", "end_at")))


UNBOUNDED: Final = Bounds()


def next_ticks(
    cron_expr: str, timezone: str, after: datetime, limit: int, bounds: Bounds = UNBOUNDED
) -> list[datetime]:
    """Return the next `limit` ticks after `after`, in UTC. Fewer if the expression ends."""
    return list(islice(_ticks(cron_expr, timezone, after, bounds), limit))


def next_tick(
    cron_expr: str, timezone: str, after: datetime, bounds: Bounds = UNBOUNDED
) -> datetime | None:
    """Return the next tick after `after`, in UTC."""
    return next(_ticks(cron_expr, timezone, after, bounds), None)


def ticks_between(
    cron_expr: str,
    timezone: str,
    since: datetime,
    until: datetime,
    limit: int,
    *,
    bounds: Bounds = UNBOUNDED,
) -> list[datetime]:
    """Return the first `limit` ticks from `since` to `until`, both included, in UTC."""
    ticks = _ticks(cron_expr, timezone, since.astimezone(UTC) - INSTANT, bounds)
    return list(islice(takewhile(lambda tick: tick <= until, ticks), limit))


def last_ticks(
    cron_expr: str,
    timezone: str,
    since: datetime,
    before: datetime,
    limit: int,
    *,
    bounds: Bounds = UNBOUNDED,
) -> list[datetime]:
    """Return the last `limit` ticks from `since` that are earlier than `before`, newest first.

    Ticks can only be computed forwards, so it goes back in ranges that hold at most `limit` each.
    """
    newest: list[datetime] = []
    end = before.astimezone(UTC)
    span = SECOND
    while len(newest) < limit and end > since:
        start = max(since, end - span).astimezone(UTC)
        ticks = ticks_between(cron_expr, timezone, start, end - INSTANT, limit + 1, bounds=bounds)
        if len(ticks) > limit:
            span /= 4
        else:
            newest += reversed(ticks)
            end = start
            span = span * 2
    return newest[:limit]


def latest_tick(
    cron_expr: str, timezone: str, until: datetime, bounds: Bounds = UNBOUNDED
) -> datetime | None:
    """Return the last tick until `until`, in UTC. It bisects with `next_tick`, so both agree."""

    def first_after(moment: datetime) -> datetime | None:
        tick = next_tick(cron_expr, timezone, moment, bounds)
        return tick if tick is not None and tick <= until else None

    until = end = until.astimezone(UTC)  # there is no tick between `end` and `until`
    span = SECOND
    while (latest := first_after(until - span)) is None:
        if span.days > SEARCH_MAX_YEARS * 366:
            return None
        end = until - span
        span = span * 8
    while (following := first_after(latest)) is not None:
        middle = following + (end - following) / 2
        if (later := first_after(middle)) is None:
            latest = following
            end = middle
        else:
            latest = later
    return latest


def _ticks(cron_expr: str, timezone: str, after: datetime, bounds: Bounds) -> Iterator[datetime]:
    """Yield ascending ticks. Raises ValidationError, because the table may have been edited."""
    start, end = bounds
    after = after if start is None else max(after, start - INSTANT)
    ticks = _endless_ticks(cron_expr, timezone, after, start or EPOCH)
    return ticks if end is None else takewhile(lambda tick: tick <= end, ticks)


def _endless_ticks(
    cron_expr: str, timezone: str, after: datetime, origin: datetime
) -> Iterator[datetime]:
    text, own_zone = read_expression(cron_expr)
    after = after.astimezone(UTC)
    if (every_s := interval_s(text)) is not None:
        every = every_s * SECOND
        yield from (origin + n * every for n in count((after - origin) // every + 1))
        return
    try:
        zone = zones.load_zone(own_zone or timezone)
    except (ValueError, OSError, LookupError) as problem:
        raise invalid_field("timezone", str(problem)) from None
    minute, hour = text.split()[-5:-3]
    moments = _whenever_shown if "*" in (minute[0], hour[0]) else _when_first_reached
    for tick in moments(text, zone, after):
        if tick > after:
            yield (after := tick)


def _when_first_reached(text: str, zone: ZoneInfo, after: datetime) -> Iterator[datetime]:
    """Yield the moment at which the clock first reaches or passes each matching local time."""
    for local in local_times(text, _local(after, zone)):
        first, second = _readings(local, zone)
        yield first if first <= second else _end_of_gap(second, first, zone)


def _whenever_shown(text: str, zone: ZoneInfo, after: datetime) -> Iterator[datetime]:
    """Yield each moment at which the clock shows a matching local time."""
    start = _local(after, zone)
    # If the clock is about to go back, local times that have passed are shown again.
    start -= _readings(start, zone)[1] - after
    repeats: deque[datetime] = deque()
    last_year = start.year + SEARCH_MAX_YEARS
    for local in local_times(text, start):
        first, second = _readings(local, zone)
        while repeats and repeats[0] < first:
            yield repeats.popleft()
        if first < second:
            repeats.append(second)
        if first <= second:
            last_year = local.year + SEARCH_MAX_YEARS
            yield first
        elif local.year > last_year:
            return
    yield from repeats


def _local(moment: datetime, zone: ZoneInfo) -> datetime:
    return moment.astimezone(zone).replace(tzinfo=None, fold=0)


def _readings(local: datetime, zone: ZoneInfo) -> tuple[datetime, datetime]:
    """Return a local time in UTC, by the offsets before and after a clock change.

    The first is earlier if the time occurs twice, and later if it is skipped (PEP 495).
    """
    before, after = (local.replace(tzinfo=zone, fold=fold).astimezone(UTC) for fold in (0, 1))
    return before, after


def _end_of_gap(before: datetime, after: datetime, zone: ZoneInfo) -> datetime:
    """Return the moment between these two at which the clock jumps."""
    new_offset = after.astimezone(zone).utcoffset()
    while after - before > SECOND:
        middle = before + (after - before) // SECOND // 2 * SECOND
        if middle.astimezone(zone).utcoffset() == new_offset:
            after = middle
        else:
            before = middle
    return after
