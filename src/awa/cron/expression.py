"""Read the times of a schedule as people write them, and convert them to one standard form.

The standard form is five or six fields that cronsim can read, or an interval such as
`@every 1h30m`. Shorthands are expanded.
"""

import re
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Final, NamedTuple

from cronsim import CronSim, CronSimError

from awa.core import lazy
from awa.core.errors import ValidationError, invalid_field
from awa.core.units.numbers import DIGITS_MAX_COUNT
from awa.core.units.times import DURATION_EXAMPLES, duration

if TYPE_CHECKING:
    from awa.cron import zones
else:
    zones = lazy.module("awa.cron.zones")

EXPRESSION_MAX_CHARS: Final = 200
INTERVAL_MAX_DAYS: Final = 3650

SHORTHANDS: Final = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
EVERY: Final = "@every "
# A plus before the weekday: it must match together with the day, not instead of it.
BOTH_DAYS: Final = " +"
_UNITS: Final = {"day": 86400, "hour": 3600, "minute": 60, "second": 1}
_ZONE_PREFIX: Final = re.compile(r"(?:CRON_)?TZ ?= ?(\S+) ?", re.I)
_RANGE: Final = re.compile(r"(?P<start>\w+)-(?P<end>\w+)(?:/(?P<step>[0-9]{1,19}))?")
_EXPECTED_FIELDS: Final = "five fields (minute hour day month weekday) or six with seconds first"


class Field(NamedTuple):
    """A field of an expression. It has `size` values, starting with `first`."""

    unit: str
    first: int
    size: int
    names: str = ""

    def number(self, text: str) -> int | None:
        """Return the value of a number or name, or None if the field has no such value."""
        if text.upper() in (names := self.names.split()):
            return self.first + names.index(text.upper())
        last = 7 if self.unit == "weekday" else self.first + self.size - 1  # Sunday is 0 or 7
        is_number = text.isascii() and text.isdigit() and len(text) <= DIGITS_MAX_COUNT
        return int(text) if is_number and self.first <= int(text) <= last else None


FIELDS: Final = (
    Field("second", 0, 60),
    Field("minute", 0, 60),
    Field("hour", 0, 24),
    Field("day", 1, 31),
    Field("month", 1, 12, "JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC"),
    Field("weekday", 0, 7, "SUN MON TUE WED THU FRI SAT"),
)


class Expression(NamedTuple):
    """The standard form of an expression, and the time zone that was written in it."""

    text: str
    timezone: str | None = None


def read_expression(expression: object) -> Expression:
    """Read an expression or a timedelta. Raises ValidationError with the remedy."""
    if isinstance(expression, timedelta):
        return Expression(interval_text(_checked_seconds(expression.total_seconds())))
    if not isinstance(expression, str):
        raise _invalid(
            f"expected a string such as '0 9 * * 1-5' or a timedelta, got {expression!r}"
        )
    text = " ".join(expression.split())
    if len(text) > EXPRESSION_MAX_CHARS:
        raise _invalid(f"at most {EXPRESSION_MAX_CHARS} characters, got {len(text)}")
    text, zone = _without_zone(text)
    if text.lower().startswith(EVERY):
        return Expression(interval_text(_checked_seconds(_seconds_of(text))), zone)
    if text.startswith("@"):
        return Expression(_expanded(text), zone)
    days, plus, weekday = text.rpartition(BOTH_DAYS)
    if plus and " " not in weekday:
        return Expression(BOTH_DAYS.join(_checked_fields(f"{days} {weekday}").rsplit(" ", 1)), zone)
    return Expression(_checked_fields(text), zone)


def local_times(text: str, after: datetime) -> CronSim:
    """Return an iterator over the local times that an expression in the standard form matches."""
    times = CronSim(text.replace(BOTH_DAYS, " "), after)
    times.day_and |= BOTH_DAYS in text
    return times


def fields_of(text: str) -> list[tuple[Field, str]]:
    """Return the five or six fields of an expression with their texts."""
    parts = text.split()
    return list(zip(FIELDS[-len(parts) :], parts, strict=True))


def interval_s(text: str) -> int | None:
    """Return the seconds of an interval in the standard form, or None for other expressions."""
    return int(_seconds_of(text)) if text.startswith(EVERY) else None


def interval_text(seconds: int) -> str:
    """Return the standard form of an interval: `@every 1h30m`."""
    return EVERY + "".join(f"{count}{unit[0]}" for count, unit in interval_parts(seconds))


def interval_parts(seconds: int) -> list[tuple[int, str]]:
    """Split an interval into its units: `[(1, "hour"), (30, "minute")]`."""
    parts = []
    for unit, unit_s in _UNITS.items():
        count, seconds = divmod(seconds, unit_s)
        if count:
            parts.append((count, unit))
    return parts


def is_timezone(name: str) -> bool:
    """Return whether this is the name of an IANA time zone."""
    try:
        zones.load_zone(name)
    except ValueError, OSError, LookupError:
        return False
    return True


def _without_zone(text: str) -> tuple[str, str | None]:
    """Separate a time zone in front (`CRON_TZ=Europe/Berlin …`) or at the end."""
    if prefix := _ZONE_PREFIX.match(text):
        return text[prefix.end() :], prefix[1].strip("\"'")
    rest, _, last = text.rpartition(" ")
    if rest and last[0].isalpha() and is_timezone(last):
        return rest, last
    return text, None


def _seconds_of(text: str) -> float:
    length = duration(text[len(EVERY) :])
    if length is None:
        raise _invalid(
            f"can't read the interval in {text!r}",
            f"write a duration such as {DURATION_EXAMPLES}, or '@monthly' for each month",
        )
    return length.total_seconds()


def _checked_seconds(seconds: float) -> int:
    if seconds % 1 or not 1 <= seconds <= INTERVAL_MAX_DAYS * _UNITS["day"]:
        raise _invalid(
            f"an interval is a whole number of seconds, from 1 second to {INTERVAL_MAX_DAYS} days, "
            f"got {seconds:g} seconds"
        )
    return int(seconds)


def _expanded(shorthand: str) -> str:
    if shorthand.lower() == "@reboot":
        raise _invalid("'@reboot' names no time", "enqueue the job when your program starts")
    if shorthand.lower() not in SHORTHANDS:
        raise _invalid(
            f"unknown shorthand {shorthand!r}",
            f"use one of {', '.join(SHORTHANDS)}, or an interval such as '@every 90m'",
        )
    return SHORTHANDS[shorthand.lower()]


def _checked_fields(text: str) -> str:
    count = len(text.split())
    if count not in (5, 6):
        raise _invalid(f"expected {_EXPECTED_FIELDS}, got {count} in {text!r}", _remedy(text))
    standard = " ".join(
        ",".join(_unwrapped(field, term) for term in part.split(","))
        for field, part in fields_of(text)
    )
    try:
        CronSim(standard, datetime.now(UTC))
    except CronSimError as problem:
        raise _invalid(f"{str(problem).lower()} in {text!r}", _remedy(text)) from None
    return standard


def _unwrapped(field: Field, term: str) -> str:
    """Convert a range that wraps around, such as SAT-SUN or 22-2, to a list."""
    parsed = _RANGE.fullmatch(term)
    if parsed is None:
        return term
    start = field.number(parsed["start"])
    end = field.number(parsed["end"])
    step = int(parsed["step"] or 1)
    if start is None or end is None or start <= end or not step:
        return term
    offsets = range(start - field.first, end - field.first + field.size + 1, step)
    return ",".join(str(field.first + offset % field.size) for offset in offsets)


def _remedy(text: str) -> str | None:
    """Return a hint for the dialects of other schedulers."""
    parts = text.split() or [""]
    if "?" in parts:
        return "write * instead of ?, leave out the year, and count weekdays from Sunday = 0"
    if re.fullmatch(r"[A-Za-z]{4,}/[A-Za-z]\S*|(UTC|GMT)?[+-][0-9:]+", parts[-1], re.I):
        return f"there is no time zone {parts[-1]!r}; pass one such as timezone='Europe/Berlin'"
    if len(parts) > 5 and re.fullmatch(r"20[0-9]{2}\S*", parts[-1]):
        return "leave out the year; to run a job once, enqueue it with run_at"
    if len(parts) > 6 or (len(parts) == 6 and parts[-1].startswith(("/", "."))):
        return "leave out what follows the weekday, such as a year or a command"
    if len(parts) == 6:
        return "the first of six fields is the seconds, and the last one is the weekday"
    if re.search(r"(?<=[A-Za-z])DAY\b", text, re.I):
        return "use the first three letters of a name, such as MON"
    return None


def _invalid(message: str, hint: str | None = None) -> ValidationError:
    # The hint is part of the message, because only that is kept when several errors are combined.
    return invalid_field("cron_expr", f"{message}; {hint}" if hint else message)
