"""The paths to a value in a job's arguments, context or metadata, such as `context:tenant`."""

import re
from typing import Any, Final

from awa.core.context import KEY as CONTEXT_KEY

METADATA_FIELDS: Final = {"context_in": "context", "metadata_in": "meta"}
"""The filter fields that read a value of the metadata, and their prefixes in searches and `per`."""
PATH_FIELDS: Final = {"args_in": "arg", **METADATA_FIELDS}
FIELD_OF_SOURCE: Final = {source: name for name, source in PATH_FIELDS.items()}
NOUNS: Final = {"arg": "argument", "context": "context value", "meta": "metadata value"}
INTERNAL_REFUSAL: Final = (
    "Awa's own metadata can't be searched or grouped; for a job's context, write context:NAME"
)
NESTED: Final = "_awa_nested"
"""Marks a condition or a `per` whose dots always mean nesting. See `access.as_permitted`."""
# These keys can repeat hidden values, and their layout isn't public. As `awa.is_internal_path`.
_INTERNAL: Final = re.compile(r"_awa_|celery\._call(\.|$)")


def is_internal(source: str, path: str) -> bool:
    """Return whether a path leads into the metadata that Awa keeps for itself."""
    return source == "meta" and _INTERNAL.match(path) is not None


def stored_path(source: str, path: object) -> str:
    """Return a path from the root of its column. As `awa.metadata_path`."""
    return f"{CONTEXT_KEY}.{path}" if source == "context" else str(path)


def keys_at(document: Any, path: str) -> tuple[str, ...] | None:
    """Return the keys of the value that a path reads in a context or in metadata, or None.

    A dot can separate two keys or be part of one. Of the readings that lead to a value other than
    null, the one with the shortest first key wins. As `awa.value_at`.
    """
    if isinstance(document, list):
        document = {str(index): item for index, item in enumerate(document)}
    if not isinstance(document, dict):
        return None
    for dot in re.finditer(r"\.", path):
        key, rest = path[: dot.start()], path[dot.end() :]
        if inner_keys := keys_at(document.get(key), rest):
            return (key, *inner_keys)
    return None if document.get(path) is None else (path,)


def each_path(value: Any) -> list[Any]:
    """Return the conditions in a field of `PATH_FIELDS`, each with a `path` and its values."""
    if value is None:
        return []
    return value if isinstance(value, list) else [value]
