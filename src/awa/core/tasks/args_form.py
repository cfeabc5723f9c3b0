"""Describe what a task adds to the arguments of a call, for the SQL that computes unique keys.

Workers do this for all their tasks when they start, so plain defaults must not load pydantic.
"""

from __future__ import annotations

import dataclasses
import inspect
import json
import re
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final

from awa.core import lazy
from awa.core.arguments.payload import encode
from awa.core.arguments.wrappers import VARIADIC
from awa.core.errors import ValidationError
from awa.core.json import has_nul
from awa.core.support.annotations import signature_of, unaliased, union_members
from awa.core.tasks.task import Task

if TYPE_CHECKING:
    from pydantic_core import to_jsonable_python
else:
    to_jsonable_python = lazy.name("pydantic_core", "to_jsonable_python")

_REQUIRED: Final = inspect.Parameter.empty
_PLAIN: Final = (type(None), bool, int, float, str)
# Other factories, such as uuid4, may return a new value for each call.
_CONSTANT_FACTORIES: Final = (list, dict, tuple, set, frozenset)
# An annotation is text if it is quoted, or if its module defers annotations.
_FLOAT: Final = re.compile(r"float( \| None)?|None \| float|(typing\.)?Optional\[float\]")


def args_form(task: Task[Any], *, is_utf8: bool) -> dict[str, Any] | None:
    """Return the defaults of a task and the names of its floats, or None if it has neither.

    Defaults that the database can't store are left out. `is_utf8` describes its encoding.
    """
    defaults = {}
    floats = []
    for name, annotation, default in _fields(task):
        if _is_float(annotation):
            floats.append(name)
        if default is _REQUIRED:
            continue
        try:
            stored = _stored(task, default)
            text = json.dumps(stored, ensure_ascii=False, allow_nan=False).encode()
        except TypeError, ValueError, ValidationError:  # such as a sentinel, which no job stores
            continue
        if not has_nul(text) and (is_utf8 or text.isascii()):
            defaults[name] = stored
    return {"defaults": defaults, "floats": floats} if defaults or floats else None


def _fields(task: Task[Any]) -> Iterator[tuple[str, Any, Any]]:
    """Yield the stored name, the annotation and the default of each argument."""
    if task.signature is not None:
        for name, parameter in signature_of(task.function).parameters.items():
            if parameter.kind not in VARIADIC:
                yield name, parameter.annotation, parameter.default
    elif dataclasses.is_dataclass(task.args_type):
        for field in dataclasses.fields(task.args_type):
            default = _REQUIRED if field.default is dataclasses.MISSING else field.default
            yield field.name, field.type, _made_by(field.default_factory, default)
    else:
        for name, info in getattr(task.args_type, "model_fields", {}).items():
            default = _REQUIRED if info.is_required() or info.default_factory else info.default
            stored_name = info.serialization_alias or name
            yield stored_name, info.annotation, _made_by(info.default_factory, default)


def _is_float(annotation: Any) -> bool:
    members = list(map(unaliased, union_members(annotation)))
    is_float = float in members and all(member in (float, type(None)) for member in members)
    return is_float or bool(_FLOAT.fullmatch(str(annotation)))


def _made_by(factory: Any, otherwise: Any) -> Any:
    return factory() if factory in _CONSTANT_FACTORIES else otherwise


def _stored(task: Task[Any], default: Any) -> Any:
    """Return a default as the JSON value that a job has for it."""
    if type(default) in _PLAIN:
        return default
    if task.signature is None and dataclasses.is_dataclass(task.args_type):
        return json.loads(encode({"value": default}))["value"]
    if isinstance(default, Iterator):
        raise TypeError("converting an iterator would exhaust it")
    return to_jsonable_python(default, bytes_mode="base64")
