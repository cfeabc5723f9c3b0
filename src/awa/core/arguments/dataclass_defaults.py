"""Find the defaults that the dataclasses in a type fill in; see core/filled_defaults.py.

They depend only on the type, so all jobs of a list share them.
"""

import dataclasses
from collections import defaultdict
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, Final

from pydantic_core import to_jsonable_python

from awa.core.arguments.factories import is_computed
from awa.core.arguments.known_keys import KnownKeys, Path
from awa.core.filled_defaults import Filled, checksum

# A type may contain itself. A job waits for a default that is beyond these limits.
DEPTH_MAX_LEVELS: Final = 8
LEVEL_MAX_PARTS: Final = 1_000
RECORDED_MAX_DEFAULTS: Final = 200


def dataclass_defaults(known: KnownKeys) -> Filled:
    """Return the checksum of each default, by its path."""
    filled: Filled = {}
    level: list[tuple[Path, Any]] = [((), known.schema)]
    for _ in range(DEPTH_MAX_LEVELS):
        parts = [(path, part) for path, schema in level for part in known.parts_of(schema)]
        checksums = defaultdict(set)
        for path, part in parts:
            recorded = _default_checksum(part.schema) if part.is_of_dataclass else None
            checksums[".".join((*path, part.key))].add(recorded)
        for name, (recorded, *others) in checksums.items():
            if recorded is not None and not others:  # the members of a union may disagree
                filled[name] = recorded
        if len(parts) > LEVEL_MAX_PARTS or len(filled) > RECORDED_MAX_DEFAULTS:
            break
        level = [((*path, part.key), part.schema) for path, part in parts]
    return filled


def _default_checksum(schema: Any) -> int | None:
    """Return the checksum of a field's default, or None unless it is always the same."""
    if "default" in schema:
        default = schema["default"]
    elif (factory := schema.get("default_factory")) and _is_constant(factory):
        default = factory()
    else:
        return None
    try:
        return checksum(to_jsonable_python(default, by_alias=True, bytes_mode="base64"))
    except ValueError:  # it has no JSON form, so no job stores it
        return None


def _is_constant(factory: Callable[..., Any]) -> bool:
    """Return whether a factory is like `list`, or is a dataclass with only constant defaults."""
    if not dataclasses.is_dataclass(factory):
        return not is_computed(SimpleNamespace(default_factory=factory))
    return not hasattr(factory, "__post_init__") and all(
        field.default is not dataclasses.MISSING
        if field.default_factory is dataclasses.MISSING
        else _is_constant(field.default_factory)
        for field in dataclasses.fields(factory)
    )
