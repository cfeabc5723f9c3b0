"""Limits and checks of names and numbers. Each check returns the valid value or raises
ValidationError.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from awa.core.errors import ValidationError, invalid_field

QUEUE_NAME_MAX_CHARS: Final = 200
KIND_MAX_CHARS: Final = 200
TAG_MAX_CHARS: Final = 200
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


def check_queue(name: object, *, field: str = "queue") -> str:
    """Check a queue name: text, not blank, at most 200 characters, no control characters."""
    return _check_name(name, field, QUEUE_NAME_MAX_CHARS)


def check_kind(name: object, *, field: str = "kind") -> str:
    """Check the name of a kind. The rules are those of queue names."""
    return _check_name(name, field, KIND_MAX_CHARS)


def check_tag(tag: object, *, field: str = "tags") -> str:
    """Check a tag. The rules are those of queue names."""
    return _check_name(tag, field, TAG_MAX_CHARS)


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


def check_priority(priority: object, *, field: str = "priority") -> int:
    """Check a priority, 1 (first) to 4."""
    return check_whole_number(priority, field, PRIORITY_FIRST, PRIORITY_LAST)


def check_rows_per_second(rate: object, *, field: str = "max_rows_per_second") -> int:
    """Check how many rows a batch operation may change per second."""
    return check_whole_number(rate, field, 1, ROWS_PER_SECOND_MAX)


def check_max_attempts(attempts: object, *, field: str = "max_attempts") -> int:
    """Check a number of attempts, 1 to 1000."""
    return check_whole_number(attempts, field, 1, MAX_ATTEMPTS_MAX)


def check_shards(shards: object, *, field: str = "shards") -> int:
    """Check a number of shards, 1 to 64."""
    return check_whole_number(shards, field, 1, ENQUEUE_SHARDS_MAX)


def check_ordering_key(key: object, *, field: str = "ordering_key") -> str:
    """Check an ordering key."""
    return _check_name(key, field, ORDERING_KEY_MAX_CHARS)


def check_concurrency_key(key: object, *, field: str = "concurrency_key") -> str:
    """Check a concurrency key."""
    return _check_name(key, field, CONCURRENCY_KEY_MAX_CHARS)


def check_concurrency_limit(limit: object, *, field: str = "concurrency_limit") -> int:
    """Check how many jobs of a concurrency key may run at once, 1 to 1000."""
    return check_whole_number(limit, field, 1, CONCURRENCY_LIMIT_MAX)


def check_actor(actor: object, *, field: str = "actor") -> str:
    """Check the name of an actor: an API token or a database role."""
    return _check_name(actor, field, ACTOR_MAX_CHARS)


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


def check_idempotency_key(key: object, *, field: str = "idempotency_key") -> str:
    """Check the key that identifies repeated submissions."""
    return _check_name(key, field, IDEMPOTENCY_KEY_MAX_CHARS)


def check_page(limit: object, *, field: str = "limit") -> int:
    """Check the number of rows of one page."""
    return check_whole_number(limit, field, 1, PAGE_MAX_ROWS)


def check_whole_number(value: object, field: str, lowest: int, highest: int) -> int:
    """Check an integer within limits. True and 1.0 aren't integers."""
    if isinstance(value, bool) or not isinstance(value, int):
        raise _wrong_type(field, "a whole number", value)
    if not lowest <= value <= highest:
        raise invalid_field(field, f"must be between {lowest} and {highest}, got {value}")
    return value


def _check_name(name: object, field: str, max_chars: int) -> str:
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


def _refuse_surrogates(field: str, text: str) -> None:
    # JSON can contain half of a surrogate pair, which can't be stored as UTF-8.
    if any(0xD800 <= ord(char) <= 0xDFFF for char in text):
        raise invalid_field(field, f"must be valid Unicode, got {text!r}")


def _wrong_type(field: str, expected: str, seen: object) -> ValidationError:
    return invalid_field(field, f"expected {expected}, got {_named(seen)}")


def _named(seen: object) -> str:
    return "nothing" if seen is None else f"{type(seen).__name__} {seen!r}"


def check_dlq_reason(reason: object) -> str:
    """Check why a job is a dead letter. Filters select by it, so it has the form of a tag."""
    return check_tag(reason, field="reason")
