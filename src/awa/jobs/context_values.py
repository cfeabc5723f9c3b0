"""The values of a job's context, and the searches for the other jobs that have them."""

import json
from collections.abc import Iterator
from itertools import islice
from typing import Any, Final, NamedTuple

from awa.core.context import KEY as CONTEXT_KEY
from awa.core.query.listed import key_of
from awa.core.query.paths import keys_at
from awa.core.query.redaction.masking import MASKED
from awa.core.query.rule_values import one_line
from awa.core.query.searching.narrowing import narrowed

SHOWN_MAX_VALUES: Final = 50


class ContextValue(NamedTuple):
    """A value as a page shows it. `search` is None if it is hidden, or no term can express it."""

    path: str
    text: str
    search: str | None


def context_values(metadata: Any) -> list[ContextValue]:
    """Return the values of the context in a job's metadata, whose secrets are hidden already."""
    context = metadata.get(CONTEXT_KEY) if isinstance(metadata, dict) else None
    if not isinstance(context, dict):
        return []
    shown = islice(leaves(context), SHOWN_MAX_VALUES)
    return [_described(context, keys, value) for keys, value in shown]


def leaves(part: Any, keys: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], Any]]:
    """Yield the texts, numbers and booleans of a JSON value, with the keys that lead to each."""
    if isinstance(part, dict | list):
        for key, inner in part.items() if isinstance(part, dict) else enumerate(part):
            yield from leaves(inner, (*keys, str(key)))
    elif isinstance(part, str | int | float):
        yield keys, part


def _described(context: Any, keys: tuple[str, ...], value: str | float) -> ContextValue:
    path = ".".join(keys)
    text = value if isinstance(value, str) else json.dumps(value)
    if MASKED in path + text or keys_at(context, path) != keys:
        return ContextValue(path, one_line(text), None)
    compared = value if isinstance(value, bool) else key_of(value)
    return ContextValue(path, one_line(text), narrowed("", f"context:{path}", compared))
