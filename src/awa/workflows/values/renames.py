"""The names that a recorded call of a task may have had; see `sql/renames.sql`."""

import dataclasses
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

import pydantic

from awa.workflows.journal import Rename
from awa.workflows.values.same_call import Named


def linked_kinds(kinds: Collection[str], renames: Sequence[Rename]) -> set[str]:
    """Return the kinds that a series of renames links to these, in either direction."""
    pairs = [{rename.kind, rename.new_name} for rename in renames if not rename.path]
    linked = set(kinds)
    while more := {kind for pair in pairs if pair & linked for kind in pair} - linked:
        linked |= more
    return linked


def renamed_calls(
    calls: list[Named | bytes], renames: Sequence[Rename]
) -> Iterator[list[Named | bytes]]:
    """Yield the calls as they are, before each earlier rename, and, for a rollback, after each."""
    yield calls
    forwards = [(rename.path, rename.new_name) for rename in renames]
    for moves in ([(new, old) for old, new in reversed(forwards)], forwards):
        current = calls
        for source, target in moves:
            moved = [_moved(call, source.split("."), target.split(".")) for call in current]
            if any(new is not old for new, old in zip(moved, current, strict=True)):
                yield (current := moved)


def _moved(call: Named | bytes, source: list[str], target: list[str]) -> Named | bytes:
    """Return the arguments with a value at another path, or `call` itself if it has none there."""
    try:
        rest, value = _without(call, source)
        return _with(rest, target, value)
    except KeyError:
        return call


def _without(container: object, path: list[str]) -> tuple[dict[str, Any], object]:
    fields = _fields_of(container)
    value = fields.pop(path[0])
    if path[1:]:
        rest, value = _without(value, path[1:])
        if rest:
            fields[path[0]] = rest
    return fields, value


def _with(container: object, path: list[str], value: object) -> dict[str, Any]:
    fields = _fields_of(container)
    if path[1:]:
        value = _with(fields.get(path[0], {}), path[1:], value)
    elif path[0] in fields:
        raise KeyError(path[0])
    return fields | {path[0]: value}


def _fields_of(value: object) -> dict[str, Any]:
    """Return a new dict with the digest of this value. Raises KeyError if it has no fields."""
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, pydantic.BaseModel):
        defaults = {name: field.default for name, field in type(value).model_fields.items()}
    elif dataclasses.is_dataclass(value):
        defaults = {field.name: field.default for field in dataclasses.fields(value)}
    else:
        raise KeyError(type(value).__name__)
    items = {name: getattr(value, name, None) for name in defaults}
    return {
        name: item
        for name, item in items.items()
        if type(item) is not type(defaults[name]) or item != defaults[name]
    }
