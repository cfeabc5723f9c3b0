"""Before Python 3.12, pydantic accepts only the `TypedDict` of `typing_extensions`."""

from __future__ import annotations

import typing
from types import GenericAlias, UnionType
from typing import Annotated, Any, NotRequired, Required, Union, get_args, get_origin

import typing_extensions


def with_usable_typed_dicts(hint: Any, copies: dict[type, Any]) -> Any:
    """Return an annotation with an equal class for each TypedDict. Raises NameError."""
    if typing.is_typeddict(hint):
        return copies.get(hint) or _equal_class(hint, copies)
    origin = get_origin(hint)
    arguments = get_args(hint)
    usable = tuple(with_usable_typed_dicts(argument, copies) for argument in arguments)
    if usable == arguments:
        return hint
    if origin in (Required, NotRequired):
        return origin[usable[0]]
    if origin is Annotated:
        return origin[usable]
    return Union[usable] if origin in (Union, UnionType) else GenericAlias(origin, usable)  # noqa: UP007


def _equal_class(original: Any, copies: dict[type, Any]) -> Any:
    hints = typing.get_type_hints(original, include_extras=True)
    optional = original.__optional_keys__
    keys = {name: NotRequired[Any] if name in optional else Any for name in hints}
    # The types come afterwards, because they may refer to the class itself.
    copies[original] = equal = typing_extensions.TypedDict(original.__name__, keys)  # type: ignore[operator]
    equal.__annotations__ |= {name: with_usable_typed_dicts(hints[name], copies) for name in hints}
    return equal
