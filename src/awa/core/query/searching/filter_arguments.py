"""Write a filter as the arguments of a command, without importing the command line."""

import json
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

from awa.core.command import Command
from awa.core.errors import ValidationError
from awa.core.query.redaction.masking import NO_MASK, hiding_from_filters
from awa.core.query.searching import search, search_text


def bulk_command(name: str, job_filter: Mapping[str, Any], *options: str) -> Command:
    """Return the command of `awa bulk` that changes the jobs of a filter."""
    return Command.of("bulk", name, *search_words(job_filter), *options)


def search_words(selection: Mapping[str, Any] | str) -> list[str]:
    """Return the search for a filter, or `--filter` if no search can express it."""
    if isinstance(selection, str):
        return ["--filter", selection]
    if (text := search_for(selection)) is not None:
        return [text] if text else []
    return ["--filter", json.dumps(selection, ensure_ascii=False, separators=(",", ":"))]


def search_for(job_filter: Mapping[str, Any]) -> str | None:
    """Return the search that means exactly this filter, or None if there is none."""
    # The search is for a command or a program, which may read more than the caller.
    with suppress(ValidationError), hiding_from_filters(NO_MASK):
        text = search_text.write(job_filter)
        if search.parse(text, now=datetime.now(UTC)).filter.to_json() == job_filter:
            return text
    return None
