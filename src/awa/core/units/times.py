"""Read times and durations as people type them, for every interface.

Patterns check the form before `datetime.fromisoformat` parses it, because it takes any character
after the date for the "T", and reads `03.30` as 3 o'clock and 0.3 seconds.
"""

import re
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta, tzinfo
from typing import Final

from awa.core.units.formatting import UNIT_S, offset_of

EXAMPLE: Final = "2026-06-01T12:00:00Z"
DURATION_EXAMPLES: Final = "90s, 5m, 1h30m, 2d or 1w"
DURATION_MAX: Final = timedelta(days=36_500)
TEXT_MAX_CHARS: Final = 80
# A time of day is typed without seconds, so the current minute means "now".
NOW_MAX_AGE: Final = timedelta(minutes=1)

_DATE: Final = r"(?P<date>\d{4}-\d\d-\d\d|\d{8}|\d{4}-?W\d\d(?:-?\d)?)"
_CLOCK: Final = r"(?P<clock>\d?\d:\d\d(?::\d\d(?:[.,]\d+)?)?|\d{6}(?:[.,]\d+)?|\d{4}|\d\d)"
_ZONE: Final = r"\s*(?P<zone>Z|UTC|GMT|[+-]\d\d(?::?[0-5]\d){0,2})?"
_TIME: Final = re.compile(rf"{_DATE}(?:(?:[T_/,@]|,?\s+){_CLOCK})?{_ZONE}", re.ASCII)
_TIME_OF_DAY: Final = re.compile(_CLOCK + _ZONE, re.ASCII)
_ANY_DAY: Final = "2000-01-01"
_DAYS: Final = {"YESTERDAY": -1, "TODAY": 0, "TOMORROW": 1}
_DAY_AND_TIME: Final = re.compile(
    rf"(?:(?P<day>{'|'.join(_DAYS)}|\d{{4}}-\d\d-\d\d)(?: (?:AT )?|$))?"
    rf"(?P<clock>\d?\d:\d\d(?::\d\d)?)?{_ZONE}",
    re.ASCII,
)
# Near misses whose meaning is clear enough to suggest, but not to assume.
_CORRECTIONS: Final = (
    (r"^(\d{4})[/.](\d\d)[/.](\d\d)", r"\1-\2-\3"),
    (r"([T ]\d?\d)[.H](\d\d)\.(\d\d)(?!\d)", r"\1:\2:\3"),
    (r"([T ]\d?\d)[.H](\d\d)(?!\d)", r"\1:\2"),
    (r"([+-])(\d)((?::\d\d)?)$", r"\g<1>0\2\3"),
    (r"(:\d\d(?:\.\d+)?) (\d\d:\d\d)$", r"\1+\2"),  # a URL turns + into a space
)


class InvalidTime(ValueError):
    """A value isn't a time. Each of `forms` is a valid text that the author may have meant."""

    def __init__(self, problem: str, *forms: str) -> None:
        self.problem = problem
        self.forms = forms
        self.hint = (
            f"write {' or '.join(forms)}" if forms else f"write a datetime such as {EXAMPLE}"
        )
        super().__init__(f"{problem}; {self.hint}")


def read_time(value: object, *, dates: bool = False) -> datetime:
    """Return an aware datetime, or the time of an ISO 8601 text with an offset.

    With `dates`, a date alone means its start in UTC. Raises InvalidTime.
    """
    if isinstance(value, datetime):
        if value.utcoffset() is None:
            raise _no_offset(value.isoformat(), value)
        return value
    if not isinstance(value, str):
        received = f"{type(value).__name__} {repr(value)[:TEXT_MAX_CHARS]}"
        raise InvalidTime(f"expected a date and time, got {received}")
    text = _plain(value)
    shown = repr(value[:TEXT_MAX_CHARS])
    match = _TIME.fullmatch(text)
    if match is None:
        raise InvalidTime(f"{shown} is not a date and time", *_corrected(text))
    try:
        moment = _parsed(*match.groups())
    except ValueError as error:
        raise InvalidTime(f"{shown} is not a date and time: {error}") from None
    if moment.tzinfo is not None:
        return moment
    if dates and match["clock"] is None:
        return moment.replace(tzinfo=UTC)
    raise _no_offset(shown, moment)


def time_of_day(text: str, now: datetime, *, past: bool) -> datetime | None:
    """Read `02:10` (UTC) or `02:10+02:00` as a time of today. With `past`, a time that is still to
    come means yesterday. None for other texts; raises InvalidTime for an invalid time of day.
    """
    if not re.match(r"\s*\d\d?:", text):
        return None
    match = _TIME_OF_DAY.fullmatch(_plain(text))
    try:
        clock = _parsed(_ANY_DAY, *match.groups()).timetz() if match else None
    except ValueError:
        clock = None
    if clock is None:
        raise InvalidTime(f"{text[:TEXT_MAX_CHARS]!r} is not a time of day")
    zone = clock.tzinfo or UTC
    today = datetime.combine(now.astimezone(zone), clock, zone)
    return today - timedelta(days=1) if past and today > now else today


def typed_time(value: object, now: datetime, zone: tzinfo | None, *, past: bool) -> datetime:
    """Read a time in the short forms of an operator, or as `read_time` does.

    A duration counts from now, and `09:00` is the nearest such time: backwards with `past`,
    otherwise forwards. `tomorrow 09:00`, `today` and `yesterday` name the day. Without an offset,
    these and dates are in `zone`; None is the zone of this machine. Raises InvalidTime.
    """
    text = " ".join(value.split()) if isinstance(value, str) else ""
    length = duration(text.removesuffix(" ago") if past else text.removeprefix("in "))
    if (length := value if isinstance(value, timedelta) else length) is not None:
        return (now - length if past else now + length).astimezone(zone)
    if text.lower() == "now":
        return now.astimezone(zone)
    match = _DAY_AND_TIME.fullmatch(_plain(text))
    if not (match and (match["day"] or match["clock"])):
        return read_time(value)
    try:
        clock = _parsed(_ANY_DAY, match["clock"], match["zone"]).timetz()
        today = now.astimezone(clock.tzinfo or zone).date()
        if match["day"] in _DAYS:
            days = [today + timedelta(_DAYS[match["day"]])]
        elif match["day"]:
            days = [date.fromisoformat(match["day"])]
        else:
            days = [today, today + timedelta(-1 if past else 1)]
        moments = [datetime.combine(day, clock, clock.tzinfo or zone) for day in days]
        moments = [moment if moment.tzinfo else moment.astimezone() for moment in moments]
    except (ValueError, OverflowError) as error:
        raise InvalidTime(f"{text[:TEXT_MAX_CHARS]!r} is not a time: {error}") from None
    return moments[0] if (moments[0] <= now) == past else moments[-1]


def has_passed(due: datetime) -> bool:
    """Return whether a due time is in the past, and not so recent that it means "now"."""
    return datetime.now(UTC) - due >= NOW_MAX_AGE


def _plain(text: str) -> str:
    """Undo what keyboards and word processors vary: case, kinds of spaces, and the minus sign."""
    return " ".join(text.split()).upper().replace("\N{MINUS SIGN}", "-")


def _parsed(day: str, clock: str | None, zone: str | None) -> datetime:
    """Parse the parts of a time that matches `_TIME`. Raises ValueError."""
    clock = clock or "00"
    if clock.startswith("24"):  # Python would read it as the start of the next day
        raise ValueError("hour must be in 0..23")
    clock = f"0{clock}" if clock[1] == ":" else clock
    offset = "Z" if zone and zone.isalpha() else (zone or "").replace(":", "")
    return datetime.fromisoformat(f"{day}T{clock}{offset}")


def _no_offset(shown: str, moment: datetime) -> InvalidTime:
    """Suggest UTC, and the offset that this machine's zone has on that date."""
    text = moment.isoformat()
    forms = [f"{text}Z"]
    with suppress(ValueError, OverflowError, OSError):  # the system has no offset for that year
        forms.append(text + offset_of(moment.astimezone()))
    return InvalidTime(f"{shown} has no UTC offset", *forms)


def _corrected(text: str) -> list[str]:
    """Return the valid form of a near miss, if there is one."""
    text = text[:TEXT_MAX_CHARS]
    for pattern, replacement in _CORRECTIONS:
        text = re.sub(pattern, replacement, text)
    match = _TIME.fullmatch(text)
    try:
        moment = _parsed(*match.groups()) if match else None
    except ValueError:
        moment = None
    if moment is None:
        return []
    return [moment.replace(tzinfo=moment.tzinfo or UTC).isoformat().replace("+00:00", "Z")]


_UNITS: Final = {
    "ms": "ms|milliseconds?",
    "s": "s|secs?|seconds?",
    "min": "(?-i:m)|mins?|minutes?",  # a capital M may be meant as a month
    "h": "h|hrs?|hours?",
    "d": "d|days?",
    "w": "w|weeks?",
}
_PART: Final = re.compile(
    r"\s*(\d{1,9}(?:\.\d{1,9})?)\s*(?:"
    + "|".join(f"(?P<{unit}>{names})" for unit, names in _UNITS.items())
    + r")(?![a-z])\s*",
    re.ASCII | re.IGNORECASE,
)
_BARE_SECONDS: Final = re.compile(rf"(?:.*[\d\s](?:{_UNITS['min']}))?\s*[\d.]+", re.IGNORECASE)


def in_seconds(span: float | timedelta | None) -> float | None:
    """Return a timedelta in seconds. Any other value is returned unchecked."""
    return span.total_seconds() if isinstance(span, timedelta) else span


def typed_seconds(text: str) -> float | None:
    """Read a duration or a number of seconds, which may be negative. None if it is neither.

    A number means seconds by itself and after minutes: `1h30` would be meant as minutes.
    """
    size = text.strip().removeprefix("-")
    length = duration(f"{size}s" if _BARE_SECONDS.fullmatch(size) else size)
    if length is None:
        return None
    return -length.total_seconds() if size != text.strip() else length.total_seconds()


def duration(text: str) -> timedelta | None:
    """Read a duration: `90s`, `1h30m`, `1.5h`, `2 days`. None if it is invalid or longer than 100
    years.
    """
    seconds = 0.0
    at = 0
    while match := _PART.match(text, at):
        seconds = seconds + float(match[1]) * UNIT_S[str(match.lastgroup)]
        at = match.end()
    if not 0 < at == len(text) or seconds > DURATION_MAX.total_seconds():
        return None
    return timedelta(seconds=seconds)
