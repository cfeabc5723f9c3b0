"""Write and read JSON without changing values.

orjson is fast, but writes NaN and infinity as null and reads integers beyond 64 bits as floats.
Here, such numbers raise an error or stay exact.

`dumps` and `loads` are for stored values, and `loads_strictly` is for input. `to_json` and
`to_text` are for output: they accept more types, and don't check for NaN.
"""

from __future__ import annotations

import dataclasses
import json
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import fields, is_dataclass
from datetime import datetime
from decimal import Decimal
from enum import Enum
from math import isfinite
from typing import TYPE_CHECKING, Any, Final, NoReturn
from uuid import UUID

import orjson

from awa.core import lazy

if TYPE_CHECKING:
    import pydantic
    from pydantic_core import from_json

    from awa.core.interpreter.containers import items_of
else:
    items_of = lazy.name("awa.core.interpreter.containers", "items_of")
    pydantic = lazy.module("pydantic")
    from_json = lazy.name("pydantic_core", "from_json")

# Dataclasses are passed to _default, because some define their own form.
_OPTIONS = orjson.OPT_UTC_Z | orjson.OPT_NON_STR_KEYS | orjson.OPT_PASSTHROUGH_DATACLASS
_WALKED_TOGETHER: Final = 32  # their parts stay in the processor's cache
_OWN_TYPES: Final = frozenset({str, int, float, bool, type(None), list, dict})
# Parsed, so many items take up to a gigabyte. That suffices for 100,000 records of 100 fields.
INPUT_MAX_ITEMS: Final = 10 * 1024 * 1024
# Deeper than orjson can write.
_DEPTH_MAX_LEVELS: Final = 300
# From this size on, avoiding a loop in Python is worth a higher fixed cost.
LARGE_MIN_BYTES: Final = 1_000
_MAY_HAVE_EXPONENT: Final = re.compile(rb"[:,\[]-?\d(?:\.\d++)?e")
_STRING_OR_EXPONENT: Final = re.compile(rb'"(?:[^"\\]++|\\.)*+"|(\d(?:\.\d++)?e[-+]?\d+)')
_DATE: Final = ("year", "month", "day")
_TIME: Final = ("hour", "minute", "second", "microsecond", "tzinfo", "fold")
_TIME_FIELDS: Final = {
    "datetime.datetime": _DATE + _TIME,
    "datetime.date": _DATE,
    "datetime.time": _TIME,
    "datetime.timedelta": ("days", "seconds", "microseconds"),
}
_CONVERSIONS: Final[dict[str, Callable[[Any], Any]]] = {
    "builtins.str": str.__str__,
    "builtins.int": int.__int__,
    "builtins.float": float.__float__,
    "builtins.bytes": bytes.__bytes__,
    "decimal.Decimal": Decimal,
    "uuid.UUID": lambda value: UUID(int=value.int),
}


def to_json(value: Any) -> bytes:
    """Return the value as JSON for people and APIs. Times are in UTC and end with Z. Raises
    TypeError.
    """
    try:
        return orjson.dumps(value, default=_default, option=_OPTIONS)
    except orjson.JSONEncodeError:
        # Arguments can contain integers beyond 64 bits, or be nested deeper than orjson supports.
        return json.dumps(value, default=_slow_default, ensure_ascii=False).encode()


def to_text(value: Any, *, indent: bool = False) -> str:
    """Return the value as JSON for the command line. Unknown types are written as text."""
    try:
        option = orjson.OPT_INDENT_2 if indent else 0
        return orjson.dumps(value, default=str, option=option).decode()
    except orjson.JSONEncodeError:  # as above
        return json.dumps(value, default=_converted_or_text, indent=2 if indent else None)


def _converted_or_text(value: Any) -> Any:
    try:
        return _slow_default(value)
    except TypeError:
        return str(value)


def _default(value: Any) -> Any:
    if isinstance(value, pydantic.BaseModel):
        return value.model_dump(mode="json")
    own_form = getattr(value, "json", None)
    if callable(own_form):
        return own_form()
    if is_dataclass(value):
        return {field.name: getattr(value, field.name) for field in fields(value)}
    return plain_or_error(value)


def plain_or_error(value: Any) -> Any:
    """Convert an object of a subclass for orjson. Raises TypeError for other values."""
    if isinstance(value, tuple):
        return list(value)
    if (plain := plain_value(value)) is value:
        raise TypeError(f"{type(value).__name__} has no JSON form")
    return plain


def plain_value(value: Any) -> Any:
    """Return a number, text, UUID or time of a subclass in Python's class, and others as they are.

    The classes are found by name among the bases, because tests may replace them in every module.
    """
    for base in type(value).__mro__[1:]:
        name = f"{base.__module__}.{base.__name__}"
        if name in _CONVERSIONS and not isinstance(value, bool | Enum):
            return _CONVERSIONS[name](value)
        # A plain `datetime` is a subclass of `date`, and must not become one.
        if name in _TIME_FIELDS and type(value).__module__ != "datetime":
            # Through the base class, because a subclass may have its own meaning of `seconds`.
            fields = {field: getattr(base, field).__get__(value) for field in _TIME_FIELDS[name]}
            if fields.get("tzinfo") is None:
                fields.pop("fold", None)  # without a zone, it is only a library's default
            return base(**fields)
    return value


def _slow_default(value: Any) -> Any:
    """Convert values that orjson supports itself."""
    if isinstance(value, datetime | UUID):
        return orjson.loads(orjson.dumps(plain_value(value), option=_OPTIONS))
    return _default(value)


def loads(text: bytes | str) -> Any:
    """Parse JSON with exact integers. Raises orjson.JSONDecodeError, which is a ValueError."""
    # pydantic's parser is fast and exact, but refuses deep nesting. Python's is exact and goes
    # deeper. orjson's result may have rounded integers, so it is the last resort.
    try:
        return from_json(text, allow_inf_nan=False, cache_strings="keys")
    except ValueError:
        inexact = orjson.loads(text)  # raises the error, unless only the depth is the problem
    try:
        return json.loads(text)
    except RecursionError:
        return inexact


def loads_strictly(text: str) -> Any:
    """Parse JSON that a person or a client has written. Raises ValueError.

    Duplicate keys are errors, because one of two conditions of a filter would be ignored. So are
    numbers that would be rounded, NaN, lone surrogates and very deep nesting.
    """
    try:
        value = STRICT.decode(text)
    except RecursionError:
        raise ValueError("it is nested too deeply") from None
    if "\\ud" in text or "\\uD" in text or not text.isascii():
        orjson.loads(text)  # refuses lone surrogates
    return value


def items_in(text: str) -> int:
    """Return the most items that a JSON text can have. A list or an object counts twice."""
    return text.count(",") + 2 * (text.count("[") + text.count("{"))


class LossyJsonError(ValueError):
    """A JSON text can't be read without changing or dropping one of its values."""


def _without_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Return an object's pairs as a dictionary. Raises LossyJsonError if a key repeats."""
    document = dict(pairs)
    if len(document) < len(pairs):
        ((key, _),) = Counter(key for key, _ in pairs).most_common(1)
        raise LossyJsonError(f"duplicate key {key[:100]!r}; use each key only once")
    return document


def _exact_float(text: str) -> float:
    """Return the number, unless a float lacks some of its digits."""
    number = float(text)
    # A float keeps any 15 decimal digits, except near the ends of its range.
    if (len(text) <= 15 and 1e-300 < abs(number) < 1e300) or repr(number) == text:
        return number
    with suppress(ArithmeticError):  # the exponent is too large even for a Decimal
        written = Decimal(text)
        # C and jq print more digits than Python needs: 0.10000000000000001 is the float 0.1.
        as_long = f"{number:.{len(written.as_tuple().digits) - 1}e}"
        if written in (Decimal(repr(number)), Decimal(as_long)):
            return number
    raise LossyJsonError(
        f"number with too many digits: {text[:40]} would become {number}; put it in quotes"
    )


def _refuse_constant(name: str) -> NoReturn:
    raise LossyJsonError(f"value that is not JSON: {name}")


STRICT: Final = json.JSONDecoder(
    object_pairs_hook=_without_duplicates, parse_float=_exact_float, parse_constant=_refuse_constant
)
"""The decoder of `loads_strictly`, for a value that is part of a longer text."""


def with_long_integers(parsed: Any) -> Any:
    """Return parsed JSON in a form that `dumps` writes even if it has integers beyond 64 bits."""
    try:
        orjson.dumps(parsed)
    except orjson.JSONEncodeError:
        with suppress(RecursionError):  # `dumps` reports the depth
            return _as_fragments(parsed)
    return parsed


def dumps_parsed(parsed: Any) -> bytes:
    """Write parsed JSON, including the long integers that `jsonb` returns for large floats."""
    try:
        return orjson.dumps(parsed)
    except orjson.JSONEncodeError:
        return orjson.dumps(with_long_integers(parsed))


def _as_fragments(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _as_fragments(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_as_fragments(item) for item in value]
    is_long = isinstance(value, int) and value.bit_length() >= 64
    return orjson.Fragment(str(value)) if is_long else value


def dumps(value: object, default: Callable[[Any], Any] = plain_or_error) -> bytes:
    """Return the value as JSON. Raises orjson.JSONEncodeError, which is a TypeError."""
    try:
        text = orjson.dumps(value, default=default)
    except orjson.JSONEncodeError as problem:
        if "key must be str" not in str(problem):
            raise
        text = orjson.dumps(_with_plain_keys(value, _DEPTH_MAX_LEVELS), default=default)
    if b"null" in text:  # it may stand for NaN or infinity
        refuse_not_finite(value)
    return text


def _with_plain_keys(value: Any, levels: int) -> Any:
    """Convert the keys that are of a subclass of str, which orjson refuses."""
    if levels and isinstance(value, dict):
        return {
            str.__str__(key) if isinstance(key, str) else key: _with_plain_keys(item, levels - 1)
            for key, item in value.items()
        }
    if levels and isinstance(value, list | tuple):
        return [_with_plain_keys(item, levels - 1) for item in value]
    return value


def refuse_not_finite(value: object) -> None:
    """Raise orjson.JSONEncodeError with the position of a number that is NaN or infinite."""
    if not _all_finite(value):
        where, number = next(_not_finite(value, ""))
        raise orjson.JSONEncodeError(
            f"{where.lstrip('.') or 'it'} is {number}, and JSON has no such number"
        )


def are_exact(values: Sequence[object]) -> bool:
    """Return whether values have only JSON's own types and finite numbers. Quick for large or many
    values only. They must not contain themselves.
    """
    starts = range(0, len(values), _WALKED_TOGETHER)
    return all(_is_exact(values[start : start + _WALKED_TOGETHER]) for start in starts)


def _is_exact(level: Sequence[Any]) -> bool:
    """Check a whole level of nesting at a time, so that the loops over its values run in C."""
    for _ in range(_DEPTH_MAX_LEVELS):
        if not (types := set(map(type, level))) <= _OWN_TYPES:
            return False
        if float in types and not all(map(isfinite, filter(float.__instancecheck__, level))):
            return False
        if not (level := items_of(*level)):
            return True
    return False


def _all_finite(value: object) -> bool:
    """Quick check: a null usually comes from None, not from NaN or infinity."""
    waiting = [value]
    pop = waiting.pop
    push = waiting.append
    while waiting:
        container = pop()
        kind = type(container)
        if kind is dict:
            items: Iterable[Any] = container.values()  # type: ignore[attr-defined]
        elif kind is list:
            items = container  # type: ignore[assignment]
        elif isinstance(container, float):  # of a subclass
            items = [float(container)]
        else:
            items = [item for _, item in _items(container)]
        for item in items:
            kind = type(item)
            if kind is str or kind is int or item is None or kind is bool:
                continue
            if kind is not float:
                push(item)
            elif not isfinite(item):
                return False
    return True


def _not_finite(value: object, at: str) -> Iterator[tuple[str, float]]:
    """Yield each number that is NaN or infinite, with its position."""
    if isinstance(value, float) and not isfinite(value):
        yield at, value
    for name, item in _items(value):
        yield from _not_finite(item, at + name)


def _items(container: object) -> Iterator[tuple[str, object]]:
    """Yield the parts of a value with their names, as orjson sees them."""
    if isinstance(container, pydantic.BaseModel):
        container = container.model_dump(mode="json", by_alias=True)
    if isinstance(container, Mapping):
        return ((f".{name}", item) for name, item in container.items())
    if isinstance(container, list | tuple):
        return ((f"[{place}]", item) for place, item in enumerate(container))
    if dataclasses.is_dataclass(container) and not isinstance(container, type):
        names = [field.name for field in dataclasses.fields(container)]
        return ((f".{name}", getattr(container, name)) for name in names)
    return iter(())


def has_nul(text: bytes) -> bool:
    """Return whether JSON contains a NUL character, which jsonb rejects."""
    return b"\\u0000" in text and b"\\u0000" in text.replace(b"\\\\", b"")


def size_in_jsonb(text: bytes) -> int:
    """Return the size of compact JSON after jsonb has written out `1e308` with all its digits."""
    numbers = _STRING_OR_EXPONENT.findall(text) if _MAY_HAVE_EXPONENT.search(text) else ()
    return len(text) + sum(
        len(f"{Decimal(number.decode()):f}") - len(number) for number in numbers if number
    )


def bounded(text: str, limit: int) -> str:
    """Return text that jsonb accepts, without NUL and lone surrogates. Long text keeps its start
    and end.

    The end of a traceback says more than its middle.
    """
    clean = text.replace("\x00", "�").encode(errors="replace").decode()
    if len(clean) <= limit:
        return clean
    half = limit // 2
    return f"{clean[:half]}\n… {len(clean) - 2 * half} characters left out …\n{clean[-half:]}"
