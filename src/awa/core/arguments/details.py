"""Describe what the JSON of a value leaves out, and add it to the value that was read.

Details are a tree like the value. A node may have the `unset` fields of a model and their
`aliases`, the `zone` of a time, the `class` of a value whose annotation is `Any`, `keys` that were
numbers, and its `parts`.
A node that is read as a whole may have the keys that are `omitted` from its JSON; see unset.py.
"""

import dataclasses
import sys
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from itertools import chain
from operator import attrgetter
from typing import Any, Final, TypeAlias
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import orjson

from awa.core.arguments.changed_values import (
    Change,
    are_equal,
    follows_rules,
    is_plain,
    per_class,
    refuse_changes,
)
from awa.core.arguments.factories import is_computed
from awa.core.json import has_nul
from awa.core.support.objects import FROZEN_DICTS

Details: TypeAlias = dict[str, Any]
# Returns a JSON value as the class with this name, without the omitted keys. Raises ValueError.
Build: TypeAlias = Callable[[str, Any, Any], Any]
# Takes a value and its JSON value. Returns what a `Build` makes of the JSON value, and the details
# that it needs. Raises ValueError.
Rebuild: TypeAlias = Callable[[Any, Any], tuple[Any, Details]]

SHAPE_MAX_BYTES: Final = 262_144  # leaves room for the application's metadata
_SCALARS: Final = frozenset({str, int, float, bool, type(None)})
_JSON: Final = _SCALARS | {list, dict}


def is_model(value: object) -> bool:
    """Return whether a value is a pydantic model, without loading pydantic."""
    module = sys.modules.get("pydantic.main")
    return module is not None and module.BaseModel in type(value).__mro__  # isinstance is slow


def fields_of(value: Any) -> dict[str, Any] | None:
    """Return the fields of a model or a dataclass, and None for other values."""
    if is_model(value):
        fields = {name: getattr(value, name, None) for name in _model_fields(type(value))}
        return fields | dict(value.model_extra or {})
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name, None) for field in dataclasses.fields(value)}
    return None


def zone_of(moment: datetime) -> str | None:
    """Return the name of a time's zone, unless it is a fixed offset."""
    return getattr(moment.tzinfo, "key", None) if follows_rules(moment) else None


def class_name(value: object) -> str:
    """Return the name by which a `Build` finds the class of a value."""
    return f"{type(value).__module__}:{type(value).__qualname__}"


def parts_of(value: Any) -> dict[Any, Any]:
    """Return the items or fields of a value by their position, key or name."""
    if type(value) is dict:
        return value.copy()
    if isinstance(value, list | tuple | deque):
        return dict(enumerate(value))
    return dict(value) if isinstance(value, Mapping) else fields_of(value) or {}


def details_of(original: Any, read: Any, rebuild: Rebuild | None = None) -> Details:
    """Return what `restore` needs to make a value that was read more like the original."""
    if type(original) in _SCALARS:
        return {}
    # A shortcut for the usual argument.
    if type(original) is type(read) and _is_flat_model(original):
        unset = _model_fields(type(original)).keys() - original.model_fields_set
        return _of_unset(type(original), unset) if unset else {}
    details: Details = {}
    if rebuild is not None and type(read) in _JSON and not are_equal(original, read):
        if type(original) not in _JSON:
            with suppress(ValueError):
                read, details = rebuild(original, read)
        if isinstance(original, Mapping) and {*map(type, original)} == {int} and type(read) is dict:
            details |= {"keys": "int"} if {*map(type, read)} == {str} else {}
    if (
        isinstance(original, datetime)
        and isinstance(read, datetime)
        and (zone := zone_of(original))
    ):
        details["zone"] = zone
    elif unset := _unset_fields(original, read):
        details |= _of_unset(type(original if is_model(original) else read), unset)
    parts = {key: part for key, part in parts_of(original).items() if type(part) not in _SCALARS}
    others = {str(key): part for key, part in parts_of(read).items()} if parts else {}
    for key, part in parts.items():
        if str(key) in others and (inner := details_of(part, others[str(key)], rebuild)):
            details.setdefault("parts", {})[str(key)] = inner
    return details


def _of_unset(model: type[Any], names: set[str]) -> Details:
    """Name unset fields. A worker that lacks such a field knows only its key in the JSON."""
    details = {"unset": sorted(names)}
    aliases = _aliases(model)
    if aliases and (keys := sorted(aliases[name] for name in names & aliases.keys())):
        details["aliases"] = keys
    return details


@per_class
def _aliases(model: type[Any]) -> dict[str, str]:
    keys = {name: field.serialization_alias or name for name, field in _model_fields(model).items()}
    return {name: key for name, key in keys.items() if key != name}


def _is_flat_model(value: Any) -> bool:
    is_closed = is_model(value) and not value.model_extra
    return is_closed and _SCALARS.issuperset(map(type, vars(value).values()))


def _unset_fields(original: Any, read: Any) -> set[str]:
    if is_model(original):
        fields = _model_fields(type(original))
        return {
            name
            for name in fields.keys() - original.model_fields_set
            if not _is_changed_in_place(fields[name], getattr(original, name, None))
        }
    if not (is_model(read) and isinstance(original, Mapping)):
        return set()
    aliases = {name: field.validation_alias for name, field in _model_fields(type(read)).items()}
    return {
        name
        for name, alias in aliases.items()
        if isinstance(alias, str | None) and name not in original and alias not in original
    }


def _is_changed_in_place(field: Any, value: Any) -> bool:
    return type(value) not in _SCALARS and not _may_be_default(field, value)


@per_class
def _model_fields(model: type[Any]) -> dict[str, Any]:
    """Return `model_fields`, which is slow to look up."""
    return dict(model.model_fields)


def have_same_details(many: Sequence[Any]) -> bool:
    """Return whether objects of one class have equal details."""
    first = many[0]
    if is_model(first) and is_plain(chain.from_iterable(vars(model).values() for model in many)):
        unset = _model_fields(type(first)).keys() - first.model_fields_set
        mutable = [name for name in unset if type(getattr(first, name, None)) not in _SCALARS]
        state = attrgetter("model_fields_set", *mutable)
        return all(map(state(first).__eq__, map(state, many)))
    details = details_of(first, first)
    return all(details_of(other, other) == details for other in many)


def shape_of_details(owner: str, original: Any, read: Any) -> dict[str, Details]:
    """Return the details of a call's arguments, for its shape. Raises ValidationError."""
    if not (details := details_of(original, read)):
        return {}
    if len(text := orjson.dumps(details)) > SHAPE_MAX_BYTES or has_nul(text):
        description = "with all fields of models set, and with fixed offsets for time zones"
        refuse_changes(owner, [Change("", description, "pass fewer of them in one call")])
    return {"details": details}


def restore(value: Any, details: object, build: Build | None = None) -> Any:
    """Return a value with its details, changed in place if possible. It ignores details that don't
    fit, because the value may have been edited, and any program can write them.
    """
    if not isinstance(details, dict):
        return value
    if build is not None and type(value) in _JSON and "class" in details:
        value = build(details["class"], value, details.get("omitted"))
    if build is not None and type(value) is dict and "keys" in details:
        value = {int(key): part for key, part in value.items()}
    if isinstance(value, datetime) and value.tzinfo and type(zone := details.get("zone")) is str:
        with suppress(ValueError, OSError, ZoneInfoNotFoundError):
            return value.astimezone(ZoneInfo(zone))
    if type(inner := details.get("parts")) is dict:
        for key, part in parts_of(value).items():
            if (restored := restore(part, inner.get(str(key)), build)) is not part:
                value = with_part(value, key, restored)
    if is_model(value) and type(unset := details.get("unset")) is list:
        for name, field in _model_fields(type(value)).items():
            if name in unset and _may_be_default(field, getattr(value, name)):
                value.model_fields_set.discard(name)
    return value


def _may_be_default(field: Any, value: Any) -> bool:
    """Return False if an edit or a validator has given a field its value."""
    if (factory := field.default_factory) is None:
        return are_equal(value, field.default)
    if isinstance(value, list | dict | set) and not is_computed(field):
        return are_equal(value, factory())
    # Other factories may return another value each time, such as an id.
    return not (factory is type(value) and is_model(value) and value.model_fields_set)


def with_part(value: Any, key: Any, part: object) -> Any:
    """Return a value with another item or field. Only a tuple or a frozendict is copied."""
    if isinstance(value, FROZEN_DICTS):
        return type(value)({**value, key: part})
    if isinstance(value, tuple):
        return tuple.__new__(type(value), (*value[:key], part, *value[key + 1 :]))
    if is_model(value):
        (vars(value) if key in type(value).model_fields else value.model_extra)[key] = part
    elif dataclasses.is_dataclass(value):
        object.__setattr__(value, key, part)
    else:
        value[key] = part
    return value
