"""Find valid expressions that don't mean what they seem to say."""

import re
from collections.abc import Iterator
from typing import Final

from awa.cron.expression import Field, fields_of, interval_s

_STEP: Final = re.compile(r"(?P<start>\*|\w+)(?:-(?P<end>\w+))?/(?P<step>[0-9]+)")
_WEEKS: Final = ("1-7", "8-14", "15-21", "22-28")


def pitfalls(expression: str) -> Iterator[str]:
    """Yield a sentence with the remedy for each pitfall of an expression in the standard form."""
    if interval_s(expression) is not None:
        return
    fields = fields_of(expression)
    parts = [part for _, part in fields]
    if len(parts) == 6 and parts[-1].startswith(("*/", "0/")) and parts[-1] != "*/1":
        moved = " ".join([parts[-1], *parts[:-1]])
        yield f"the last of six fields is the weekday; if it is meant as seconds, write {moved!r}"
        return
    *_, day, _month, weekday = parts
    if not {day, weekday} & {"*", "*/1"} and not weekday.startswith("+"):
        yield from _about_days(day, weekday)
        fields = [(field, part) for field, part in fields if field.unit not in ("day", "weekday")]
    for field, part in fields:
        for term in part.split(","):
            if (step := _STEP.fullmatch(term)) and (sentence := _about_step(field, step)):
                yield sentence


def _about_days(day: str, weekday: str) -> Iterator[str]:
    """Yield the pitfalls of restricting both the day and the weekday."""
    starred = [
        f"{part.replace('*', full_range, 1)} as the {unit}"
        for unit, part, full_range in (("day", day, "1-31"), ("weekday", weekday, "0-6"))
        if part.startswith("*")
    ]
    if starred:
        yield (
            "it runs only when both the day and the weekday match, because one starts with *; to "
            f"run when either matches, write {' and '.join(starred)}; for even gaps, pass a "
            "timedelta instead"
        )
    if day in _WEEKS and weekday.isalnum() and not weekday.upper().endswith("L"):
        yield (
            f"it runs on the days {day} and also on every {weekday}; for one day of the month, "
            f"write * as the day and {weekday}#{_WEEKS.index(day) + 1} as the weekday"
        )


def _about_step(field: Field, term: re.Match[str]) -> str | None:
    """Return a sentence if a step gives uneven gaps: minute */45 starts again at each hour."""
    step = int(term["step"])
    last = field.first + field.size - 1
    start = field.first if term["start"] == "*" else field.number(term["start"])
    end = field.number(term["end"]) if term["end"] else last
    if start is None or end is None or (step == field.size and field.unit != "day"):
        return None
    values = range(start, end + 1, step)
    too_large = step >= field.size or (term["end"] and start < end and len(values) == 1)
    uneven = (
        (field.unit != "weekday" or term["start"] == "*")
        and start - field.first < step
        and end == last
        and field.size % step
    )
    if not (too_large or uneven):
        return None
    unit = "day" if field.unit == "weekday" else field.unit
    remedy = "list the months" if unit == "month" else f"pass timedelta({unit}s={step})"
    return (
        f"{term[0]} doesn't mean every {step} {unit}s, but only {field.unit} "
        f"{', '.join(map(str, values or [start]))}; for even gaps, {remedy} instead"
    )
