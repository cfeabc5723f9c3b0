"""Keep the unset fields of models out of the validation, as pydantic does.

Arguments are stored with all fields, so that equal calls have equal unique keys. If validating a
default can make a difference, the job's shape names the keys that a reader leaves out. They are a
tree like the JSON, with True for each key.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final, TypeAlias, TypeVar

import pydantic
from pydantic_core import from_json, to_json

from awa.core.arguments.arrival import are_equal
from awa.core.arguments.details import SHAPE_MAX_BYTES
from awa.core.arguments.schemas import nodes_of
from awa.core.errors import ValidationError

A = TypeVar("A")
Keys: TypeAlias = dict[str, Any]

_SETS: Final = ("set", "frozenset")
_MAY_BE_MODEL: Final = ("model", "definition-ref")


class UnsetFields:
    """Finds the keys to leave out, in the values of one type."""

    def __init__(self, adapter: pydantic.TypeAdapter[Any]) -> None:
        nodes = list(nodes_of(adapter.core_schema))
        self._write = partial(
            adapter.serializer.to_json, by_alias=True, round_trip=True, warnings=False
        )
        self._has_validators = any(
            node["type"].startswith("function-") or node.get("post_init") or node.get("custom_init")
            for node in nodes
        )
        self._tags = {
            field.get("serialization_alias") or name
            for node in nodes
            if node["type"] == "model-fields"
            for name, field in node["fields"].items()
            if _is_tag(field["schema"])
        }
        # The members of a set have no position by which a reader would find them.
        items = [node.get("items_schema") for node in nodes if node["type"] in _SETS]
        self._has_positions = not any(node["type"] in _MAY_BE_MODEL for node in nodes_of(items))

    def keys(self, value: object, text: bytes, read: Callable[[bytes], object]) -> Keys | None:
        """Return the keys to leave out of a value's JSON, or None if it can be read as it is."""
        if not self._has_validators:
            with suppress(ValueError):  # such as `name: str = None`
                if are_equal(read(text), value):  # otherwise a union has chosen another class
                    return None
        if not self._has_positions:
            return None
        complete, given = (from_json(self._write(value, exclude_unset=n)) for n in (False, True))
        size = len(written := to_json(keys := self._missing(complete, given)))
        return keys if keys and size <= SHAPE_MAX_BYTES and b"\\u0000" not in written else None

    def _missing(self, complete: Any, given: Any) -> Keys:
        if type(complete) is not type(given):
            return {}
        keys, parts = {}, _parts(given)
        for key, part in _parts(complete).items():
            if found := self._missing(part, parts[key]) if key in parts else key not in self._tags:
                keys[key] = found
        return keys


def _is_tag(schema: Any) -> bool:
    """Return whether a field is like `kind: Literal["cat"] = "cat"`, which a union needs."""
    return "default" in schema and schema["default"] in schema["schema"].get("expected", ())


def read_without(
    keys: Keys, text: bytes | str, read: Callable[[bytes | str], A], write: Callable[[A], bytes]
) -> A:
    """Read JSON without those of the keys whose defaults have the stored value.

    The others were computed, such as a new id, or edited, or a deploy has changed their default.
    """
    stored = from_json(text)
    try:
        value = read(to_json(_without(stored, keys)))
        same = _unchanged(keys, stored, from_json(write(value)))
    except (ValueError, ValidationError) as problem:  # a field may be required now
        with suppress(Exception):  # also from validators that don't expect a default
            return read(text)
        raise problem from None
    return value if same == keys else read(to_json(_without(stored, same)))


def _parts(document: Any) -> dict[str, Any]:
    if type(document) is list:
        return {str(index): part for index, part in enumerate(document)}
    return document if type(document) is dict else {}


def _without(document: Any, keys: object) -> Any:
    if type(keys) is not dict:  # any program can write metadata
        return document
    if type(document) is list:
        return [_without(part, keys.get(key)) for key, part in _parts(document).items()]
    if type(document) is not dict:
        return document
    return {k: _without(v, keys.get(k)) for k, v in document.items() if keys.get(k) is not True}


def _unchanged(keys: object, stored: Any, again: Any) -> Keys:
    same: Keys = {}
    old, new = _parts(stored), _parts(again)
    for key, inner in _parts(keys).items():
        if key in old and key in new:
            found = old[key] == new[key] if inner is True else _unchanged(inner, old[key], new[key])
            same |= {key: found} if found else {}
    return same
