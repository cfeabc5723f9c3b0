"""Store the TerminalError of a step with its attributes, and build it again."""

from __future__ import annotations

import dataclasses
import sys
from contextlib import suppress
from enum import Enum
from functools import partial, reduce
from typing import Any, Final, NoReturn

import pydantic
from pydantic_core import from_json, to_json

from awa.core.context import CURRENT_REPLAY
from awa.core.engine.results import encode_result
from awa.core.errors import text_of
from awa.core.json import bounded
from awa.core.outcome import TerminalError
from awa.workflows.errors import WorkflowError
from awa.workflows.exact import is_same
from awa.workflows.replay import RETRY_HINT
from awa.workflows.unreached import Unavailable
from awa.workflows.values import reader_of

ERROR_MAX_CHARS: Final = 4_000
_COLLECTIONS: Final = {kind.__name__: kind for kind in (list, tuple, set, frozenset)}
_VALUE_MODULES: Final = ("datetime", "decimal", "uuid")


def write_error(error: TerminalError) -> bytes:
    """Return an error as JSON. `attributes` are plain values, `typed` the others, and `lost` the
    names of those that can't be stored.
    """
    kind, text = type(error), bounded(text_of(error), ERROR_MAX_CHARS)
    stored: dict[str, Any] = {"kind": kind.__qualname__, "module": kind.__module__, "error": text}
    stored |= {"attributes": {}, "typed": {}, "lost": []}
    slots = [name for base in kind.__mro__ for name in getattr(base, "__slots__", ())]
    held = {name: getattr(error, name) for name in slots if hasattr(error, name)} | vars(error)
    for name, value in (held | ({} if error.args == (text,) else {"args": error.args})).items():
        if _comes_back(value, from_json):
            stored["attributes"][name] = value
        elif (typed := _typed_if_exact(value)) is not None:
            stored["typed"][name] = typed
        elif name not in ("args", "__weakref__"):
            stored["lost"].append(name)
    return to_json(stored)


def _comes_back(value: object, read: Any) -> bool:
    try:
        return is_same(value, read(encode_result(value)))
    except TerminalError:
        return False


def _typed_if_exact(value: object) -> object:
    with suppress(TerminalError, ValueError, RecursionError):
        typed = from_json(encode_result(_typed(value)))
        return typed if is_same(value, _untyped(typed)) else None
    return None


def _typed(value: Any) -> list[Any]:
    """Return a value as a pair of the name of its class, and its content."""
    kind = type(value)
    if kind in _COLLECTIONS.values():
        return [kind.__name__, [_typed(item) for item in value]]
    if kind is dict:
        return ["dict", {str(key): _typed(item) for key, item in value.items()}]
    return [f"{kind.__module__}:{kind.__qualname__}", value]


def _untyped(pair: list[Any]) -> Any:
    name, content = pair
    if name in _COLLECTIONS:
        return _COLLECTIONS[name](map(_untyped, content))
    if name == "dict":
        return {key: _untyped(item) for key, item in content.items()}
    module, _, path = name.partition(":")
    if module == "builtins":
        return content.encode() if path == "bytes" else content
    # Nothing is imported, and only classes of data are built.
    kind: Any = reduce(
        lambda at, part: getattr(at, part, None), path.split("."), sys.modules.get(module)
    )
    if not isinstance(kind, type) or not (
        module in _VALUE_MODULES
        or issubclass(kind, Enum | pydantic.BaseModel)
        or dataclasses.is_dataclass(kind)
    ):
        raise ValueError(f"no class of data is named {path}")
    return reader_of(kind).read(to_json(content))


def read_error(text: str | bytes, step: str) -> TerminalError:
    """Return the error that `write_error` has written. Raises ValueError if a class is gone."""
    stored = from_json(text)
    kinds = [TerminalError]
    for kind in kinds:
        kinds += kind.__subclasses__()
    named = [kind for kind in kinds if kind.__qualname__ == stored["kind"]]
    if not named:
        raise ValueError(f"no TerminalError is named {stored['kind']}")
    kind = max(reversed(named), key=lambda one: one.__module__ == stored["module"])
    error = kind.__new__(kind, stored["error"])
    attributes = stored["attributes"]
    attributes |= {name: _untyped(pair) for name, pair in stored.get("typed", {}).items()}
    for name in stored.get("lost", ()):
        attributes[name] = Unavailable(partial(_refuse_lost, step, name))
    for name, value in attributes.items():
        object.__setattr__(error, name, value)
    return error


def _refuse_lost(step: str, name: str) -> NoReturn:
    problem = WorkflowError(
        f"the attribute {name} of the error of step {step} can't be stored",
        hint=f"use JSON values, times, decimals, enums or dataclasses for it; {RETRY_HINT}",
    )
    if (replay := CURRENT_REPLAY.get()) is not None:
        replay.stop(problem)
    raise problem
