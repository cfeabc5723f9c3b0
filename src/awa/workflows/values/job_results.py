"""Read a job's result outside a workflow, from its JSON and its notes."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

import pydantic
from pydantic_core import to_json, to_jsonable_python

from awa.core.arguments.changed_values import PLAIN, Change, are_equal, changes
from awa.core.arguments.details import fields_of, parts_of
from awa.core.arguments.field_paths import path_in
from awa.core.arguments.signature import Signature
from awa.core.arguments.unset import Keys
from awa.core.support.objects import FROZEN_DICTS
from awa.workflows.values.private_attributes import restored
from awa.workflows.values.storing import omitted_in, task_reader
from awa.workflows.values.unknown_fields import unknown_keys

CHANGE: Final = "change"  # in the notes of a result: how it would differ from the returned value


def notes_of_change(
    signature: Signature, value: object, stored: object, notes: Mapping[str, Any]
) -> dict[str, str]:
    """Return the notes that keep `read_result` from returning another value than this one."""
    for known in notes, {}:  # the notes may already refuse it, but without a remedy
        try:
            change = next(_losses(value, read_result(signature, stored, known), "result"), None)
        except Exception:
            continue
        if change is None:
            break
        remedy = change.remedy.replace("{}", change.annotation)
        return {
            CHANGE: f"{change.place} would change, and come back {change.description}: {remedy}"
        }
    return {}


def _losses(original: Any, read: Any, place: str) -> Iterator[Change]:
    """Yield the differences, except for equal values and for JSON that an annotation converts."""
    kind = type(original)
    if are_equal(original, read):
        return
    has_other_keys = (
        isinstance(original, Mapping)
        and isinstance(read, Mapping)
        and any(type(key) is not str and key not in read for key in original)
    )
    if has_other_keys or not (kind in PLAIN or kind in (tuple, *FROZEN_DICTS, type(read))):
        yield from changes(original, read, place)
        return
    others = parts_of(read)
    for key, part in parts_of(original).items():
        if key in others:
            step = "[…]" if fields_of(original) is None else f".{key}"
            yield from _losses(part, others[key], place + step)


def read_result(signature: Signature, stored: object, notes: Mapping[str, Any]) -> object:
    """Return a JSON value as the return type of a task. Raises ValueError."""
    if CHANGE in notes:
        raise ValueError(notes[CHANGE])
    details = notes.get("details")
    if (classes := notes.get("classes")) or omitted_in(details):
        value = task_reader(signature).read_as(to_json(stored), classes, omitted_in(details))
    else:
        value = _read(signature, stored)
    value = restored(value, details)
    # The key of a removed field does no harm. But if the type still writes a key that it doesn't
    # read, a default has replaced the stored value.
    if unread := set(unknown_keys(stored, value)):
        written = to_jsonable_python(value, by_alias=True, serialize_unknown=True)
        if written != stored and (lost := unread.intersection(unknown_keys(written, value))):
            raise ValueError(
                f"its type writes the key {min(lost)!r} but doesn't read it; use one alias for both"
            )
    return value


def _read(signature: Signature, stored: object) -> object:
    """Validate a JSON value.

    A model may reject its own JSON, because of a computed field or a default like `str = None`. If
    no notes record such keys, the errors name them. The reader only leaves a key out if it is a
    computed field, or if its default has the stored value.
    """
    reader = task_reader(signature)
    text = to_json(stored)
    try:
        return reader.read(text)
    except ValueError as problem:
        if not isinstance(cause := problem.__context__, pydantic.ValidationError):
            raise
        rejected: Keys = {}
        for error in cause.errors():
            _add_key(rejected, path_in(stored, error["loc"]))
        try:
            return reader.read(text, rejected)
        except ValueError:
            raise problem from None


def _add_key(keys: Keys, path: list[str]) -> None:
    for outer in path[:-1]:
        if not isinstance(keys.get(outer), dict):
            keys[outer] = {}
        keys = keys[outer]
    if path:
        keys.setdefault(path[-1], True)
