"""Tell whether a path of `arg:`, `context:` or `meta:` can read a hidden value."""

from collections.abc import Mapping
from typing import Any

from awa.core.query.paths import METADATA_FIELDS, NESTED, stored_path
from awa.core.query.redaction.masking import Mask


def is_hidden_path(mask: Mask, source: str, path: object) -> bool:
    """Return whether a path leads into a hidden field, however its dots are read."""
    return any(map(mask.hides, stored_path(source, path).split(".")))


def can_read_hidden_key(mask: Mask, source: str, path: object) -> bool:
    """Return whether a path can read a hidden key such as api.key, which its nested value isn't."""
    return source in METADATA_FIELDS.values() and mask.hides(str(path))


def may_be_hidden_path(mask: Mask, source: str, path: object) -> bool:
    """Return whether a path can read a hidden value, or one that may be positional."""
    return can_read_hidden_key(mask, source, path) or mask.may_hide(stored_path(source, path))


def may_test_hidden_value(mask: Mask, source: str, condition: Mapping[str, Any]) -> bool:
    """As `may_be_hidden_path`, for a filter's `path` and `values`, which may read no flat key."""
    if NESTED in condition:
        return mask.may_hide(stored_path(source, condition.get("path")))
    return may_be_hidden_path(mask, source, condition.get("path"))
