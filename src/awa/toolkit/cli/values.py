"""Parse the values of options. Errors are ValidationErrors that name the option."""

import re
from datetime import UTC, date, datetime, time
from pathlib import Path
from typing import Any

from awa.core import json
from awa.core.errors import FieldProblem, ValidationError


def json_object(text: str, option: str) -> dict[str, Any]:
    """Return a JSON object from an option, or from a file with `@path`."""
    value = json_value(text, option)
    if not isinstance(value, dict):
        raise wrong(option, f"{option} is {_kind_of(value)}, not a JSON object", _quoting(option))
    return value


def json_value(text: str, option: str) -> Any:
    """Return a JSON value from an option, or from a file with `@path`."""
    given = text
    if text.startswith("@"):
        text = _read(Path(text[1:]), option)
    try:
        value = json.loads(text)
        json.refuse_duplicates(text)
    except json.DuplicateKey as error:
        raise wrong(option, f"{option} has a {error}", "use each key only once") from None
    except ValueError as error:
        if given is not text:
            raise wrong(
                option, f"{option} names the file {given[1:]}, which is not JSON: {error}"
            ) from None
        shown = text if len(text) <= 60 else f"{text[:57]}…"
        message = f"{option} is not valid JSON: {error}; got {shown!r}"
        raise wrong(option, message, _quoting(option)) from None
    return value


def _quoting(option: str) -> str:
    example = _EXAMPLES.get(option, '{"to": "ada@example.org"}')
    return f"in a shell, put JSON in single quotes: {option} '{example}'"


_EXAMPLES = {"--filter": '{"queue": "default"}', "--spec": '{"priority": 1}'}


def aware_time(text: str | None, option: str) -> datetime | None:
    """Return an ISO 8601 time, which must have a time zone."""
    if text is None:
        return None
    try:
        value = datetime.fromisoformat(text)
    except ValueError:
        message = f"{option} expects a time, got {text!r}"
        raise wrong(option, message, "use the form 2026-06-01T12:00:00Z") from None
    if value.tzinfo is None:
        message = f"{option} expects a time with a UTC offset, got {text!r}"
        raise wrong(option, message, f"use {text}Z or {text}+02:00")
    return value


def time_or_date(text: str, option: str) -> datetime:
    """Return an ISO 8601 time with a time zone, or the start of a day in UTC."""
    try:
        day = date.fromisoformat(text)
    except ValueError:
        moment = aware_time(text, option)
        assert moment is not None, "a text was given"
        return moment
    return datetime.combine(day, time.min, tzinfo=UTC)


def memory_bytes(text: str, option: str) -> int:
    """Return the bytes of a size such as 500MB or 2GiB. A number without a unit is megabytes."""
    found = re.fullmatch(r"(\d{1,12}(?:\.\d+)?) ?(?:([kmg])(i?)b?)?", text.strip().lower())
    if found is None or not float(found[1]):
        raise wrong(option, f"{text!r} is not a size", "write it like 500MB or 2GiB")
    return int(float(found[1]) * (1024 if found[3] else 1000) ** " kmg".index(found[2] or "m"))


def queue_spec(text: str) -> dict[str, Any]:
    """Parse `email=50:weight=3,rate=10` into an entry for `client.start`.

    A name may contain colons. Options follow the last one, if it is followed by the name of an
    option.
    """
    given, colon, tail = text.rpartition(":")
    if not colon or tail.partition("=")[0].strip() not in _QUEUE_OPTIONS:
        given, tail = text, ""
    name, equals, width = given.partition("=")
    spec: dict[str, Any] = {"queue": name}
    if equals:
        if not width.isdecimal() or int(width) < 1:
            message = f"--queue is {text!r}; {width!r} must be a whole number of at least 1"
            raise wrong("--queue", message, "use --queue email=50 to run up to 50 jobs at once")
        spec["max_workers"] = int(width)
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
        known = ", ".join(_QUEUE_OPTIONS)
        message = f"--queue is {text!r}; {option!r} is not an option of a queue"
        raise wrong("--queue", message, f"expected one of {known}, such as --queue email:weight=3")
    try:
        number = int(value) if value.isdecimal() else float(value)
    except ValueError:
        message = f"--queue is {text!r}; {option} {value!r} must be a number"
        raise wrong("--queue", message, f"use --queue email:{option}=3") from None
    return {_QUEUE_OPTIONS[option]: number}


def wrong(option: str, message: str, hint: str | None = None) -> ValidationError:
    """Return a ValidationError about an option."""
    field = option.lstrip("-").replace("-", "_")
    return ValidationError(message, hint=hint, fields=(FieldProblem(field, message),))


def _read(path: Path, option: str) -> str:
    try:
        return path.read_text()
    except (OSError, UnicodeDecodeError) as error:
        reason = reason_of(error)
        raise wrong(
            option, f"{option} names the file {path}, which cannot be read: {reason}"
        ) from None


def reason_of(error: Exception) -> str:
    """Return why a file can't be read, without Python's error number and file name."""
    given = error.strerror if isinstance(error, OSError) else None
    return (given or str(error)).lower()


def _kind_of(value: Any) -> str:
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
