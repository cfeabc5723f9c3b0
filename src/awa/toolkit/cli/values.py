"""Parse the values of options. Errors are ValidationErrors that name the option."""

import re
from collections.abc import Callable, Collection
from datetime import UTC, datetime
from os.path import isfile
from typing import Any, Final

from awa.core import json
from awa.core.checks import ARGS_MAX_BYTES
from awa.core.errors import FieldProblem, ValidationError
from awa.core.formats.files import STDIN, File, with_known_names
from awa.core.query.redaction.marks import refuse_marks
from awa.core.units.numbers import whole_number
from awa.core.units.times import (
    DURATION_EXAMPLES,
    InvalidTime,
    duration,
    read_time,
    typed_seconds,
    typed_time,
)

# Leaves room for the indentation of 100,000 ids, or for the largest metadata.
FILE_MAX_CHARS: Final = 8 * 1024 * 1024
# A column of ids, an array of them, or a report whose first column has them.
_IDS: Final = re.compile(r'\s*(\[\s*)?"?(\d+"?\s*([\s,;\]]|$)|(job[_ ]?)?ids?\b)', re.IGNORECASE)
_DATED: Final = re.compile(r"\s*\d{4}(?:[-/.]?W?\d\d)")
_IDS_HINT: Final = 'to select jobs by their ids, write {"ids": [1, 2]}'


def checked_object[T](
    text: str, option: str, field_names: Collection[str], check: Callable[[dict[str, Any]], T]
) -> T:
    """Read a JSON object whose keys are `field_names`, and check it. Errors name its file."""
    document = json_object(text, option)
    try:
        return check(with_known_names(document, field_names))
    except ValidationError as error:
        file = _file_of(text, option)
        raise error if file is None else file.blamed(error) from None


def json_object(text: str, option: str) -> dict[str, Any]:
    """Return a JSON object from an option, from a file with `@path`, or from a pipe with `-`."""
    value: dict[str, Any] = json_value(text, option, only_object=True)
    return value


def json_value(text: str, option: str, *, only_object: bool = False) -> Any:
    """As `json_object`, for any JSON value."""
    file = _file_of(text, option)
    if file is not None:
        text = file.text(ARGS_MAX_BYTES if option == "--args" else FILE_MAX_CHARS).rstrip("\x1a")
        file.check_items(text, json.INPUT_MAX_ITEMS)
    hint = _IDS_HINT if option == "--filter" and _IDS.match(text) else None
    try:
        value = json.loads_strictly(text)
    except json.LossyJsonError as error:
        problem = f"has a {error}"
        hint = ""
    except MemoryError:
        problem = "is too large for the available memory"
        hint = ""
    except ValueError as error:
        problem = f"is not valid JSON: {error}" if text.strip() else "is empty"
        if file is None:
            problem += f"; got {text if len(text) <= 60 else text[:57] + '…'!r}"
    else:
        if isinstance(value, dict) or not only_object:
            refuse_marks({_field(option): value})
            return value
        problem = f"is {kind_of(value)}, not a JSON object"
    if file is not None:
        raise file.error(f"it {problem}", hint=hint or None)
    if hint is None:
        is_path = isfile(text)  # noqa: PTH113 -- Path raises for a long text
        hint = f"to read this file, write {option} @{text}" if is_path else _quoting(option)
    raise wrong(option, f"{option} {problem}", hint or None)


def _file_of(text: str, option: str) -> File | None:
    if text != STDIN and not text.startswith("@"):
        return None
    if text == "@":
        raise wrong(option, f"{option} needs the name of a file after the @")
    return File(text.removeprefix("@"), _field(option))


def _quoting(option: str) -> str:
    example = _EXAMPLES.get(option, '{"to": "ada@example.org"}')
    return f"in a shell, put JSON in single quotes: {option} '{example}'"


_EXAMPLES = {"--filter": '{"queue": "default"}', "--spec": '{"priority": 1}'}


def start_time(text: str | None, option: str) -> datetime | None:
    """Return a time to come: with its date and UTC offset, or such as `2h` or `tomorrow 09:00`."""
    if text is None:
        return None
    if _DATED.match(text):
        return _dated_time(text, option, dates=False)
    return future_time(text, option, datetime.now(UTC))


def seconds(text: str, option: str) -> float:
    """Return the seconds of a duration such as `10m`, or of a number."""
    if (length := typed_seconds(text)) is None:
        hint = f"write {DURATION_EXAMPLES}"
        raise wrong(option, f"{option}: {text[:40]!r} is not a duration", hint)
    return length


def future_time(text: str, option: str, now: datetime) -> datetime:
    """Return a time such as `tomorrow 09:00` or `2h`, in the local zone unless it names one."""
    try:
        return typed_time(text, now, None, past=False)
    except InvalidTime as error:
        hint = f"{error.hint}, 'tomorrow 09:00', or a duration such as 2h"
        raise wrong(option, f"{option}: {error.problem}", hint) from None


def past_time(text: str, option: str) -> datetime:
    """Return a time with its UTC offset, the start of a date in UTC, or an age such as `30d`."""
    if (age := duration(text.removesuffix(" ago"))) is not None:
        return datetime.now(UTC) - age
    return _dated_time(text, option, dates=True)


def _dated_time(text: str, option: str, *, dates: bool) -> datetime:
    try:
        return read_time(text, dates=dates)
    except InvalidTime as error:
        raise wrong(option, f"{option}: {error.problem}", error.hint) from None


def memory_bytes(text: str, option: str) -> int:
    """Return the bytes of a size such as 500MB or 2GiB. A number without a unit is megabytes."""
    parsed = re.fullmatch(r"(\d{1,12}(?:\.\d+)?) ?(?:([kmg])(i?)b?)?", text.strip().lower())
    if parsed is None or not float(parsed[1]):
        raise wrong(option, f"{text!r} is not a size", "write it like 500MB or 2GiB")
    return int(float(parsed[1]) * (1024 if parsed[3] else 1000) ** " kmg".index(parsed[2] or "m"))


def queue_spec(text: str) -> dict[str, Any]:
    """Parse `email=50:weight=3,rate=10` into an entry for `client.start`.

    A name may contain colons. Options follow the last one, if it is followed by the name of an
    option.
    """
    head, colon, tail = text.rpartition(":")
    if not colon or tail.partition("=")[0].strip() not in _QUEUE_OPTIONS:
        head = text
        tail = ""
    name, equals, width = head.partition("=")
    spec: dict[str, Any] = {"queue": name}
    if equals:
        if not (workers := whole_number(width)):
            message = f"--queue is {text!r}; {width!r} must be a whole number of at least 1"
            raise wrong("--queue", message, "use --queue email=50 to run up to 50 jobs at once")
        spec["max_workers"] = workers
    for part in tail.split(",") if tail else ():
        option, _, value = part.partition("=")
        spec |= _queue_option(text, option.strip(), value.strip())
    return spec


_QUEUE_OPTIONS = {
    "weight": "weight",
    "min": "min_workers",
    "rate": "rate_limit",
    "deadline": "deadline_seconds",
}


def _queue_option(text: str, option: str, value: str) -> dict[str, Any]:
    if option not in _QUEUE_OPTIONS:
        choices = ", ".join(_QUEUE_OPTIONS)
        message = f"--queue is {text!r}; {option!r} is not an option of a queue"
        raise wrong(
            "--queue", message, f"expected one of {choices}, such as --queue email:weight=3"
        )
    if option == "deadline" and (length := duration(value)):
        return {_QUEUE_OPTIONS[option]: length.total_seconds()}
    try:
        number = int(value) if value.isdecimal() else float(value)
    except ValueError:
        message = f"--queue is {text!r}; {option} {value!r} must be a number"
        raise wrong("--queue", message, f"use --queue email:{option}=3") from None
    return {_QUEUE_OPTIONS[option]: number}


def wrong(option: str, message: str, hint: str | None = None) -> ValidationError:
    """Return a ValidationError about an option."""
    return ValidationError(message, hint=hint, fields=(FieldProblem(_field(option), message),))


def _field(option: str) -> str:
    return option.lstrip("-").replace("-", "_")


def kind_of(value: Any) -> str:
    """Return the type of a JSON value in words."""
    match value:
        case None:
            return "null"
        case bool():
            return "a boolean"
        case int() | float():
            return "a number"
        case str():
            return "a string"
        case list():
            return "a list"
    return type(value).__name__
