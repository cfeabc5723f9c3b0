"""The mask for errors and remarks, which end up in logs even if their reader may see all."""

import os

from awa.core import logs
from awa.core.query.redaction.masking import Mask, hidden_in_output


def mask_for_logs() -> Mask:
    """Return the reader's mask, or else one with every name that this process hides anywhere."""
    if (mask := hidden_in_output.get()).names:
        return mask
    settings = {os.environ.get("AWA_MASKED_KEYS"), *logs.masked_keys}
    return Mask(frozenset(name for setting in settings for name in Mask.of(setting).names))
