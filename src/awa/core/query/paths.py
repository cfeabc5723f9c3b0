"""The paths to a value in a job's arguments, context or metadata, such as `context:tenant`."""

import re
from typing import Final

from awa.core.context import KEY as CONTEXT_KEY

METADATA_FIELDS: Final = {"context_in": "context", "metadata_in": "meta"}
"""The filter fields that read a value of the metadata, and their prefixes in searches and `per`."""
PATH_FIELDS: Final = {"args_in": "arg", **METADATA_FIELDS}
FIELD_OF_SOURCE: Final = {source: name for name, source in PATH_FIELDS.items()}
NOUNS: Final = {"arg": "argument", "context": "context value", "meta": "metadata value"}
INTERNAL_REFUSAL: Final = (
    "Awa's own metadata can't be searched or grouped; for a job's context, write context:NAME"
)
# These keys can repeat hidden values, and their layout isn't public. As `awa.is_internal_path`.
_INTERNAL: Final = re.compile(r"_awa_|celery\._call(\.|$)")


def is_internal(source: str, path: str) -> bool:
    """Return whether a path leads into the metadata that Awa keeps for itself."""
    return source == "meta" and _INTERNAL.match(path) is not None


def stored_path(source: str, path: object) -> str:
    """Return a path from the root of its column. As `awa.metadata_path`."""
    return f"{CONTEXT_KEY}.{path}" if source == "context" else str(path)


def path_of(per: object) -> str | None:
    """Return the stored path that a `per` or `by` names, or None if it names something else."""
    source, _, path = str(per).partition(":")
    return stored_path(source, path) if source in FIELD_OF_SOURCE else None
