"""The context of a request, which hooks add to the jobs that it enqueues.

The hooks apply to the whole process, because the bridges and Django insert jobs without a client.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping
from contextvars import ContextVar
from typing import Any, Final, TypeAlias, TypeVar, cast

from awa.core.errors import invalid_field

KEY: Final = "_awa_context"  # in a job's metadata

EnqueueHook: TypeAlias = Callable[[], Mapping[str, Any] | None]
H = TypeVar("H", bound=EnqueueHook)
T = TypeVar("T")

hooks: Final[list[EnqueueHook]] = []
_fixed: Final[ContextVar[Mapping[str, Any] | None]] = ContextVar("awa_context", default=None)
# The replay that is running the body of a workflow. None inside an inline step.
CURRENT_REPLAY: Final[ContextVar[Any]] = ContextVar("awa_replay", default=None)


def before_enqueue(hook: H) -> H:
    """Register a hook that attaches context, such as a request ID, to every new job.

    The hook applies to all jobs that this process enqueues. Handlers read the values from
    `job.context`.

    Args:
        hook: A synchronous function without parameters that returns a dict or None. It runs in the
            caller's thread. If it raises an exception, nothing is enqueued.

    Returns:
        The hook, so that this function works as a decorator.

    Raises:
        ValidationError: If the hook is async or isn't callable.
    """
    if inspect.iscoroutinefunction(hook) or not callable(cast("object", hook)):
        raise invalid_field("hook", f"expected a synchronous function, got {hook!r}")
    if hook not in hooks:
        hooks.append(hook)
    return hook


def current() -> Mapping[str, Any]:
    """Return the context for a new job. Raises ValidationError, and the errors of hooks."""
    if (fixed := _fixed.get()) is not None:
        return fixed
    context: dict[str, Any] = {}
    for hook in hooks:
        values: object = hook()
        if not isinstance(values, Mapping | None):
            name = getattr(hook, "__qualname__", "a hook")
            returned_type = type(values).__name__
            raise invalid_field(
                "context", f"{name} must return a dict or None, got {returned_type}"
            )
        context.update(values or {})
    return context


def call_with(context: Mapping[str, Any], function: Callable[..., T], /, *args: Any) -> T:
    """Call a function whose jobs get this context instead of the hooks' context."""
    token = _fixed.set(context)
    try:
        return function(*args)
    finally:
        _fixed.reset(token)


def call_from_here(function: Callable[..., T], /, *args: Any) -> T:
    """Call a function that enqueues in another thread, where hooks can't see thread-local data."""
    return call_with(current(), function, *args) if hooks else function(*args)


def refuse_in_workflow(action: str = "enqueue jobs", instead: str = "await task.run(…)") -> None:
    """Stop a workflow whose body is about to repeat what it has done in an earlier replay."""
    if (replay := CURRENT_REPLAY.get()) is not None:
        replay.allow_once(action, instead)


def is_dry_run() -> bool:
    """Return whether a workflow's body is running ahead of calls that haven't been made."""
    return (replay := CURRENT_REPLAY.get()) is not None and replay.is_dry_run
