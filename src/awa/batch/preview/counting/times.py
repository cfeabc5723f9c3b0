"""When the jobs of a preview are due or have ended, before and after the change."""

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime, timedelta
from typing import Final

from awa.batch.rows import Period, Times
from awa.core.db.run import Row
from awa.core.units.formatting import UNIT_S, exact_span, format_span

ENDED: Final = "ended"
_WORDS: Final = {
    "running": "running",
    "now": "now",
    "later": "in {}",
    "waiting": "jobs when their waits end",
    ENDED: "({} ago)",
}


def of_groups(groups: Sequence[Row]) -> Times:
    """Return the times of the rows of `counting/groups`."""
    return {
        "before": _merged(_period(group, "") for group in groups),
        "after": _merged(_period(group, "new_") for group in groups if group["new_timing"]),
    }


def added_up(parts: Sequence[Times]) -> Times:
    """Return the times of several databases."""
    return {
        "before": _merged(period for part in parts for period in part["before"]),
        "after": _merged(period for part in parts for period in part["after"]),
    }


def _period(group: Row, prefix: str) -> Period:
    when = group[f"{prefix}timing"]
    has_times = when in ("later", ENDED)
    return {
        "when": when,
        "jobs": group["jobs"],
        "first_at": group[f"{prefix}first_at"] if has_times else None,
        "last_at": group[f"{prefix}last_at"] if has_times else None,
    }


def _merged(periods: Iterable[Period]) -> list[Period]:
    by_timing: dict[str, list[Period]] = {when: [] for when in _WORDS}
    for period in periods:
        by_timing[period["when"]].append(period)
    return [
        {
            "when": when,
            "jobs": sum(part["jobs"] for part in parts),
            "first_at": min(filter(None, (part["first_at"] for part in parts)), default=None),
            "last_at": max(filter(None, (part["last_at"] for part in parts)), default=None),
        }
        for when, parts in by_timing.items()
        if parts
    ]


def in_words(periods: Iterable[Period], spread_s: float | None = None) -> str:
    """Return "1,955 now, 45 in 7 d to 90 d", or for ended jobs "12 (5 min to 2 h ago)".

    A period that is the operator's `spread_s` from now isn't rounded.
    """
    return ", ".join(f"{period['jobs']:,} {_when(period, spread_s)}" for period in periods)


def _when(period: Period, spread_s: float | None) -> str:
    if period["when"] == "waiting" and period["jobs"] == 1:
        return "job when its wait ends"
    first = period["first_at"]
    last = period["last_at"]
    if first is None or last is None:
        return _WORDS[period["when"]]
    if first - timedelta(seconds=1) <= datetime.now(UTC) < last and period["when"] != ENDED:
        if spread_s and last - first == timedelta(seconds=spread_s):
            return f"within {exact_span(spread_s)}"
        return f"within {_span(max(1, _distance_s(last)))}"
    spans = dict.fromkeys(map(_span, sorted(map(_distance_s, (first, last)))))
    return _WORDS[period["when"]].format(" to ".join(spans))


def due_in_words(moment: datetime) -> str:
    """Return "now" or "in 7 d"."""
    return f"in {_span(_distance_s(moment))}" if moment > datetime.now(UTC) else "now"


def _distance_s(moment: datetime) -> float:
    return abs((moment - datetime.now(UTC)).total_seconds())


def _span(seconds: float) -> str:
    """Round instead of cutting off, so that a moment less than 90 days isn't 89 days."""
    if seconds > 10 * UNIT_S["d"]:
        step_s = UNIT_S["d"]
    elif seconds > 10 * UNIT_S["h"]:
        step_s = UNIT_S["h"]
    elif seconds > UNIT_S["min"]:
        step_s = UNIT_S["min"]
    else:
        step_s = 1
    return format_span(round(seconds / step_s) * step_s)
