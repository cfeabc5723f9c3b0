"""Recognise values that certainly arrive unchanged, from their annotation and their types.

Comparing each value with what is read back would make `insert_many` several times slower. These
checks take one field of all jobs at once, mostly without a loop in Python. If one doesn't succeed,
`changed_values` compares the values.
"""

import dataclasses
from collections.abc import Callable, Sequence
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from itertools import chain
from operator import attrgetter
from types import NoneType
from typing import Any, Final, Literal, TypeAlias, Union, get_args, get_origin, get_type_hints
from uuid import UUID

from pydantic import BaseModel
from pydantic.fields import FieldInfo

from awa.core.arguments.changed_values import (
    PLAIN,
    follows_rules,
    has_text_keys,
    is_plain,
    per_class,
)
from awa.core.arguments.decorators import decorators_of
from awa.core.json import are_exact

Check: TypeAlias = Callable[[Sequence[Any]], bool]

_EXACT: Final = (str, int, bool, bytes, UUID, Decimal, date, timedelta)
_HARMLESS_CONFIG: Final = frozenset({"frozen", "extra", "title", "validate_assignment"})


@per_class
def check_of_class(args_type: type[Any]) -> Check:
    """Return the check for the objects of a dataclass or model."""
    return check_of(args_type)


def check_of(hint: Any, outer: tuple[Any, ...] = ()) -> Check:
    """Return a function that is true if values with this annotation arrive unchanged."""
    origin = get_origin(hint)
    inner = get_args(hint)
    if origin is list and inner:
        return _collections(list, check_of(inner[0], outer))
    if origin is dict and inner[:1] == (str,):
        return _collections(dict, check_of(inner[1], outer))
    if _is_plain_type(hint):
        if hint in _EXACT:
            return _of_types(hint)
        return _is_finite_json if any(issubclass(kind, BaseModel) for kind in outer) else _is_json
    if origin is Union and len(inner) == 2 and NoneType in inner:
        present = check_of(inner[1] if inner[0] is NoneType else inner[0], outer)
        return lambda values: present([value for value in values if value is not None])
    if origin is not None or not isinstance(hint, type) or hint in outer:
        return _uncertain
    return _check_of_objects(hint, outer)


def _check_of_objects(kind: type[Any], outer: tuple[Any, ...]) -> Check:
    is_exact = _of_types(kind)
    if kind is datetime:
        return lambda values: is_exact(values) and all(map(_has_fixed_offset, values))
    if kind in _EXACT or (issubclass(kind, Enum) and is_plain(member.value for member in kind)):
        return is_exact
    if (hints := _hints_of(kind)) is None:
        return _uncertain
    columns = [(attrgetter(name), check_of(hint, (*outer, kind))) for name, hint in hints.items()]

    def check(values: Sequence[Any]) -> bool:
        if not is_exact(values):
            return False
        for value_of, is_stable in columns:  # noqa: SIM110 - faster than a generator
            if not is_stable(list(map(value_of, values))):
                return False
        return True

    return check


def _uncertain(values: Sequence[Any]) -> bool:
    return not values


def _is_json(values: Sequence[Any]) -> bool:
    return is_plain(values) and has_text_keys(values)


def _is_finite_json(values: Sequence[Any]) -> bool:
    """Under `Any`, a model writes NaN and infinity as null before they can be refused."""
    return has_text_keys(values) and are_exact(values)


def _of_types(kind: type[Any]) -> Check:
    allowed = frozenset({kind})
    return lambda values: allowed.issuperset(map(type, values))


def _collections(kind: type[Any], items: Check) -> Check:
    is_exact = _of_types(kind)
    are_texts = _of_types(str)

    def check(values: Sequence[Any]) -> bool:
        if not is_exact(values):
            return False
        members = list(chain.from_iterable(values))
        if kind is list:
            return items(members)
        return are_texts(members) and items(list(chain.from_iterable(map(dict.values, values))))

    return check


def _has_fixed_offset(moment: datetime) -> bool:
    if moment.tzinfo is UTC:
        return True
    if (offset := moment.utcoffset()) is None:
        return not moment.fold
    return not follows_rules(moment) and offset.total_seconds() % 60 == 0


def _hints_of(kind: type[Any]) -> dict[str, Any] | None:
    """Return the types of the fields, or None if the class customizes how they are stored."""
    if issubclass(kind, BaseModel):
        if (
            kind.model_config.keys() - _HARMLESS_CONFIG
            or kind.model_config.get("extra") == "allow"
            or kind is BaseModel  # a field that may hold any model
            or kind.__pydantic_post_init__
            or kind.__pydantic_custom_init__
            or decorators_of(kind).has_any
            or not all(map(_is_stored_as_it_is, kind.model_fields.values()))
        ):
            return None
        return {name: field.annotation for name, field in kind.model_fields.items()}
    if not dataclasses.is_dataclass(kind) or any(
        hasattr(kind, name)
        for name in ("__post_init__", "__pydantic_validator__", "__pydantic_config__")
    ):
        return None
    declared = dataclasses.fields(kind)
    # orjson omits fields whose names start with an underscore.
    if any(not field.init or field.name.startswith("_") for field in declared):
        return None
    try:
        hints = get_type_hints(kind, include_extras=True)
    except NameError, AttributeError, TypeError:  # only a worker has to resolve them
        return None
    return {field.name: hints[field.name] for field in declared}


def _is_stored_as_it_is(field: FieldInfo) -> bool:
    """Constraints such as `Field(gt=0)` only reject values."""
    if field.exclude and field.is_required():
        return False
    only_constraints = all(
        type(annotation).__module__ == "annotated_types" for annotation in field.metadata
    )
    return only_constraints and not (field.validation_alias or field.serialization_alias)


def _is_plain_type(hint: Any) -> bool:
    origin = get_origin(hint)
    if origin in (list, dict, Union):
        keys = get_args(hint)[:1] if origin is dict else ()
        return keys in ((), (str,), (Any,)) and all(map(_is_plain_type, get_args(hint)))
    if origin is Literal:
        return is_plain(get_args(hint))
    return hint is Any or (isinstance(hint, type) and hint in PLAIN)
