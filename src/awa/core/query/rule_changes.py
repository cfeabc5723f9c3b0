"""Describe the change of a rule, for its history and the timeline."""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Final

from awa.core.units.formatting import exact_time, rate_words

_NAMES: Final = {"max_running": "running jobs"}


def rule_change_words(changes: Mapping[str, Sequence[Any]] | None) -> str:
    """Return "rate from 5/min to 2/s", for pairs of an old and a new `spec` and `expires_at`."""
    old, new = (_values({name: pair[i] for name, pair in (changes or {}).items()}) for i in (0, 1))
    return ", ".join(
        f"{_NAMES.get(name, name.replace('_', ' '))} from {old.get(name, 'none')} "
        f"to {new.get(name, 'none')}"
        for name in old | new
        if old.get(name) != new.get(name)
    )


def _values(rule: Mapping[str, Any]) -> dict[str, Any]:
    spec = rule.get("spec") or {}
    values = {name: value for name, value in spec.items() if value is not None}
    period_s = values.pop("rate_period_seconds", 1)
    if "rate_limit" in values:
        values["rate"] = rate_words(values.pop("rate_limit"), period_s)
    values["observing"] = "on" if values.pop("observe", False) else "off"
    return values | {"expiry": _expiry(rule.get("expires_at"))}


def _expiry(text: str | None) -> str:
    try:
        return exact_time(datetime.fromisoformat(text)) if text else "never"
    except ValueError, OverflowError:  # SQL can store times that Python can't
        return str(text)
