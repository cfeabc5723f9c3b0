"""The context of a request, which hooks add to the jobs that it enqueues.

The hooks apply to the whole process, because the bridges and Django insert jobs without a client.
Some keys of the context say whose work a job is: its *scope*. A job stores the names of these keys,
so that the database, and a worker without the hooks, know its scope too.
"""

import inspect
from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar
from typing import Any, Final, TypeAlias, cast, overload

from awa.core.errors import invalid_field, nearest

KEY: Final = "_awa_context"  # in a job's metadata
SCOPE_KEY: Final = "_awa_scope"  # in a job's metadata: the sorted names of its scope's keys
UNSCOPED_KEY: Final = "_awa_unscoped"  # in a unique job's metadata: its key ignores the scope

EnqueueHook: TypeAlias = Callable[[], Mapping[str, Any] | None]

hooks: Final[list[EnqueueHook]] = []
_scopes: Final[dict[int, list[str] | None]] = {}  # by the `id` of each hook
_fixed: Final[ContextVar[Mapping[str, Any] | None]] = ContextVar("awa_context", default=None)
# The replay that is running the body of a workflow. None inside an inline step.
CURRENT_REPLAY: Final[ContextVar[Any]] = ContextVar("awa_replay", default=None)


@overload
def before_enqueue[H: EnqueueHook](hook: H, *, scope: Sequence[str] | None = None) -> H: ...
@overload
def before_enqueue[H: EnqueueHook](*, scope: Sequence[str] | None = None) -> Callable[[H], H]: ...
def before_enqueue[H: EnqueueHook](
    hook: H | None = None, *, scope: Sequence[str] | None = None
) -> H | Callable[[H], H]:
    """Register a hook that attaches context, such as a tenant or a request ID, to every new job.

    The hook applies to all jobs that this process enqueues. Handlers read the values from
    `job.context`.

    Args:
        hook: A synchronous function without parameters that returns a dict or None. It runs in the
            caller's thread. If it raises an exception, nothing is enqueued.
        scope: The keys of the context that say whose work a job is, such as `["tenant"]`. Unique
            and debounced jobs merge only if these values are equal, and are refused if one is
            missing or None, unless their task has `scope=[]`. Whatever a job enqueues inherits the
            values, unless a hook returns another value than None. `[]` says that there are no such
            keys. If no hook declares a scope, a unique or debounced job with a context is refused.

    Returns:
        The hook, so that this function works as a decorator, with or without parentheses.

    Raises:
        ValidationError: If the hook is async or isn't callable, or `scope` isn't a list of keys.
    """
    if scope is not None and not (
        isinstance(scope, list | tuple) and all(isinstance(key, str) and key for key in scope)
    ):
        raise invalid_field("scope", f'expected a list of keys such as ["tenant"], got {scope!r}')
    if hook is None:
        return lambda decorated: before_enqueue(decorated, scope=scope)
    if inspect.iscoroutinefunction(hook) or not callable(cast("object", hook)):
        raise invalid_field("hook", f"expected a synchronous function, got {hook!r}")
    if hook not in hooks:
        hooks.append(hook)
        _scopes[id(hook)] = None
    if scope is not None:
        _scopes[id(hooks[hooks.index(hook)])] = list(scope)
    return hook


def declared_scope() -> list[str] | None:
    """Return the keys of the scope that this process declares. None if no hook declares one."""
    return _joined(*(_scopes.get(id(hook)) for hook in hooks))


def _joined(*scopes: object) -> list[str] | None:
    """Return the keys of all these scopes. Any program can write metadata."""
    declared = [scope for scope in scopes if isinstance(scope, list)]
    if not declared:
        return None
    return sorted({key for scope in declared for key in scope if isinstance(key, str)})


def _context_in(metadata: Mapping[str, Any]) -> Mapping[str, Any]:
    values = metadata.get(KEY)
    return values if isinstance(values, Mapping) else {}


def with_scope(
    metadata: Mapping[str, Any], parent: Mapping[str, Any], *, whole_context: bool = False
) -> Mapping[str, Any]:
    """Add the scope to a new job's metadata, with the values that it inherits.

    `parent` is the metadata of the job that enqueues it, or empty. Returns `metadata` itself if
    there is nothing to add.
    """
    own, inherited = _context_in(metadata), _context_in(parent)
    if not own and not inherited:
        return metadata
    keys = _joined(declared_scope(), parent.get(SCOPE_KEY), metadata.get(SCOPE_KEY))
    values = dict(own)
    for key in inherited if whole_context else keys or ():
        # Outside a request, a hook usually returns None for its keys.
        if values.get(key) is None and key in inherited:
            values[key] = inherited[key]
    if not values:
        return metadata
    return {**metadata, KEY: values} | ({} if keys is None else {SCOPE_KEY: keys})


def only_scope(metadata: Mapping[str, Any]) -> dict[str, Any]:
    """Return a job's metadata without the values of the context that lie outside its scope."""
    keys, context = metadata.get(SCOPE_KEY, ()), _context_in(metadata)
    values = {key: context[key] for key in keys if context.get(key) is not None}
    others = {name: value for name, value in metadata.items() if name not in (KEY, SCOPE_KEY)}
    return others | {KEY: values, SCOPE_KEY: keys} if values else others


def require_scope(metadata: Mapping[str, Any]) -> None:
    """Raise ValidationError if a unique job has a context, but no scope says whose work it is."""
    given = _given_keys(metadata)
    if given and _joined(metadata.get(SCOPE_KEY)) is None and UNSCOPED_KEY not in metadata:
        example = given[0] if len(given) == 1 else "tenant"
        raise invalid_field(
            "scope",
            f"a unique or debounced job has the context keys {given}, but no scope says which of "
            "them identify whose work it is, so the calls of two tenants could become one job",
            hint=f'write @awa.before_enqueue(scope=["{example}"]) with the keys that identify the '
            "tenant, or @awa.before_enqueue(scope=[]) if none does",
        )


def require_scope_values(metadata: Mapping[str, Any]) -> None:
    """Raise ValidationError if the unique key of a job depends on a value that its context lacks.

    The call may have lost its tenant, or may name the same work as a tenant's call.
    """
    given = _given_keys(metadata)
    keys = _joined(declared_scope(), metadata.get(SCOPE_KEY)) or []
    missing = next((key for key in keys if key not in given), None)
    if missing is None or UNSCOPED_KEY in metadata:
        return
    problem = f"unique and debounce keys are compared within one {missing!r}, but the context has"
    others = [key for key in given if key not in keys]
    if missing not in _context_in(metadata) and (similar := nearest(missing, others)):
        problem += f" only {similar!r}"
    else:
        problem += " none"
    raise invalid_field(
        "scope",
        problem,
        hint=f"set {missing!r} for this call (a new thread needs contextvars.copy_context, and "
        "`awa enqueue` needs --context), or write @client.task(scope=[]) for work that belongs to "
        "nobody or that its arguments identify",
    )


def _given_keys(metadata: Mapping[str, Any]) -> list[str]:
    return [key for key, value in _context_in(metadata).items() if value is not None]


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


def call_with[T](context: Mapping[str, Any], function: Callable[..., T], /, *args: Any) -> T:
    """Call a function whose jobs get this context instead of the hooks' context."""
    token = _fixed.set(context)
    try:
        return function(*args)
    finally:
        _fixed.reset(token)


def call_from_here[T](function: Callable[..., T], /, *args: Any) -> T:
    """Call a function that enqueues in another thread, where hooks can't see thread-local data."""
    return call_with(current(), function, *args) if hooks else function(*args)


def refuse_in_workflow(action: str = "enqueue jobs", instead: str = "await task.run(…)") -> None:
    """Stop a workflow whose body is about to repeat what it has done in an earlier replay."""
    if (replay := CURRENT_REPLAY.get()) is not None:
        replay.allow_once(action, instead)


def is_dry_run() -> bool:
    """Return whether a workflow's body is running ahead of calls that haven't been made."""
    return (replay := CURRENT_REPLAY.get()) is not None and replay.is_dry_run
