"""Find valid expressions that don't mean what they seem to say."""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from awa.cron.expression import Field, fields_of, interval_s

_STEP: Final = re.compile(r"(?P<start>\*|\w+)(?:-(?P<end>\w+))?/(?P<step>[0-9]{1,19})")
_WEEKS: Final = ("1-7", "8-14", "15-21", "22-28")


class _Step(NamedTuple):
    """A step that gives uneven gaps, with a sentence that names the remedy."""

    sentence: str
    is_too_long: bool


def long_step(expression: str) -> str | None:
    """Return a sentence with the remedy if a step doesn't fit twice into its field, as */90."""
    if interval_s(expression) is not None:
        return None
    fields = fields_of(expression)
    step = next((step for step in _uneven_steps(fields) if step.is_too_long), None)
    return step and (_about_seconds(expression) or step.sentence)


def pitfalls(expression: str) -> Iterator[str]:
    """Yield a sentence with the remedy for each pitfall, unless `long_step` has a greater one."""
    if interval_s(expression) is not None or long_step(expression):
        return
    if sentence := _about_seconds(expression):
        yield sentence
        return
    fields = fields_of(expression)
    *_, day, _month, weekday = expression.split()
    if not {day, weekday} & {"*", "*/1"} and not weekday.startswith("+"):
        yield from _about_days(day, weekday)
        fields = [(field, part) for field, part in fields if field.unit not in ("day", "weekday")]
    yield from (step.sentence for step in _uneven_steps(fields))


def _about_seconds(expression: str) -> str | None:
    """Return a sentence if the seconds seem to come last, as they do in some other schedulers."""
    *others, last = expression.split()
    if len(others) != 5 or not last.startswith(("*/", "0/")) or last == "*/1":
        return None
    moved = " ".join([last, *others])
    return f"the last of six fields is the weekday; if it is meant as seconds, write {moved!r}"


def _uneven_steps(fields: list[tuple[Field, str]]) -> Iterator[_Step]:
    for field, part in fields:
        for term in part.removeprefix("+").split(","):
            if (parsed := _STEP.fullmatch(term)) and (step := _about_step(field, parsed)):
                yield step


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


def _about_step(field: Field, term: re.Match[str]) -> _Step | None:
    """Describe a step if it gives uneven gaps: minute */45 starts again at each hour."""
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
    sentence = (
        f"{term[0]} doesn't mean every {step} {unit}s, but only {field.unit} "
        f"{', '.join(map(str, values or [start]))}; for even gaps, {remedy} instead"
    )
    return _Step(sentence, is_too_long=bool(too_large) or 2 * step > field.size)
