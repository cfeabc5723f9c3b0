"""Format numbers, times and sizes for people. Missing values become a dash."""

from __future__ import annotations

import json
import re
import signal
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, Literal, Self

from awa.core import lazy
from awa.core.errors import shortened
from awa.core.states import JobState

if TYPE_CHECKING:
    from awa.core.django_calls import is_django_call, own_arguments
else:
    is_django_call = lazy.name("awa.core.django_calls", "is_django_call")
    own_arguments = lazy.name("awa.core.django_calls", "own_arguments")

BRIEF_MAX_CHARS: Final = 120
PLAIN_SECONDS_MAX_S: Final = 300
UNIT_S: Final = {
    "ms": 0.001,
    "s": 1.0,
    "min": 60.0,
    "m": 60.0,
    "h": 3_600.0,
    "d": 86_400.0,
    "w": 604_800.0,
}


def rate_words(jobs: int, period_s: float) -> str:
    """Return a rate such as `100/s`. `read_rate` parses it."""
    for unit in ("d", "h", "min", "s"):
        times = period_s / UNIT_S[unit]
        if times == 1:
            return f"{jobs}/{unit}"
        if times > 1 and times == int(times):
            return f"{jobs}/{int(times)}{unit}"
    return f"{jobs}/{_decimal(period_s)}s"


def limit_words(limits: Mapping[str, Any]) -> str:
    """Describe a queue's limits: "runs at most 5 jobs at once and starts at most 100/s"."""
    phrases = []
    if limits["max_running"] is not None:
        phrases.append(f"runs at most {quantity(limits['max_running'])} at once")
    if limits["rate_limit"] is not None:
        rate = rate_words(limits["rate_limit"], limits["rate_period_s"])
        phrases.append(f"starts at most {rate}")
    return " and ".join(phrases) or "has no limit"


Bound = Literal["exact", "at_least", "about"]

_WORDS: Final[dict[Bound, str]] = {"exact": "", "at_least": "at least ", "about": "about "}

# The counted states, in the order in which a job passes through them.
STATES: Final = (
    JobState.AVAILABLE,
    JobState.SCHEDULED,
    JobState.RETRYABLE,
    JobState.RUNNING,
    JobState.WAITING_EXTERNAL,
    JobState.COMPLETED,
    JobState.FAILED,
    JobState.CANCELLED,
)


@dataclass(frozen=True, slots=True)
class Count:
    """A number of jobs, which may be exact, a lower bound or an estimate."""

    jobs: int
    bound: Bound = "exact"

    @property
    def exact(self) -> bool:
        """Return whether the number is exact."""
        return self.bound == "exact"

    @property
    def rounded(self) -> int:
        """The number to show. An estimate has three significant digits."""
        return round(self.jobs, 3 - len(str(self.jobs))) if self.bound == "about" else self.jobs

    def words(self) -> str:
        """Format the number: `1,234`, `at least 100,000`, `about 901,000`."""
        return "few or no" if self == NONE_SAMPLED else f"{_WORDS[self.bound]}{self.rounded:,}"

    def json(self) -> dict[str, Any]:
        """Return the number as the API returns it."""
        return {"jobs": self.jobs, "exact": self.exact, "bound": self.bound}

    def __add__(self, other: Self) -> Count:
        """Return the sum, with the less exact of the two bounds."""
        if NONE_SAMPLED in (self, other) and (jobs := self.jobs + other.jobs):
            return Count(jobs, "about" if "about" in (self.bound, other.bound) else "at_least")
        bounds = {self.bound, other.bound}
        bound: Bound = "about" if "about" in bounds else "exact"
        if "at_least" in bounds:
            bound = "at_least"
        return Count(self.jobs + other.jobs, bound)


ZERO: Final = Count(0)
NONE_SAMPLED: Final = Count(0, "at_least")
"""No job in a sample matched, but a few others may."""


def total(counts: Iterable[Count]) -> Count:
    """Return the sum of several counts."""
    return sum(counts, start=ZERO)


def totals_by_key(parts: Iterable[Mapping[str, Count]]) -> dict[str, Count]:
    """Return the sums of the counts with the same key."""
    sums: dict[str, Count] = {}
    for part in parts:
        for key, count in part.items():
            sums[key] = sums[key] + count if key in sums else count
    return sums


def known_sum(values: Iterable[float | None]) -> float | None:
    """Return the sum of the values that aren't None, or None if there are none."""
    known = [value for value in values if value is not None]
    return sum(known) if known else None


def plural(word: str, number: float | None) -> str:
    """Return the word in the singular for 1, otherwise in the plural."""
    if number == 1:
        return word
    if word.endswith("y") and not word.endswith(("ay", "ey", "oy")):
        return f"{word[:-1]}ies"
    if word.endswith("ss"):
        return f"{word}es"
    return f"{word}s"


def format_span(seconds: float) -> str:
    """Return a rounded duration: "under 1 s", "45 s", "3 min", "2 h 5 min", "45 d"."""
    total_s = round(abs(seconds))
    for unit, smaller in (("d", "h"), ("h", "min"), ("min", None), ("s", None)):
        amount, rest = divmod(total_s, int(UNIT_S[unit]))
        if not amount:
            continue
        # A second unit matters for 2 h 5 min, but not for 3 min or 45 d.
        part = rest // int(UNIT_S[smaller]) if smaller and amount < 10 else 0
        return f"{amount:,} {unit}" + (f" {part} {smaller}" if part else "")
    return "under 1 s"


def exact_span(seconds: float) -> str:
    """Return a duration that a person gave, without rounding: "110 s", "2 min", "6 h 30 min"."""
    rest = round(abs(seconds), 6)
    if rest < PLAIN_SECONDS_MAX_S and rest % UNIT_S["min"]:
        return f"{_decimal(rest)} s"
    parts = []
    for unit in ("d", "h", "min"):
        amount, rest = divmod(rest, UNIT_S[unit])
        if amount:
            parts.append(f"{amount:,.0f} {unit}")
    if rest or not parts:
        parts.append(f"{_decimal(rest)} s")
    return " ".join(parts)


def _decimal(seconds: float) -> str:
    """Format seconds to the microsecond, without an exponent or trailing zeros."""
    return f"{seconds:.6f}".rstrip("0").removesuffix(".")


DASH: Final = "\N{EN DASH}"
_SPACE: Final = "\N{NO-BREAK SPACE}"


def with_zone(moment: datetime, form: str = "%Y-%m-%d %H:%M:%S") -> str:
    """Format an aware time as a search reads it: "2026-06-01 19:45:00+02:00", or "… UTC"."""
    return f"{moment:{form}}{offset_of(moment)}".replace("+00:00", " UTC")


def exact_time(moment: datetime) -> str:
    """Format a time that a person gave in UTC, with its seconds if it has any."""
    form = "%Y-%m-%d %H:%M:%S" if moment.second else "%Y-%m-%d %H:%M"
    return with_zone(moment.astimezone(UTC), form)


def offset_of(moment: datetime) -> str:
    """Return the distance of a time's zone from UTC: "+02:00"."""
    return ":".join(re.findall(r"[+-]?\d\d", f"{moment:%z}"))


def number(value: float | None) -> str:
    """Format a number with at most one decimal: 12,345."""
    if value is None:
        return DASH
    if value % 1:
        return f"{value:,.1f}" if abs(value) < 100 else f"{value:,.0f}"
    return f"{int(value):,}"


def age(seconds: float | None) -> str:
    """Return a rounded duration, or "now" for less than a second."""
    return "now" if seconds is not None and round(abs(seconds)) < 1 else span(seconds)


def span(seconds: float | None) -> str:
    """Return a rounded duration that is not broken across lines."""
    return DASH if seconds is None else re.sub(r"(?<=\d) ", _SPACE, format_span(seconds))


def duration(seconds: float | None) -> str:
    """Format a duration: "850 µs", "45 ms", "1.24 s", "3 min 5 s", "2 h 5 min"."""
    if seconds is None:
        return DASH
    if seconds < 0.001:
        return f"{seconds * 1e6:.0f}{_SPACE}µs" if seconds > 0 else f"0{_SPACE}ms"
    if seconds < 0.0995:
        return f"{seconds * 1e3:.3g}{_SPACE}ms"
    if seconds < 0.9995:
        return f"{seconds * 1e3:.0f}{_SPACE}ms"
    if seconds < 59.95:
        return f"{seconds:.3g}{_SPACE}s"
    minutes, rest = divmod(round(seconds), 60)
    if minutes < 60:
        return f"{minutes}{_SPACE}min" + (f" {rest}{_SPACE}s" if rest else "")
    return age(seconds)


def milliseconds(value: float | None) -> str:
    """Format a duration given in milliseconds."""
    return duration(None if value is None else value / 1000)


def size(value: float | None) -> str:
    """Format a number of bytes: "812 B", "1.2 GB"."""
    if value is None:
        return DASH
    amount = float(value)
    for unit in ("B", "kB", "MB", "GB"):
        if abs(amount) < 1000:
            return (
                f"{amount:.0f}{_SPACE}{unit}"
                if unit == "B" or amount >= 100
                else f"{amount:.1f}{_SPACE}{unit}"
            )
        amount /= 1000
    return f"{amount:,.1f}{_SPACE}TB"


def describe_exit(code: int) -> str:
    """Describe how a process ended."""
    if code >= 0:
        return f"ended with exit code {code}"
    name = signal.Signals(-code).name
    if -code == signal.SIGKILL:
        return f"was killed by {name}, perhaps because the system ran out of memory"
    return f"was ended by {name} ({signal.strsignal(-code)})"


def rate(value: float | None) -> str:
    """Format a rate: "1,234/s", "0.4/s"."""
    if value is None:
        return DASH
    if 0 < value < 0.05:
        return "<0.1/s"
    return f"{value:,.1f}/s" if value < 9.95 and value != round(value) else f"{value:,.0f}/s"


def share(part: float | None, out_of: float | None) -> str:
    """Format a percentage. Never rounds up to 100 % or down to 0 %."""
    if part is None or not out_of:
        return DASH
    percent = 100 * part / out_of
    if 0 < percent < 1:
        return f"<1{_SPACE}%"
    if 99 < percent < 100:
        return f">99{_SPACE}%"
    return f"{percent:.0f}{_SPACE}%"


def quantity(count: float | None, noun: str = "job") -> str:
    """Format a number with its noun: "1 job", "47,000 jobs"."""
    return f"{number(count)} {plural(noun, count)}"


def counted(count: Count | int | None, word: str | None = None) -> str:
    """Format a count with its bound: "47,000", "at least 10,000"; with a word, "47,000 jobs"."""
    if count is None:
        return DASH
    jobs, text = (count, number(count)) if isinstance(count, int) else (count.jobs, count.words())
    if not jobs and not isinstance(count, int) and count.bound == "about":
        text = "0"
    return text if word is None else f"{text} {plural(word, jobs)}"


def bounded(count: Count | int | None) -> str:
    """Format a count for small spaces: "47,000", "10,000+", "~901,000"."""
    if count is None:
        return DASH
    if isinstance(count, int):
        return number(count)
    if not count.jobs and count.bound == "about":
        return "0"
    if count == NONE_SAMPLED:
        return "?"
    before, after = {"exact": ("", ""), "at_least": ("", "+"), "about": ("~", "")}[count.bound]
    return f"{before}{number(count.rounded)}{after}"


def brief(value: Any) -> str:
    """Return arguments in one short line: `order_id=17 bucket="old"`."""
    if not isinstance(value, dict):
        text = _short_json(value)
    elif "_awa_omitted" in value:
        text = "(too large to show)"
    else:
        arguments = own_arguments(value) if is_django_call(value) else value.items()
        pairs = islice(arguments, BRIEF_MAX_CHARS // 4)
        text = " ".join(f"{name}={_short_json(argument)}" for name, argument in pairs)
    return shortened(" ".join(text[: 2 * BRIEF_MAX_CHARS].splitlines()), BRIEF_MAX_CHARS)


def _short_json(value: Any) -> str:
    return shortened(json.dumps(value, ensure_ascii=False, default=str), BRIEF_MAX_CHARS // 2)


def attempts(job: Any, separator: str = " of ") -> str:
    """Return "2 of 25" for a job or its row, or "2" if the limit is unknown."""
    attempt = _field(job, "attempt")
    limit = attempt_limit(job)
    return str(attempt) if limit is None else f"{attempt}{separator}{limit}"


def attempt_limit(job: Any) -> int | None:
    """Return how many attempts a job may have.

    The limit of a Celery task follows from its `max_retries`, and is None if it is unknown.
    """
    match _field(job, "metadata"):
        case {"celery": {"_call": {"max_retries": int(retries)}}}:
            return retries + 1 if _field(job, "attempt") <= retries + 1 else None
        case {"celery": {"_call": _}}:
            return None
    limit: int | None = _field(job, "max_attempts")
    return limit


def _field(job: Any, name: str) -> Any:
    return job.get(name) if isinstance(job, Mapping) else getattr(job, name)


def with_login(actor: str, login: str | None) -> str:
    """Return the name that a program gave, with the database user if that differs."""
    return actor if login in (None, actor) else f"{actor} (database user {login})"
