"""Limits and checks of names and numbers. Each check returns the valid value or raises
ValidationError.
"""

from collections.abc import Iterable, Mapping
from datetime import timedelta
from enum import StrEnum
from typing import Final, Protocol

from awa.core.errors import ValidationError, invalid_field

QUEUE_NAME_MAX_CHARS: Final = 200
KIND_MAX_CHARS: Final = 200
TAG_MAX_CHARS: Final = 200
RELEASE_MAX_CHARS: Final = 200
TAGS_MAX_COUNT: Final = 100
ORDERING_KEY_MAX_CHARS: Final = 200
REASON_MAX_CHARS: Final = 2_000
ACTOR_MAX_CHARS: Final = 200
IDEMPOTENCY_KEY_MAX_CHARS: Final = 200
CONCURRENCY_KEY_MAX_CHARS: Final = 200
CONCURRENCY_LIMIT_MAX: Final = 1_000

PRIORITY_FIRST: Final = 1
PRIORITY_LAST: Final = 4
PRIORITY_DEFAULT: Final = 2
QUEUE_DEFAULT: Final = "default"
APP_DEFAULT: Final = "default"

MAX_ATTEMPTS_DEFAULT: Final = 25
MAX_ATTEMPTS_MAX: Final = 1_000
ENQUEUE_SHARDS_MAX: Final = 64
ROWS_PER_SECOND_MAX: Final = 1_000_000
ARGS_MAX_BYTES: Final = 100 * 1024 * 1024
METADATA_MAX_BYTES: Final = 1024 * 1024

PAGE_DEFAULT_ROWS: Final = 50
PAGE_MAX_ROWS: Final = 1_000

JOB_ID_MAX: Final = 2**63 - 1
FILTER_IDS_MAX_COUNT: Final = 100_000


class Check[T](Protocol):
    """A check. `field` replaces the usual name of the value in errors."""

    def __call__(self, value: object, /, *, field: str = ...) -> T: ...


def _name_check(usual: str, max_chars: int) -> Check[str]:
    """Return the check of a name: text that isn't blank and has no control characters."""

    def check(name: object, *, field: str = usual) -> str:
        if not isinstance(name, str):
            raise _wrong_type(field, "a string", name)
        if not name.strip():
            raise invalid_field(field, "must not be empty")
        if len(name) > max_chars:
            raise invalid_field(field, f"at most {max_chars} characters, got {len(name)}")
        if name != name.strip():
            raise invalid_field(field, f"must not begin or end with white space, got {name!r}")
        if name.isprintable():
            return name
        if any(ord(char) < 32 or ord(char) == 127 for char in name):
            raise invalid_field(field, f"must not contain control characters, got {name!r}")
        _refuse_surrogates(field, name)
        return name

    return check


def _number_check(usual: str, lowest: int, highest: int) -> Check[int]:
    return lambda value, *, field=usual: check_whole_number(value, field, lowest, highest)


check_queue = _name_check("queue", QUEUE_NAME_MAX_CHARS)
check_kind = _name_check("kind", KIND_MAX_CHARS)
check_tag = _name_check("tags", TAG_MAX_CHARS)
check_release = _name_check("release", RELEASE_MAX_CHARS)
check_dlq_reason = _name_check("reason", TAG_MAX_CHARS)  # filters select by it, as by a tag
check_ordering_key = _name_check("ordering_key", ORDERING_KEY_MAX_CHARS)
check_concurrency_key = _name_check("concurrency_key", CONCURRENCY_KEY_MAX_CHARS)
check_idempotency_key = _name_check("idempotency_key", IDEMPOTENCY_KEY_MAX_CHARS)
check_actor = _name_check("actor", ACTOR_MAX_CHARS)  # an API token or a database role

check_priority = _number_check("priority", PRIORITY_FIRST, PRIORITY_LAST)
check_max_attempts = _number_check("max_attempts", 1, MAX_ATTEMPTS_MAX)
check_concurrency_limit = _number_check("concurrency_limit", 1, CONCURRENCY_LIMIT_MAX)
check_shards = _number_check("shards", 1, ENQUEUE_SHARDS_MAX)
check_rows_per_second = _number_check("max_rows_per_second", 1, ROWS_PER_SECOND_MAX)
check_page = _number_check("limit", 1, PAGE_MAX_ROWS)


def check_tags(tags: object, *, field: str = "tags") -> list[str]:
    """Return the tags of a job in order, without duplicates."""
    if isinstance(tags, str):
        raise invalid_field(field, f"expected a list of strings, got the string {tags!r}")
    if isinstance(tags, Mapping) or not isinstance(tags, Iterable):
        raise _wrong_type(field, "a list of strings", tags)
    checked = list(dict.fromkeys(check_tag(tag, field=field) for tag in tags))
    if len(checked) > TAGS_MAX_COUNT:
        raise invalid_field(field, f"at most {TAGS_MAX_COUNT} tags, got {len(checked)}")
    return checked


def check_reason(reason: object, *, field: str = "reason") -> str | None:
    """Return the reason of an operator, or None if it is blank."""
    if reason is None:
        return None
    if not isinstance(reason, str):
        raise _wrong_type(field, "a string", reason)
    if len(reason) > REASON_MAX_CHARS:
        raise invalid_field(field, f"at most {REASON_MAX_CHARS} characters, got {len(reason)}")
    if "\x00" in reason:
        raise invalid_field(field, "must not contain the NUL character")
    _refuse_surrogates(field, reason)
    return reason.strip() or None


def check_whole_number(value: object, field: str, lowest: int, highest: int) -> int:
    """Check an integer within limits. True and 1.0 aren't integers."""
    if isinstance(value, bool) or not isinstance(value, int):
        raise _wrong_type(field, "a whole number", value)
    if not lowest <= value <= highest:
        raise invalid_field(field, f"must be between {lowest} and {highest}, got {value}")
    return value


def check_duration(value: object, field: str, longest_s: int, expected: str) -> float:
    """Check a positive number of seconds or timedelta, and return the seconds.

    The error for another type names the `expected` ones.
    """
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    if isinstance(seconds, bool) or not isinstance(seconds, int | float):
        raise invalid_field(field, f"expected {expected}, got {value!r}")
    if not 0 < seconds <= longest_s:
        raise invalid_field(field, f"must be above 0 and at most {longest_s} s, got {seconds}")
    return float(seconds)


def check_member[E: StrEnum](value: object, field: str, choices: type[E]) -> E:
    """Return the member of an enumeration that has this value."""
    try:
        return choices(value)  # type: ignore[arg-type]
    except ValueError:
        raise invalid_field(field, f"expected one of {', '.join(choices)}, got {value!r}") from None


def _refuse_surrogates(field: str, text: str) -> None:
    # JSON can contain half of a surrogate pair, which can't be stored as UTF-8.
    if any(0xD800 <= ord(char) <= 0xDFFF for char in text):
        raise invalid_field(field, f"must be valid Unicode, got {text!r}")


def _wrong_type(field: str, expected: str, value: object) -> ValidationError:
    received = "nothing" if value is None else f"{type(value).__name__} {value!r}"
    return invalid_field(field, f"expected {expected}, got {received}")
