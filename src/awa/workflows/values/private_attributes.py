"""Carry the attributes that JSON leaves out to later replays: the private attributes of pydantic's
models, and the attributes of dataclasses that aren't fields.

An attribute is only recorded if a replay wouldn't recreate it. An attribute without a JSON form,
such as a connection, keeps the value that the model gives it.
"""

from collections import deque
from collections.abc import Iterator, Mapping
from typing import Any, Final, TypeAlias

from awa.core.arguments.details import fields_of, is_model, restore
from awa.core.job import Job
from awa.core.support.objects import DICTS
from awa.workflows.values.typed import build, typed_if_exact, untyped

# By the path of the model and the attribute's name.
Private: TypeAlias = dict[tuple[str, ...], Any]

_SCALARS: Final = frozenset({str, int, float, bool, bytes, type(None)})


def private_of(value: object, *, of_dataclasses: bool = True) -> Private:
    """Return these attributes of all objects in a value, as they would be stored."""
    return {
        (*path, name): _stored(member)
        for path, attributes, fields in _attributes(value, (), ())
        if of_dataclasses or fields is None
        for name, member in attributes.items()
        if name not in (fields or ())
    }


def differences(value: object, others: Private, *, of_dataclasses: bool = True) -> list[Any]:
    """Return the attributes of a value that differ from these, for `put_private`."""
    current = private_of(value, of_dataclasses=of_dataclasses).items()
    return [[place, typed] for place, typed in current if typed not in (None, others.get(place))]


def put_private(value: object, recorded: list[Any] | None) -> None:
    """Give the objects in a value their recorded attributes. Raises ValueError."""
    by_path = {path: attrs for path, attrs, _ in _attributes(value, (), ())} if recorded else {}
    for (*path, name), typed in recorded or ():
        attributes = by_path.get(tuple(path))
        if attributes is not None and (
            name not in attributes or _stored(attributes[name]) != typed
        ):
            attributes[name] = untyped(typed)


def restored(value: Any, details: Mapping[str, Any] | None) -> Any:
    """Return a value with its details, which may include private attributes."""
    value = restore(value, details, build)
    put_private(value, (details or {}).get("private"))
    return value


def _stored(member: object) -> Any:
    return None if isinstance(member, Iterator) else typed_if_exact(member)


def _attributes(
    value: Any, path: tuple[str, ...], around: tuple[int, ...]
) -> Iterator[tuple[tuple[str, ...], dict[str, Any], dict[str, Any] | None]]:
    """Yield the path of each object, its attributes, and the fields that a dataclass has there."""
    if id(value) in around or isinstance(value, Job):
        return
    if isinstance(value, list | tuple | deque):
        parts: Any = enumerate(value)
    elif isinstance(value, DICTS):
        parts = value.items()
    elif (fields := fields_of(value)) is not None:
        parts = fields.items()
        if not is_model(value):
            yield path, getattr(value, "__dict__", {}), fields
        elif getattr(value, "__pydantic_private__", None) is not None:
            yield path, value.__pydantic_private__, None
    else:
        return
    for key, part in parts:
        if type(part) not in _SCALARS:
            yield from _attributes(part, (*path, str(key)), (*around, id(value)))
