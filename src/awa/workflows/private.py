"""Carry the private attributes of pydantic's models, which JSON leaves out, to later replays.

Only those are recorded that a replay wouldn't have anyway. One without a JSON form, such as a
connection, is left as the model sets it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping
from typing import Any, Final, TypeAlias

from awa.core.arguments.details import fields_of, is_model, restore
from awa.core.job import Job
from awa.workflows.typed import build, typed_if_exact, untyped

# By the path of the model and the attribute's name.
Private: TypeAlias = dict[tuple[str, ...], Any]

_SCALARS: Final = frozenset({str, int, float, bool, bytes, type(None)})


def private_of(value: object) -> Private:
    """Return the private attributes of all models in a value, as they would be stored."""
    return {
        (*path, name): _stored(member)
        for path, attributes in _attributes(value, (), ())
        for name, member in attributes.items()
    }


def differences(value: object, others: Private) -> list[Any]:
    """Return the private attributes of a value that differ from these, for `put_private`."""
    own = private_of(value).items()
    return [[place, typed] for place, typed in own if typed not in (None, others.get(place))]


def put_private(value: object, recorded: list[Any] | None) -> None:
    """Give the models in a value their recorded private attributes. Raises ValueError."""
    models = dict(_attributes(value, (), ())) if recorded else {}
    for (*path, name), typed in recorded or ():
        attributes = models.get(tuple(path))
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
) -> Iterator[tuple[tuple[str, ...], dict[str, Any]]]:
    if id(value) in around or isinstance(value, Job):
        return
    if is_model(value) and getattr(value, "__pydantic_private__", None) is not None:
        yield path, value.__pydantic_private__
    if isinstance(value, list | tuple | deque):
        parts: Any = enumerate(value)
    else:
        parts = (value if isinstance(value, dict) else fields_of(value) or {}).items()
    for key, part in parts:
        if type(part) not in _SCALARS:
            yield from _attributes(part, (*path, str(key)), (*around, id(value)))
