"""Debouncing: of many calls with the same key, only the last one runs.

A unique key lets each call replace the waiting job, and a concurrency key keeps the next job from
starting beside the running one. See docs/internals/tasks.md#debouncing.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from hashlib import sha256
from string import Formatter
from typing import Any, Final

from awa.core.arguments.signature import Signature
from awa.core.arguments.wrappers import wrapping
from awa.core.checks import check_concurrency_key, check_duration
from awa.core.errors import ValidationError, invalid_field, suggestion
from awa.core.tasks.concurrency import Concurrency, KeyOf, check_key_of, filled

WAIT_MAX_S: Final = 365 * 86_400
_WAITING: Final = ("scheduled", "available", "retryable")
_CONFLICTS: Final = {
    "unique_opts": "it sets the unique key",
    "concurrency_key": "it sets the concurrency key",
    "concurrency_limit": "it runs one job per key at a time",
    "run_at": "it decides when the job runs",
    "sequential": "it delays and replaces calls",
    "expires": "the last call has to run",
}


@dataclass(frozen=True, slots=True)
class Debounce:
    """The task option that collapses a burst of calls into one job, which runs the last call.

    Args:
        key: Identifies the calls that belong together. Pass a template that is filled from the
            arguments, or a function that receives the arguments as one object. The function can
            return None to skip debouncing.
        seconds: How long after the last call the job runs, in seconds or as a timedelta.
        max_seconds: The longest delay after the first call. Without it, a steady stream of calls
            postpones the job indefinitely.

    Raises:
        ValidationError: If the key or a duration is invalid, or `max_seconds` is less than
            `seconds`.

    Example:
        >>> @client.task(debounce=awa.Debounce("product-{product}", seconds=60, max_seconds=600))
        ... async def reindex(product: int) -> None: ...
        >>> [(await reindex.enqueue(7)).insertion for _ in range(2)]
        ['inserted', 'replaced']
    """

    key: KeyOf
    seconds: float | timedelta
    max_seconds: float | timedelta | None = None

    def __post_init__(self) -> None:
        check_key_of(self.key, "debounce.key")
        seconds, max_seconds = _times(self).values()
        if max_seconds is not None and seconds is not None and max_seconds < seconds:
            raise invalid_field(
                "debounce.max_seconds",
                f"must be at least seconds ({seconds:g}), got {max_seconds:g}",
            )


@dataclass(frozen=True, slots=True)
class Debouncing:
    """The debounce of one task. Its keys contain the kind, so that tasks don't share them."""

    kind: str
    key: KeyOf
    times: Mapping[str, float | None]

    @property
    def concurrency(self) -> Concurrency:
        """The concurrency key, from which the database derives the key of an edited job."""
        if not isinstance(self.key, str):
            return Concurrency(self.key)
        return Concurrency(f"debounce:{self.kind}:{self.key}")

    def add_keys(
        self, options: dict[str, Any], args: object, call_options: Mapping[str, Any]
    ) -> None:
        """Add the debounce keys to `options`. `call_options` are what the caller has passed."""
        _refuse_conflicts(call_options)
        key = filled(self.key, args, "debounce.key")
        if key is None:
            return
        if not isinstance(key, str):
            returned_type = type(key).__name__
            raise invalid_field(
                "debounce.key", f"must return a string or None, got {returned_type}"
            )
        name = f"debounce:{self.kind}:{key}"
        try:
            check_concurrency_key(name)
        except ValidationError:  # arguments may be long, or contain any character
            name = f"debounce:{sha256(name.encode(errors='surrogatepass')).hexdigest()}"
        options["concurrency_key"] = name
        options["unique_opts"] = {
            "key": f"{self.kind} {name}",
            "by_states": _WAITING,
            "on_conflict": "replace",
            "debounce": dict(self.times),
        }


def debouncing(
    options: Mapping[str, Any], kind: str, signature: Signature | None, *, is_workflow: bool
) -> Debouncing | None:
    """Check the debounce among the options of a task. Raises ValidationError."""
    if (debounce := options.get("debounce")) is None:
        return None
    if not isinstance(debounce, Debounce):
        raise invalid_field(
            "debounce", f"expected awa.Debounce(key=…, seconds=…), got {debounce!r}"
        )
    if is_workflow:
        raise invalid_field(
            "debounce",
            "is not an option of a workflow, because the next one would start while it waits",
            hint="debounce a task that enqueues the workflow",
        )
    _refuse_conflicts(options)
    if signature is not None and isinstance(debounce.key, str):
        parameters = wrapping(signature.function).signature.parameters
        for _, name, _, _ in Formatter().parse(debounce.key):
            if name is not None and name not in parameters:
                problem = f"{name!r} is not a parameter of {signature.name}"
                raise invalid_field("debounce.key", f"{problem}; {suggestion(name, parameters)}")
    return Debouncing(kind, debounce.key, _times(debounce))


def first_run_at(options: Mapping[str, Any], created_at: datetime) -> datetime:
    """Return when a job that was just inserted with these options is due."""
    if "unique_opts" in options and (times := options["unique_opts"].get("debounce")):
        return created_at + timedelta(seconds=times["seconds"])
    run_at: datetime = options.get("run_at", created_at)
    return run_at


def _refuse_conflicts(options: Mapping[str, Any]) -> None:
    for name, reason in _CONFLICTS.items():
        if options.get(name) is not None:
            raise invalid_field(name, f"can't be combined with debounce, because {reason}")


def _times(debounce: Debounce) -> dict[str, float | None]:
    limit = debounce.max_seconds
    return {
        "seconds": _seconds(debounce.seconds, "debounce.seconds"),
        "max_seconds": None if limit is None else _seconds(limit, "debounce.max_seconds"),
    }


def _seconds(duration: object, field: str) -> float:
    return check_duration(duration, field, WAIT_MAX_S, "seconds or a timedelta")
