"""Read and write times in the time zone of a schedule."""

import re
from collections.abc import Mapping
from datetime import UTC, datetime, time, timedelta, tzinfo
from typing import Any, Final

from awa.core.errors import invalid_field
from awa.core.units.times import InvalidTime, typed_time
from awa.cron.expression import is_timezone
from awa.cron.zones import load_zone

_DAY: Final = re.compile(r"\s*(\d{4}-\d\d-\d\d|today|yesterday|tomorrow)\s*", re.I)
_LOCAL_ISO: Final = re.compile(r"\s*(\d{4}-\d\d-\d\d)T(\d\d:\d\d(?::\d\d)?)\s*", re.I)


def past_time(value: object, field: str, schedule: Mapping[str, Any]) -> datetime:
    """Read a time, a date or an age such as `3d`, and return it in UTC. Raises ValidationError.

    Without an offset, it is in the zone of the schedule.
    """
    zone = _zone(schedule["timezone"])
    if isinstance(value, str) and (local := _LOCAL_ISO.fullmatch(value)):
        value = " ".join(local.groups())
    try:
        moment = typed_time(value, schedule["now"], zone, past=True)
        if isinstance(value, str) and ":" in value and moment.tzinfo is zone:
            first, second = (moment.replace(fold=fold).isoformat() for fold in (0, 1))
            if first != second:
                raise InvalidTime(f"the clocks of {zone} change around {value!r}", first, second)
        return moment.astimezone(UTC)
    except InvalidTime as error:
        hint = error.hint if error.forms else f"{error.hint}, a date, or an age such as 3d"
        raise invalid_field(field, error.problem, hint=hint) from None
    except OverflowError:
        raise invalid_field(field, "must lie within the years 1 to 9999") from None


def range_end(value: object, field: str, schedule: Mapping[str, Any]) -> datetime:
    """Read the end of a range like `past_time`, except that a date includes its whole day."""
    moment = past_time(value, field, schedule)
    if not (isinstance(value, str) and _DAY.fullmatch(value)) or moment > schedule["now"]:
        return moment
    zone = _zone(schedule["timezone"])
    next_day = moment.astimezone(zone).date() + timedelta(days=1)
    return datetime.combine(next_day, time(), zone).astimezone(UTC) - timedelta.resolution


def pause_time(value: object, zone: tzinfo | None = UTC) -> datetime | None:
    """Read `paused_since`, a time or an age. Raises ValidationError.

    Many schedules have no common zone, so a time without an offset is in `zone`. None is the zone
    of this machine.
    """
    if value is None:
        return None
    try:
        return typed_time(value, datetime.now(UTC), zone, past=True).astimezone(UTC)
    except InvalidTime as error:
        raise invalid_field("paused_since", error.problem, hint=error.hint) from None
    except OverflowError:
        raise invalid_field("paused_since", "must lie within the years 1 to 9999") from None


def local_time(moment: datetime, timezone: str) -> str:
    """Format a time so that `past_time` can read it: "2026-03-29 03:00:00+02:00"."""
    local = moment.astimezone(_zone(timezone)).replace(microsecond=0)
    return str(local) if local.utcoffset() else f"{local.replace(tzinfo=None)} UTC"


def _zone(name: str) -> tzinfo:
    return load_zone(name) if is_timezone(name) else UTC
