"""Write and read JSON without changing values.

orjson is fast, but writes NaN and infinity as null and reads integers beyond 64 bits as floats.
Here, such numbers raise an error or stay exact.
"""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import fields, is_dataclass
from datetime import datetime
from math import isfinite
from typing import Any
from uuid import UUID

import orjson
from pydantic import BaseModel
from pydantic_core import from_json

# Dataclasses are passed to _default, because some define their own form.
_OPTIONS = orjson.OPT_UTC_Z | orjson.OPT_NON_STR_KEYS | orjson.OPT_PASSTHROUGH_DATACLASS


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
        return json.dumps(value, default=_slow_default, indent=2 if indent else None)


def _default(value: Any) -> Any:
    if isinstance(value, BaseModel):
        return value.model_dump(mode="json")
    own_form = getattr(value, "json", None)
    if callable(own_form):
        return own_form()
    if is_dataclass(value):
        return {one.name: getattr(value, one.name) for one in fields(value)}
    raise TypeError(f"{type(value).__name__} has no JSON form")


def _slow_default(value: Any) -> Any:
    """Convert values that orjson supports itself."""
    if isinstance(value, datetime | UUID):
        return orjson.loads(orjson.dumps(value, option=_OPTIONS))
    return _default(value)


def loads(text: bytes | str) -> Any:
    """Parse JSON with exact integers. Raises orjson.JSONDecodeError, which is a ValueError."""
    try:
        return from_json(text, allow_inf_nan=False)
    except ValueError:
        known = orjson.loads(text)  # raises the error, unless only the depth is the problem
    try:
        return json.loads(text)
    except RecursionError:
        return known


def loads_strictly(text: bytes | str) -> Any:
    """Parse JSON from a client. Raises ValueError.

    Duplicate keys are errors, because one of two conditions of a filter would be ignored. So are
    NaN, lone surrogates and very deep nesting.
    """
    value = orjson.loads(text)
    refuse_duplicates(text)
    return value


def refuse_duplicates(text: bytes | str) -> None:
    """Raise ValueError if an object in the JSON text has two values for one key."""
    try:
        json.loads(text, object_pairs_hook=without_duplicates)
    except RecursionError:
        raise ValueError("it is nested too deeply") from None


def without_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build an object for the `json` module. Raises `DuplicateKey`."""
    found = {}
    for key, value in pairs:
        if key in found:
            raise DuplicateKey(f"duplicate key {key[:100]!r}")
        found[key] = value
    return found


class DuplicateKey(ValueError):
    """A JSON object has two values for one key."""


def dumps(value: object, default: Callable[[Any], Any] | None = None) -> bytes:
    """Return the value as JSON. Raises orjson.JSONEncodeError, which is a TypeError."""
    text = orjson.dumps(value, default=default)
    if b"null" in text:
        refuse_not_finite(value)
    return text


def refuse_not_finite(value: object) -> None:
    """Raise orjson.JSONEncodeError with the position of a number that is NaN or infinite."""
    if not _all_finite(value):
        where, number = next(_not_finite(value, ""))
        raise orjson.JSONEncodeError(
            f"{where.lstrip('.') or 'it'} is {number}, and JSON has no such number"
        )


def _all_finite(value: object) -> bool:
    """Quick check: a null usually comes from None, not from NaN or infinity."""
    waiting = [value]
    pop, push = waiting.pop, waiting.append
    while waiting:
        container = pop()
        kind = type(container)
        if kind is dict:
            items: Iterable[Any] = container.values()  # type: ignore[attr-defined]
        elif kind is list:
            items = container  # type: ignore[assignment]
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
    if isinstance(container, BaseModel):
        container = container.model_dump(mode="json", by_alias=True)
    if isinstance(container, Mapping):
        return ((f".{name}", item) for name, item in container.items())
    if isinstance(container, list | tuple):
        return ((f"[{place}]", item) for place, item in enumerate(container))
    if dataclasses.is_dataclass(container) and not isinstance(container, type):
        names = [field.name for field in dataclasses.fields(container)]
        return ((f".{name}", getattr(container, name)) for name in names)
    return iter(())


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
