"""What handlers return to decide how an attempt ends, and the exception for final failures.

`RetryAfter`, `Snooze` and `Cancel` can also be raised. Any other value completes the job and is its
result. Any other exception except `TerminalError` is retried after the task's `backoff`.
"""

import inspect
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import Any, Final, TypeAlias
from uuid import UUID

from awa.core.errors import invalid_field
from awa.core.json import bounded
from awa.core.support.annotations import signature_of

DELAY_MAX_S: Final = 10 * 365 * 24 * 3600.0
PROGRESS_MESSAGE_MAX_CHARS: Final = 2_000

Delay: TypeAlias = float | timedelta
# Receives the number of the failed attempt, from 1, and its exception. None is the default delay.
DelayOf: TypeAlias = Callable[[int, Any], Delay | None]
Backoff: TypeAlias = Delay | Sequence[Delay] | DelayOf


class Decision(Exception):
    """An outcome that can be returned or raised.

    The public classes only inherit from frozen dataclasses. If they were frozen themselves,
    `contextlib` couldn't set their traceback.
    """

    def __reduce__(self) -> tuple[Any, ...]:
        return _restore, (type(self), self.args, vars(self))


def _restore(kind: type[Decision], args: tuple[Any, ...], state: dict[str, Any]) -> Decision:
    decision = kind.__new__(kind, *args)
    vars(decision).update(state)
    return decision


@dataclass(frozen=True, init=False)
class _Delay(Decision):
    seconds: float

    def __init__(self, seconds: float | timedelta) -> None:
        object.__setattr__(self, "seconds", _checked_delay(seconds))


@dataclass(frozen=True)
class _Reason(Decision):
    reason: str = ""


class RetryAfter(_Delay):
    """Return or raise this in a handler to retry the job after a delay.

    The attempt counts towards `max_attempts`. Use `Snooze` if it shouldn't count.

    Args:
        seconds: The delay, in seconds or as a timedelta.

    Raises:
        ValidationError: If the delay is negative or longer than ten years.

    Example:
        >>> @client.task
        ... async def call_provider() -> None:
        ...     raise awa.RetryAfter(30)
        >>> ran = await awa.testing.run_job(client, call_provider.draft())
        >>> ran.outcome
        'retried'
    """


class Snooze(_Delay):
    """Return or raise this in a handler to run the job again later, without using up an attempt.

    Args:
        seconds: The delay, in seconds or as a timedelta.

    Raises:
        ValidationError: If the delay is negative or longer than ten years.
    """


class Cancel(_Reason):
    """Return or raise this in a handler to cancel the job.

    Args:
        reason: An explanation, which is stored with the job.
    """


@dataclass(frozen=True, slots=True)
class WaitForCallback:
    """Return this from a handler to free its worker slot until another system responds.

    Args:
        token: The token that `job.register_callback` returned in this attempt.
    """

    token: str | UUID


class TerminalError(Exception):
    """Raise this in a handler to fail the job without further attempts.

    Use it, or a subclass, for errors that a retry can't fix, such as an invalid address.

    Args:
        *args: The error message, as for any exception. It is stored in the job's errors.
    """


Outcome: TypeAlias = RetryAfter | Snooze | Cancel | WaitForCallback


def decision_in(result: object) -> Decision | None:
    """Return the decision that a handler has returned or raised, or None.

    A `TaskGroup` wraps it in a group. The first decision counts, unless the group has an error.
    """
    return _first_if_all(Decision, result)


def terminal_error_in(problem: object) -> TerminalError | None:
    """Return a TerminalError, or the first one of a group that has no other errors, or None."""
    return _first_if_all(TerminalError, problem)


def _first_if_all[E](kind: type[E], result: object) -> E | None:
    waiting = [result]
    first = None
    while waiting:
        if isinstance(part := waiting.pop(), ExceptionGroup):
            waiting += part.exceptions
        elif isinstance(part, kind):
            first = part
        else:
            return None
    return first


def checked_progress(percent: object, message: object) -> dict[str, Any]:
    """Return the progress as it is stored. One heartbeat saves the progress of all attempts, so the
    value must always be storable. A number outside of 0 to 100 isn't worth failing the job.
    """
    if isinstance(percent, bool) or not isinstance(percent, int | float):
        raise invalid_field("percent", f"expected a number, got {percent!r}")
    if not 0 <= percent <= 100:
        percent = 100 if percent > 100 else 0  # 0 also for NaN
    if message is not None and not isinstance(message, str):
        raise invalid_field("message", f"expected a string, got {type(message).__name__}")
    storable = None if message is None else bounded(message, PROGRESS_MESSAGE_MAX_CHARS)
    return {"percent": percent, "message": storable}


def _checked_delay(delay: float | timedelta) -> float:
    seconds = delay.total_seconds() if isinstance(delay, timedelta) else delay
    try:
        is_valid = 0.0 <= seconds <= DELAY_MAX_S  # false for NaN
    except TypeError:
        raise invalid_field(
            "seconds", f"RetryAfter and Snooze take seconds or a timedelta, got {delay!r}"
        ) from None
    if not is_valid:
        raise invalid_field("seconds", f"must be between 0 and {DELAY_MAX_S:.0f}, got {seconds}")
    return seconds


def check_backoff(backoff: object, *, field: str = "backoff") -> DelayOf | None:
    """Return any form of the option `backoff` as a function. Raises ValidationError."""
    if backoff is None:
        return None
    if callable(backoff):
        if inspect.iscoroutinefunction(backoff) or not _takes_two_arguments(backoff):
            raise invalid_field(field, f"expected `def name(attempt, error)`, got {backoff!r}")
        return backoff
    delays = backoff if isinstance(backoff, list | tuple | range) else [backoff]
    if not delays:
        raise invalid_field(field, "needs at least one delay")
    return partial(_listed_delay, [delay_seconds(delay, field=field) for delay in delays])


def delay_seconds(delay: object, *, field: str = "backoff") -> float:
    """Return a delay in seconds. Raises ValidationError."""
    seconds = delay.total_seconds() if isinstance(delay, timedelta) else delay
    if isinstance(seconds, bool) or not isinstance(seconds, int | float):
        raise invalid_field(field, f"expected a delay in seconds or as a timedelta, got {delay!r}")
    if not 0 <= seconds <= DELAY_MAX_S:
        raise invalid_field(field, f"must be between 0 and {DELAY_MAX_S:.0f} s, got {seconds}")
    return float(seconds)


def _takes_two_arguments(function: Callable[..., object]) -> bool:
    try:
        signature_of(function, follow_wrapped=False).bind(1, None)
    except TypeError, ValueError:
        return False
    return True


def _listed_delay(delays_s: Sequence[float], attempt: int, error: BaseException) -> float:
    return delays_s[min(attempt, len(delays_s)) - 1]
