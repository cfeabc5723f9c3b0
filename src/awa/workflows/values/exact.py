"""Compare a value with what comes back from its JSON, classes included."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from typing import Any, Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from awa.core.arguments.details import fields_of, zone_of

EXACT_HINT: Final = "give classes with the same fields a Literal field"
# It follows the classes of a value that no annotation can restore.
CHANGED: Final = "(changed)"
NAMES_MAX_CHARS: Final = 2_000
_SCALARS: Final = frozenset({str, int, float, bool, type(None)})
JSON: Final = _SCALARS | {list, dict}


def is_same(original: Any, read: Any) -> bool:
    """Return whether two values are equal and have the same classes. An int may become a float."""
    kind: Any = type(original)
    if kind is not type(read):
        return kind is int and type(read) is float and original == read
    if kind in _SCALARS:
        return bool(original == read)
    if isinstance(original, list | tuple):
        return len(original) == len(read) and all(map(is_same, original, read, strict=True))
    if isinstance(original, set | frozenset | Mapping):
        keys = {key: key for key in read}
        if len(original) != len(keys) or not all(is_same(k, keys.get(k, keys)) for k in original):
            return False
        return not isinstance(original, Mapping) or all(
            is_same(original[k], read[k]) for k in original
        )
    if (fields := fields_of(original)) is not None:
        return is_same(fields, fields_of(read))
    if isinstance(original, datetime) and zone_of(original) != zone_of(read):
        return False
    return not any("__eq__" in vars(base) for base in kind.__mro__[:-1]) or bool(original == read)


def classes_of(value: Any) -> str:
    """Return the name of a value's class, and the names of the classes in it that JSON lacks."""
    if isinstance(value, datetime) and (zone := zone_of(value)):
        return f"{type(value).__name__} {zone}"
    name = type(value).__name__
    return " ".join([name, *sorted(set(_inner_names(value)) - {name})])[:NAMES_MAX_CHARS]


def change_mark(place: str) -> str:
    """Return what follows the classes of a value that JSON changes at this place."""
    escaped = place.encode("unicode_escape").decode()  # for any database
    return f" {CHANGED} {escaped}".rstrip()


def has_classes(value: Any) -> bool:
    """Return whether a value has a class that JSON lacks."""
    return next(_inner_names(value), None) is not None


def _inner_names(value: Any) -> Iterator[str]:
    if type(value) not in JSON:
        yield type(value).__name__
    if type(value) not in _SCALARS:
        parts = fields_of(value) or value
        if isinstance(parts, Mapping | list | tuple | set | frozenset):
            for part in parts.values() if isinstance(parts, Mapping) else parts:
                yield from _inner_names(part)


def in_zone(value: Any, classes: str) -> Any:
    """Give a time the zone that `classes_of` has noted."""
    if isinstance(value, datetime) and value.tzinfo is not None:
        with suppress(ValueError, ZoneInfoNotFoundError):  # the classes belong to another value
            return value.astimezone(ZoneInfo(classes.partition(" ")[2]))
    return value
