"""Report a second pause, which leaves the first one as it is."""

from collections.abc import Mapping
from typing import Any

from awa.core.checks import check_reason
from awa.core.query.searching.search_words import instant


def pause_words(row: Mapping[str, Any]) -> str:
    """Return who paused something, when and why."""
    reason = f": “{row['paused_reason']}”" if row.get("paused_reason") else ""
    at = f" at {instant(row['paused_at'])}" if row["paused_at"] else ""
    return f"by {row['paused_by'] or 'somebody'}{at}{reason}"


def earlier_pause(row: Mapping[str, Any]) -> str:
    """Return the warning about a queue, release or schedule that was paused already."""
    return (
        f"It was already paused {pause_words(row)}. "
        "Your pause isn't recorded, and ends with that one."
    )


def dropped_pause(row: Mapping[str, Any], paused_by: str | None, reason: str | None) -> list[str]:
    """Return that warning if a pause hasn't stored its actor or its reason."""
    given = {"paused_by": paused_by, "paused_reason": check_reason(reason)}
    is_dropped = any(value and value != row[name] for name, value in given.items())
    return [earlier_pause(row)] if is_dropped else []
