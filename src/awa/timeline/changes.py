"""Describe the changes and settings in an event with words and units instead of field names."""

from collections.abc import Callable, Mapping
from datetime import datetime
from typing import Any, Final

from awa import batch
from awa.core.units.formatting import exact_span, exact_time, quantity, rate_words

# The actions of rules that are neither a kind of operation nor a verb.
_ACTIONS: Final = {
    "fair": "share the slots fairly among {}",
    "breaker": "put a circuit breaker on {}",
}
_Phrase = Callable[[Any], str]


def _shift_words(seconds: float) -> str:
    if seconds == 0:
        return ""
    return f"{exact_span(abs(seconds))} {'later' if seconds > 0 else 'earlier'}"


_SPEC: Final[dict[str, _Phrase]] = {
    "queue": "to the queue {}".format,
    "kind": "to the kind {}".format,
    "priority": "new priority {}".format,
    "max_attempts": lambda n: f"at most {quantity(n, 'attempt')}",
    "run_at": lambda at: f"due {exact_time(datetime.fromisoformat(at))}",
    "shift_seconds": _shift_words,
    "spread_seconds": lambda s: f"spread over {exact_span(s)}",
    "max_running": lambda n: f"at most {n:,} at once",
    "rate": lambda pair: f"at most {rate_words(*pair)}",
    "cost": "counting {}".format,
    "per": "for each {}".format,
    "observe": lambda on: "only observing" if on else "",
    "failure_rate": lambda share: f"opens when {share * 100:g} % fail",
    "min_attempts": lambda n: f"after at least {quantity(n, 'attempt')}",
    "max_open_seconds": lambda s: f"open for at most {exact_span(s)}",
}
_SETTINGS: Final[dict[str, _Phrase]] = {
    "dlq_enabled": lambda on: f"it {'keeps' if on else 'no longer keeps'} dead letters",
    "enqueue_shards": lambda n: f"it has {quantity(n, 'shard')}",
    "max_rows_per_second": lambda n: f"at most {rate_words(n, 1)}" if n else "no rate limit",
    "priority": "operation priority {}".format,
    "irreversible": lambda on: "approval for operations that can't be undone" if on else "",
    "kinds": lambda kinds: f"approval for the kind {' or '.join(kinds)}" if kinds else "",
    "more_than": lambda n: "" if n is None else f"approval for more than {quantity(n)}",
    "trusted_roles": lambda roles: f"trusts the role {' and '.join(roles)}" if roles else "",
    "expiry_seconds": lambda s: f"requests expire after {exact_span(s)}",
}


def change_words(name: str, jobs: str, spec: Mapping[str, Any]) -> str:
    """Return "move jobs of the kind x (to the queue y, new priority 1)"."""
    values = {field: value for field, value in spec.items() if value is not None}
    period = values.pop("rate_period_seconds", 1)
    if "rate_limit" in values:
        values["rate"] = [values.pop("rate_limit"), period]
    phrase = batch.KINDS[name].timeline_phrase if name in batch.KINDS else _ACTIONS.get(name)
    change = phrase.format(jobs) if phrase else f"{name.replace('_', ' ')} {jobs}"
    return f"{change} ({words})" if (words := _phrases(values, _SPEC)) else change


def setting_words(values: Mapping[str, Any]) -> str:
    """Describe the new settings of a queue, an operation or the approval policy."""
    conditions = [values.get(name) for name in ("irreversible", "kinds", "more_than")]
    return (
        "no approval is needed" if conditions == [False, [], None] else _phrases(values, _SETTINGS)
    )


def _phrases(values: Mapping[str, Any], formatters: Mapping[str, _Phrase]) -> str:
    names = [
        *(name for name in formatters if name in values),
        *sorted(values.keys() - formatters.keys()),
    ]
    return ", ".join(filter(None, (_phrase(name, values[name], formatters) for name in names)))


def _phrase(name: str, value: Any, formatters: Mapping[str, _Phrase]) -> str:
    try:
        return formatters[name](value)
    except KeyError, TypeError, ValueError, OverflowError:  # from SQL, or from a newer release
        return f"{name.replace('_', ' ')} {value}"
