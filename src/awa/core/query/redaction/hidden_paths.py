"""Tell whether a path of `arg:`, `context:` or `meta:` can read a hidden value."""

from awa.core.query.paths import METADATA_FIELDS, stored_path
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
