"""Durations that are only estimates."""

from awa.core.units.formatting import format_span


def roughly(seconds: float) -> str:
    """Return an estimate in the nearest seconds or minutes: "about 4 min", "under 1 s"."""
    if seconds < 1:
        return "under 1 s"
    return f"about {format_span(seconds if seconds < 60 else round(seconds / 60) * 60)}"
