"""Tell whether a path of `arg:`, `context:` or `meta:` can read a hidden value."""

from awa.core.query.paths import METADATA_FIELDS, stored_path
from awa.core.query.redaction.masking import Mask


def is_hidden_path(mask: Mask, source: str, path: object) -> bool:
    """Return whether a path can read a value that is hidden by its name."""
    # The key api.key is hidden, although neither api nor key is.
    if source in METADATA_FIELDS.values() and mask.hides(str(path)):
        return True
    return any(map(mask.hides, stored_path(source, path).split(".")))


def may_be_hidden_path(mask: Mask, source: str, path: object) -> bool:
    """Return whether a path can read a hidden value, or one that may be positional."""
    return is_hidden_path(mask, source, path) or mask.may_hide(stored_path(source, path))
