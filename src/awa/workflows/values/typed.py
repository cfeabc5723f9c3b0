"""Store a value that has no annotation, together with the names of its classes."""

import dataclasses
import sys
from contextlib import suppress
from enum import Enum
from functools import lru_cache, reduce
from typing import Any, Final

import pydantic
from pydantic_core import from_json, to_json

from awa.core import lazy
from awa.core.arguments.changed_values import are_equal
from awa.core.arguments.details import Details, class_name
from awa.core.arguments.unset import Keys, without_constant_defaults
from awa.core.engine.working.results import encode_result
from awa.core.json import plain_value
from awa.core.outcome import TerminalError
from awa.workflows.values.exact import is_same
from awa.workflows.values.json_type import JsonType

CACHED_MAX_CLASSES: Final = 2_048
_COLLECTIONS: Final = {kind.__name__: kind for kind in (list, tuple, set, frozenset)}
_VALUE_MODULES: Final = ("datetime", "decimal", "uuid")


def typed_if_exact(value: object) -> Any:
    """Return the JSON value from which `untyped` builds this one, or None if there is none."""
    with suppress(TerminalError, ValueError, RecursionError):
        typed = from_json(encode_result(pairs := _typed(value)))
        with suppress(ValueError):
            if is_same(value, untyped(typed)):
                return typed
        typed = without_constant_defaults(pairs, typed)  # a pair has no room for omitted keys
        return typed if is_same(value, untyped(typed)) else None
    return None


def _typed(value: Any) -> list[Any]:
    """Return a value as a pair of the name of its class, and its content."""
    kind = type(value)
    if kind in _COLLECTIONS.values():
        return [kind.__name__, [_typed(item) for item in value]]
    if kind is dict:
        return ["dict", {str(key): _typed(item) for key, item in value.items()}]
    return [class_name(value), value]


def untyped(pair: list[Any]) -> Any:
    """Return the value of `typed_if_exact`. Raises ValueError if a class is gone."""
    name, content = pair
    if name in _COLLECTIONS:
        return _COLLECTIONS[name](map(untyped, content))
    if name == "dict":
        return {key: untyped(item) for key, item in content.items()}
    if name.startswith("builtins:"):
        return content.encode() if name == "builtins:bytes" else content
    return build(name, content)


def build(name: str, content: object, omitted: Keys | None = None) -> Any:
    """Return a JSON value as a class of data. Raises ValueError."""
    return _type_named(name).read(to_json(content), omitted)


def rebuild(original: object, content: object) -> tuple[Any, Details]:
    """Return a JSON value as the class of the given value, and the details that `build` needs."""
    plain = plain_value(original)
    name = class_name(plain if are_equal(original, plain) else original)
    omitted = _type_named(name).omitted_keys(original, to_json(content))
    details = {"class": name, "omitted": omitted} if omitted else {"class": name}
    return build(name, content, omitted), details


def _type_named(name: str) -> JsonType:
    module, _, path = name.partition(":")
    lazy.load_if_declared(module)
    kind: Any = reduce(
        lambda at, part: getattr(at, part, None), path.split("."), sys.modules.get(module)
    )
    if not isinstance(kind, type) or not (
        module in _VALUE_MODULES
        or kind in (set, frozenset)
        or issubclass(kind, Enum | pydantic.BaseModel)
        or dataclasses.is_dataclass(kind)
    ):
        raise ValueError(f"no class of data is named {path}")
    try:
        return _json_type(kind)
    except pydantic.PydanticUserError:
        raise ValueError(f"it isn't a valid {path}") from None


@lru_cache(CACHED_MAX_CLASSES)
def _json_type(kind: Any) -> JsonType:
    return JsonType(kind, kind.__qualname__)
