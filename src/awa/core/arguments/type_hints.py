"""Read the annotations of a task's parameters."""

import sys
from datetime import date, datetime, timedelta
from decimal import Decimal
from inspect import Parameter
from types import FrameType, NoneType
from typing import Any, Final, Union, get_args, get_origin
from uuid import UUID

from awa.core.job import Job
from awa.core.support.annotations import unaliased, union_members

_BASIC: Final = (
    *(str, int, float, bool, bytes, NoneType, list, dict, Any, ...),
    *(UUID, Decimal, date, datetime, timedelta),
)
_JSON: Final = (str, int, bool, NoneType, list, dict, Any)


def is_untyped(parameter: Parameter) -> bool:
    """Return whether a parameter has no annotation, or one that accepts everything."""
    return parameter.annotation in (parameter.empty, Any, "Any", object, "object")


def is_basic(hint: Any) -> bool:
    """Return whether a type is one that pydantic can always store."""
    if get_origin(hint) in (list, dict, set, tuple, Union):
        return all(map(is_basic, get_args(hint)))
    return hint in _BASIC


def is_json(hint: Any) -> bool:
    """Return whether a type describes JSON values as they are parsed, without a conversion."""
    origin = get_origin(hint)
    args = get_args(hint)
    if origin is dict:
        return args[:1] == (str,) and all(map(is_json, args[1:]))
    if origin is Union:  # pydantic may choose another member for a parsed value
        return len(args) == 2 and NoneType in args and all(map(is_json, args))
    return all(map(is_json, args)) if origin is list else hint in _JSON


def is_job(hint: Any) -> bool:
    """Return whether a type is `Job`, or a union with it."""
    members = map(unaliased, union_members(hint))
    return any((get_origin(member) or member) is Job for member in members)


def locals_of_caller(module: dict[str, Any]) -> dict[str, Any]:
    """Return the local names of the function in which a task is defined."""
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame.f_globals is not module:
        frame = frame.f_back
    return {} if frame is None or frame.f_locals is module else dict(frame.f_locals)
