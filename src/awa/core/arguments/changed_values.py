"""Find the arguments that would reach a handler with a different value than the caller passed.

Most arguments are plain JSON values, which `is_plain` recognises quickly. Others are compared with
what a worker will read. Errors name types and parameters, but no values, which may be secret.
"""

from __future__ import annotations

import dataclasses
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import cache
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from uuid import UUID

import orjson

from awa.core import lazy
from awa.core.errors import FieldProblem, ValidationError
from awa.core.json import plain_value
from awa.core.support.objects import DICTS, FROZEN_DICTS

if TYPE_CHECKING:
    import pydantic

    from awa.core.arguments.decorators import decorators_of
    from awa.core.interpreter.containers import items_of
else:
    items_of = lazy.name("awa.core.interpreter.containers", "items_of")
    decorators_of = lazy.name("awa.core.arguments.decorators", "decorators_of")
    pydantic = lazy.module("pydantic")


# A fragment is JSON already, such as a long integer from a file.
PLAIN: Final = frozenset({str, int, float, bool, type(None), list, dict, orjson.Fragment})
_SCALARS: Final = PLAIN - {list, dict} | {bytes, UUID, Decimal, date, timedelta}
# Types as given and as read. JSON has strings for all of them, and the conversion changes values.
_LOSSY_CONVERSIONS: Final = frozenset(
    {(bytes, str), (bytearray, str), (str, bytes), (str, Decimal)}
)
_COLLECTIONS: Final[tuple[type[Any], ...]] = (*DICTS, list, tuple, set, frozenset)
_LOOKUPS: Final = ("__getitem__", "__missing__", "_fields", "move_to_end")
SECRET_MASK: Final = "**********"  # what pydantic writes instead of a secret
_DEPTH_MAX_LEVELS: Final = 300  # deeper than the JSON encoders allow

NAMED_MAX_CHANGES: Final = 10

ZONE_LOST: Final = "with a fixed offset instead of its time zone"
MODEL_DUMP: Final = 'model_dump(mode="json")'
PASS_DUMP: Final = f"for a library's model, pass its {MODEL_DUMP} and receive it as a dict"
AVOID_TABLE: Final = "a table model skips validation, so use its id, or a model without table=True"
_ANNOTATE: Final = "annotate it with its type, such as {}, or pass JSON values"


class Change(NamedTuple):
    """The change of a value at a place such as `order.lines[…]`, and how to avoid it."""

    place: str
    description: str
    remedy: str
    annotation: str = ""  # that would keep the value; it stands for `{}` in the remedy
    is_harmless: bool = False  # the value becomes mutable, or an equal value of a base class


def per_class[T](function: Callable[[type[Any]], T]) -> Callable[[type[Any]], T]:
    """Cache a function of a class. mypy doesn't accept classes as arguments of `cache`."""
    return cache(function)  # type: ignore[return-value]


def refuse_changes(owner: str, changes: Iterable[Change]) -> None:
    """Raise ValidationError if there is a change that isn't harmless."""
    refused = dict.fromkeys(change for change in changes if not change.is_harmless)
    if not refused:
        return
    place, description, remedy, annotation, _ = next(iter(refused))
    subject = f"argument {place.lstrip('.')}" if place else "the arguments"
    raise ValidationError(
        f"{subject} of {owner} would arrive {description}",
        hint=remedy.replace("{}", annotation),
        fields=[
            FieldProblem(change.place.lstrip(".") or "args", f"would arrive {change.description}")
            for change in islice(refused, NAMED_MAX_CHANGES)
        ],
    )


def with_dump_hint(remedy: str, value: object) -> str:
    """Add the remedy for a model whose class the application can't change."""
    return f"{remedy}; {PASS_DUMP}" if hasattr(type(value), "model_dump") else remedy


def is_table(kind: object) -> bool:
    """Return whether a class is a table of SQLModel, whose fields stay as JSON has them."""
    config = getattr(kind, "model_config", None)
    return isinstance(config, dict) and bool(config.get("table"))


def table_change(original: object, read: object) -> Change | None:
    """Return the first change in a field of a table model, or None."""
    return next(
        (
            change
            for change in changes(original, read)
            if change.remedy == AVOID_TABLE and not change.is_harmless
        ),
        None,
    )


def is_plain(values: Iterable[object]) -> bool:
    """Return whether the values consist of JSON's own types. Numbers as keys go unnoticed."""
    level = list(values)
    for _ in range(_DEPTH_MAX_LEVELS):
        if not PLAIN.issuperset(map(type, level)):
            return False
        if not (level := items_of(*level)):
            return True
    return False


def has_text_keys(value: object) -> bool:
    """Return whether a plain value certainly has only text keys."""
    try:
        orjson.dumps(value)
    except orjson.JSONEncodeError:
        return False
    return True


def are_equal(original: object, read: object) -> bool:
    """Compare two values, of which one may be an array without a truth value.

    A field of type `BaseModel` is read as an instance of that base class, whose comparison raises
    AttributeError.
    """
    try:
        return bool(original == read)
    except TypeError, ValueError, RuntimeError, AttributeError:
        return False


def follows_rules(moment: datetime | time) -> bool:
    """Return whether the time zone of a value is more than a fixed offset."""
    return moment.tzinfo is not None and moment.tzinfo.utcoffset(None) is None


def confusions(original: Any, read: Any) -> Iterator[tuple[str, str]]:
    """Yield the values that are read as another class or as a default, each with a hint."""
    name = type(original).__name__
    pairs: list[tuple[object, object]] = []
    if type(read) is pydantic.BaseModel:
        yield f"an empty BaseModel instead of {name}", PASS_DUMP
    elif isinstance(read, pydantic.BaseModel) or dataclasses.is_dataclass(read):
        if not isinstance(original, type(read)):
            hint = with_dump_hint("add a Literal field to each class", original)
            yield f"{type(read).__name__} instead of {name}", hint
        elif isinstance(read, pydantic.BaseModel):
            for key, field in type(read).model_fields.items():
                pair = getattr(original, key, None), getattr(read, key)
                if key in read.model_fields_set:
                    pairs.append(pair)
                elif not (field.exclude or are_equal(*pair)):
                    yield f"the default of {name}.{key}", "use one alias for reading and writing"
        else:
            keys = [declared.name for declared in dataclasses.fields(read) if declared.init]
            pairs = [(getattr(original, key), getattr(read, key)) for key in keys]
    elif (type(plain_value(original)), type(read)) in _LOSSY_CONVERSIONS:
        yield f"{type(read).__name__} instead of {name}", "annotate it with only one of these types"
    elif isinstance(original, dict) and isinstance(read, dict):
        pairs = [(original[key], read[key]) for key in original if key in read]
    elif isinstance(original, list | tuple) and isinstance(read, list | tuple):
        pairs = list(zip(original, read, strict=False))
    for pair in pairs:
        yield from confusions(*pair)


def changes(original: Any, read: Any, place: str = "") -> Iterator[Change]:
    """Yield the differences in type or value between an argument and what is read back."""
    if type(original) is not type(read):
        original = _as_base(original)
        read = plain_value(read)
    kind: Any = type(original)
    if kind is not type(read):
        yield from _of_other_type(original, read, place)
    elif kind in _SCALARS:
        if original != read:
            yield _other_value(place)
    elif isinstance(original, datetime | time) and follows_rules(original):
        remedy = "pass the time in UTC and the name of the zone separately"
        if not follows_rules(read):
            yield Change(place, ZONE_LOST, remedy)
    elif isinstance(original, datetime) and original.fold and original.tzinfo is None:
        yield Change(place, "without its fold", "pass the time in UTC")
    elif (names := _compared_fields(kind)) is not None:
        yield from _in_fields(original, read, names, place)
    elif isinstance(original, Mapping | list | tuple | deque | set | frozenset):
        yield from _in_collection(original, read, place)
    elif _is_different(original, read):
        yield _masked_secret(original, read, place) or _other_value(place)


def _of_other_type(original: Any, read: Any, place: str) -> Iterator[Change]:
    is_listed = isinstance(original, Iterator) and type(read) is list
    becomes_mutable = (type(original) is tuple and type(read) is list) or (
        type(original) in FROZEN_DICTS and type(read) is dict
    )
    if becomes_mutable or _arrives_equal(original, read):
        yield _other_type(original, read, place)._replace(is_harmless=True)
        if isinstance(read, _COLLECTIONS):
            yield from _in_collection(original, read, place)
    elif not is_listed and not (type(original) is int and type(read) is float and original == read):
        yield _masked_secret(original, read, place) or _other_type(original, read, place)


def _arrives_equal(original: Any, read: Any) -> bool:
    """Return whether a value of a subclass arrives as an equal value of its base class.

    Models and dataclasses never do, because their equality may ignore the fields of a subclass.
    The items of an ordinary collection are left to the caller, because a tuple may become a list.
    """
    base = type(read)
    if not isinstance(original, base) or _compared_fields(type(original)) is not None:
        return False
    has_own_items = base in (dict, list, tuple) and type(original).__getitem__ is base.__getitem__
    return are_equal(original, base(original) if has_own_items else read)


def _as_base(value: Any) -> Any:
    """Return a value of a subclass as its base class, unless a handler would miss something: the
    nanoseconds of a time, the names of a tuple, or another way to look up items.
    """
    kind = type(value)
    for base in _COLLECTIONS:
        if kind is not base and isinstance(value, base):
            is_alike = all(getattr(kind, n, None) is getattr(base, n, None) for n in _LOOKUPS)
            return base(value) if is_alike else value
    return plain if are_equal(value, plain := plain_value(value)) else value


def _in_fields(original: Any, read: Any, names: Iterable[str], place: str) -> Iterator[Change]:
    for name in names:
        before = getattr(original, name, None)
        after = getattr(read, name, None)
        if not (type(before) is type(after) and type(before) in _SCALARS and before == after):
            for change in changes(before, after, f"{place}.{name}"):
                yield change._replace(remedy=AVOID_TABLE) if is_table(type(original)) else change
    if isinstance(original, pydantic.BaseModel) and original.__pydantic_extra__:
        yield from named_changes(original.__pydantic_extra__, read.__pydantic_extra__, place)


def named_changes(
    original: Mapping[str, Any], read: Mapping[str, Any], place: str = ""
) -> Iterator[Change]:
    """Yield the changes of arguments that are given by name."""
    for name, value in original.items():
        if name in read:
            yield from changes(value, read[name], f"{place}.{name}")
        else:
            yield _other_value(f"{place}.{name}")


def required_exclusions(value: Any, place: str = "") -> Iterator[Change]:
    """Yield the fields that the models in a value require, but leave out of their JSON."""
    if isinstance(value, pydantic.BaseModel):
        for name, field in type(value).model_fields.items():
            if field.exclude and field.is_required():
                yield Change(
                    f"{place}.{name}",
                    "without a value, so every attempt will fail",
                    "give the field a default, or remove exclude=True",
                )
    if isinstance(value, _COLLECTIONS):
        for item in value.values() if isinstance(value, DICTS) else value:
            yield from required_exclusions(item, f"{place}[…]")
    else:
        for name in _compared_fields(type(value)) or ():
            yield from required_exclusions(getattr(value, name, None), f"{place}.{name}")


def _in_collection(original: Any, read: Any, place: str) -> Iterator[Change]:
    if is_plain([original]) and original == read and is_plain([read]):
        return
    if type(original) is type(read):
        yield from _lost_setting(original, read, place)
    if len(original) != len(read):
        yield Change(place, "without some of its items", _ANNOTATE, _annotation(original))
        return
    collection = original
    if isinstance(original, Mapping):
        yield from _in_keys(original, read, place)
        original = original.values()
        read = read.values()
    elif isinstance(original, set | frozenset):
        same = {item: item for item in read}
        read = [same.get(item, next(iter(same))) for item in original]
    inside = f"{place}[…]"
    for before, after in zip(original, read, strict=True):
        if not (type(before) is type(after) and type(before) in _SCALARS and before == after):
            for change in changes(before, after, inside):
                if change.annotation and "." not in change.place.removeprefix(inside):
                    yield change._replace(annotation=_annotation(collection, change.annotation))
                else:  # the annotation belongs to a field
                    yield change


def _in_keys(original: Mapping[Any, Any], read: Any, place: str) -> Iterator[Change]:
    if original.keys() != read.keys() or _key_types(original) != _key_types(read):
        yield Change(place, "with its keys as text", _ANNOTATE, _annotation(original))
    elif isinstance(original, OrderedDict) and list(original) != list(read):
        # The JSON encoders don't see the effect of `move_to_end`.
        yield Change(place, "with its keys in another order", "convert it with dict(…)")
    elif any(isinstance(key, datetime) for key in original):
        yield from changes(list(original), list(read), place)


def _annotation(value: Any, items: str = "") -> str:
    """Return an annotation for a value, as far as its first item shows."""
    name = type(value).__name__
    if type(value) not in _COLLECTIONS or not value:
        return name
    first = next(iter(value))
    if type(value) in DICTS:
        return f"{name}[{type(first).__name__}, {items or type(value[first]).__name__}]"
    return f"{name}[{items or type(first).__name__}{', ...' if type(value) is tuple else ''}]"


def _key_types(mapping: Mapping[Any, Any]) -> set[type]:
    return {_base_type(key) for key in mapping}


def _base_type(key: object) -> type:
    """Return the class of a key, or the one that a subclass or an enum's member is equal to."""
    if isinstance(key, Enum) and are_equal(key, key.value):
        key = key.value
    return type(plain_value(key))


def _lost_setting(original: object, read: object, place: str) -> Iterator[Change]:
    name = "maxlen" if isinstance(original, deque) else "default_factory"
    if isinstance(original, deque | defaultdict) and getattr(original, name) != getattr(
        read, name, None
    ):
        yield Change(place, f"without its {name}", "pass the items, and build it in the task")


def losses(original: Any, converted: Any, place: str = "") -> Iterator[Change]:
    """Yield what is lost when a value is converted to its annotated type.

    The conversion itself, such as from "7" to 7, is what the annotation asks for.
    """
    if original is converted:
        return
    yield from _lost_class(original, converted, place)
    if isinstance(converted, Iterator):
        if not isinstance(original, Iterator):
            yield Change(place, "as an iterator that can be read once", "annotate it as a list")
    elif isinstance(original, Mapping):
        yield from _losses_of_mapping(original, converted, place)
    elif isinstance(original, set | frozenset) and isinstance(converted, set | frozenset):
        yield from _losses_of_members(original, converted, f"{place}[…]")
    elif isinstance(original, list | tuple | deque) and hasattr(converted, "__len__"):
        if len(converted) < len(original):
            yield Change(place, "without its duplicates", "pass a set, or annotate it as a list")
        elif isinstance(converted, list | tuple | deque):
            for before, after in zip(original, converted, strict=False):
                yield from losses(before, after, f"{place}[…]")
    elif _has_lost_detail(original, converted):
        yield _other_type(original, converted, place)


def _lost_class(original: object, converted: object, place: str) -> Iterator[Change]:
    """Yield the loss of a subclass, unless the value stays equal.

    Passing `True` for an `int` counts as a conversion, not as a loss.
    """
    if type(original) is type(converted) or type(_as_base(original)) is type(
        plain_value(converted)
    ):
        yield from _lost_setting(original, converted, place)
    elif isinstance(original, type(converted)) and not isinstance(original, bool):
        is_equal = _arrives_equal(original, converted)
        yield _other_type(original, converted, place)._replace(is_harmless=is_equal)


def _losses_of_members(
    original: Iterable[Any], converted: Iterable[Any], at: str
) -> Iterator[Change]:
    if not PLAIN.issuperset(map(type, original)):
        same = {item: item for item in converted}
        for item in original:
            yield from losses(item, same.get(item, item), at)


def _has_lost_detail(original: object, converted: object) -> bool:
    return (
        isinstance(original, int | Decimal) and type(converted) is float and original != converted
    )


def _losses_of_mapping(original: Mapping[Any, Any], converted: Any, place: str) -> Iterator[Change]:
    if isinstance(converted, pydantic.BaseModel):
        computed = type(converted).model_computed_fields  # the model's own dump has them
        count = len(converted.model_fields_set) + sum(
            (field.alias or name) in original for name, field in computed.items()
        )
        is_complete = (
            len(original) <= count
            or converted.model_config.get("extra") == "ignore"
            or decorators_of(type(converted)).has_model_validators
        )
        converted = vars(converted)
    elif (names := _compared_fields(type(converted))) is not None:
        is_complete = original.keys() <= converted.__dataclass_fields__.keys()
        converted = {name: getattr(converted, name, None) for name in names}
    elif isinstance(converted, Mapping):
        is_complete = len(original) <= len(converted)
        yield from _losses_of_members(original, converted, f"{place}[key]")
    else:
        return
    if not is_complete:
        yield Change(place, "without some of its keys", "add them to its type, or remove them")
    for key, value in original.items():
        if key in converted:
            yield from losses(value, converted[key], f"{place}[…]")


@per_class
def _compared_fields(kind: type[Any]) -> tuple[str, ...] | None:
    """Return the fields of a model or dataclass, without those that it declares unimportant."""
    if issubclass(kind, pydantic.BaseModel):
        return tuple(name for name, field in kind.model_fields.items() if not field.exclude)
    if dataclasses.is_dataclass(kind):
        return tuple(
            field.name for field in dataclasses.fields(kind) if field.init or field.compare
        )
    return None


def _is_different(original: Any, read: Any) -> bool:
    """Return whether two objects of one class differ, as far as the class can tell."""
    kind: Any = type(original)
    if kind.__eq__ is object.__eq__ and not isinstance(original, Enum):
        return False
    try:
        return bool(original != read)
    except TypeError, ValueError, RuntimeError:  # arrays have no truth value
        return False


def _masked_secret(original: Any, read: Any, place: str) -> Change | None:
    """Return the change of a pydantic secret that was written as asterisks, or None."""
    if not hasattr(type(original), "get_secret_value"):
        return None
    value = read.get_secret_value() if type(read) is type(original) else read
    if not are_equal(value, SECRET_MASK.encode() if isinstance(value, bytes) else SECRET_MASK):
        return None
    remedy = "pass the name of the secret, and look it up in the task"
    return Change(place, "as asterisks instead of the secret", remedy)


def _other_type(original: object, read: object, place: str) -> Change:
    name = type(original).__name__
    other = type(read).__name__
    is_general = type(read) in PLAIN or isinstance(original, type(read))
    remedy = _ANNOTATE if is_general else f"pass it as {other}, or annotate it as {name} only"
    description = f"as {other} instead of {name}"
    return Change(place, description, with_dump_hint(remedy, original), _annotation(original))


def _other_value(place: str) -> Change:
    remedy = "use a field that is stored in full, and that reading it again doesn't change"
    return Change(place, "with another value", remedy)
