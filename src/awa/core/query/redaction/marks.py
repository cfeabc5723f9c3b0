"""Refuse input that has the mark of a hidden value, because somebody has copied it from a page.

The options of all commands, the bodies and forms of all routes, and all operations and rules pass
through `refuse_marks`. Otherwise a job would get the mark in the place of its secret.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any, Final

from awa.core.errors import invalid_field
from awa.core.json import loads
from awa.core.query.redaction.masking import MASKED, is_placeholder

# Stored errors contain the mark, so people may quote it and search for it.
_QUOTING: Final = frozenset({"reason", "error", "error_contains", "dlq_reason"})
# An operation or a rule passes the fields of these when it has parsed them.
_SELECTIONS: Final = frozenset({"q", "search", "words", "text", "filter", "filter_"})


def refuse_marks(fields: Mapping[str, Any]) -> None:
    """Raise ValidationError if a value is the mark, or a URL with the mark for its secret."""
    for name, value in fields.items():
        if name == "exclude" and isinstance(value, list):
            for excluded in value:
                refuse_marks(excluded if isinstance(excluded, dict) else {"excluded": excluded})
        elif name not in _QUOTING | _SELECTIONS and any(map(_is_mark, texts_in(value))):
            raise invalid_field(name, f"{MASKED} stands for a hidden value; pass the value itself")


def _is_mark(text: str) -> bool:
    if MASKED not in text:
        return False
    with suppress(ValueError):  # options and the fields of forms can contain JSON
        return any(map(is_placeholder, texts_in(loads(text))))
    return is_placeholder(text)


def texts_in(value: Any) -> Iterator[str]:
    """Yield all texts of a JSON value, without the names of fields."""
    values = [value]
    for part in values:
        if isinstance(part, str):
            yield part
        elif isinstance(part, dict | list | tuple):
            values += part.values() if isinstance(part, dict) else part
