"""Keep the hidden arguments of a job out of its errors, which everybody may read."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any, Final

from awa.apps.worker.attempt import Attempt, AttemptResult
from awa.core.masking import MASKED, Mask

# Shorter values occur in messages by chance.
TEXT_MIN_CHARS: Final = 6
NUMBER_MIN: Final = 10**7
VALUES_MAX_COUNT: Final = 1_000


def without_secrets(attempt: Attempt, ending: AttemptResult, mask: Mask) -> AttemptResult:
    """Return the end of an attempt with the hidden values replaced in its error."""
    if not (ending.error and mask.names):
        return ending
    try:
        args = json.loads(attempt.row.args)
    except (ValueError, RecursionError):  # then the handler hasn't received them either
        return ending
    secrets = list(dict.fromkeys(_hidden_texts([args, attempt.row.metadata], mask)))
    error = dict(ending.error)
    for secret in sorted(secrets[:VALUES_MAX_COUNT], key=len, reverse=True):
        for form in (repr(secret)[1:-1], json.dumps(secret)[1:-1], secret):
            for name in ("error", "traceback"):
                if isinstance(error.get(name), str):
                    error[name] = error[name].replace(form, MASKED)
    return ending._replace(error=error)


def _hidden_texts(document: Any, mask: Mask) -> Iterator[str]:
    parts = [(document, False)]
    for part, is_hidden in parts:
        if isinstance(part, dict):
            parts += [(one, is_hidden or mask.hides(name)) for name, one in part.items()]
        elif isinstance(part, list):
            parts += [(one, is_hidden) for one in part]
        elif is_hidden and isinstance(part, str) and len(part) >= TEXT_MIN_CHARS:
            yield part
        elif is_hidden and isinstance(part, int) and part >= NUMBER_MIN:
            yield str(part)
