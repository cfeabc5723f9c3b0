"""Tasks connect the kinds of jobs with their handlers and argument types."""

import inspect
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from enum import StrEnum
from functools import partial
from typing import Any, ClassVar, Final, Literal, TypeAlias, TypedDict, Unpack
from uuid import UUID
from weakref import WeakSet

from awa.core.arguments.payload import check_args_type, encode, kind_of, late_decoder
from awa.core.arguments.signature import Signature, read_stored
from awa.core.arguments.wrappers import layers
from awa.core.checks import QUEUE_DEFAULT, check_duration, check_kind
from awa.core.errors import Conflict, UnknownJobKind, invalid_field, nearest, suggestion
from awa.core.job import Job
from awa.core.json import plain_value
from awa.core.options import Options, Sequential, UniqueOpts, check_options
from awa.core.outcome import Backoff, DelayOf, check_backoff
from awa.core.support.annotations import signature_of
from awa.core.tasks.concurrency import Concurrency, KeyOf, check_key_of, check_order, concurrency
from awa.core.tasks.debounce import Debounce, Debouncing, debouncing
from awa.core.tasks.origin import Origin, Portable
from awa.core.units.times import in_seconds

KEEP_MAX_S: Final = 999_999_999

# `started` is reported when a handler is about to run, all other events after the end of the
# attempt was committed. There is no event if the attempt was lost or cancelled meanwhile.


class Event(StrEnum):
    """The events for which hooks can be registered."""

    STARTED = "started"
    COMPLETED = "completed"
    RETRIED = "retried"  # failed, with another attempt to come
    FAILED = "failed"  # permanently
    CANCELLED = "cancelled"  # by its handler
    SNOOZED = "snoozed"
    WAITING = "waiting"  # for a callback
    RETURNED = "returned"  # handed back unfinished at shutdown


@dataclass(frozen=True, slots=True)
class JobEvent:
    """The argument of a hook that was registered with `client.on`.

    Attributes:
        event: What happened, such as "completed" or "failed".
        job: The job as its handler received it.
        state: The job's state after the event.
        error: The error that was stored with the job, or None.
        duration_s: How many seconds the handler ran. It is 0 for "started".
        runtime_id: The ID of the worker process.
        exception: The exception that the handler raised, or None. If the attempt reached its
            deadline, this is a `TimeoutError`.
    """

    event: Event
    job: Job[Any]
    state: str
    error: dict[str, Any] | None
    duration_s: float
    runtime_id: UUID
    exception: BaseException | None = None


Hook: TypeAlias = Callable[[JobEvent], Awaitable[None] | None]


# A function that returns the jobs to insert after a job has ended: arguments, Drafts, or nothing.
type FollowUps[A] = Callable[[Job[A]], object]

# Async handlers run on the event loop, synchronous handlers in a thread.
type Handler[A] = Callable[[Job[A]], object]

CallNext: TypeAlias = Callable[[Job[Any]], Awaitable[object]]
Middleware: TypeAlias = Callable[[Job[Any], CallNext], Awaitable[object]]
SyncMiddleware: TypeAlias = Callable[[Job[Any], Callable[[Job[Any]], object]], object]
Lifespan: TypeAlias = Callable[[], object]
ProcessContext: TypeAlias = Callable[[Job[Any]], AbstractContextManager[object]]
UnknownArgs: TypeAlias = Literal["warn", "wait"]


_FROM_CELERY = {
    "bind": "add a first parameter `job: awa.Job`",
    "default_retry_delay": "did you mean 'backoff'?",
    "max_retries": "use max_attempts, which also counts the first attempt",
    "name": "did you mean 'kind'?",
    "time_limit": "did you mean 'timeout'?",
}


class _JobDefaults(TypedDict, total=False):
    queue: str | None
    priority: int | None
    max_attempts: int | None
    tags: Sequence[str] | None
    unique_opts: UniqueOpts | None
    expires: float | timedelta | datetime | None
    sequential: Sequential | None


class TaskOptions[A](_JobDefaults, total=False):
    """The keyword arguments of `client.task`, `client.workflow` and `awa.shared_task`.

    Attributes:
        kind: The name stored with each job, by which workers find the task. It defaults to the
            function's name, or is derived from the name of the argument class.
        aliases: Former kinds whose jobs this task also runs. Use it when you rename a task.
        queue: The default queue of the jobs. Defaults to "default".
        priority: The default priority, from 1 (runs first) to 4 (runs last). Defaults to 2.
        tags: The default labels of the jobs, for searches and filters. A template such as
            "tenant:{tenant}" is filled from the arguments.
        max_attempts: How many times to try a job, including the first attempt. Defaults to the
            client's `max_attempts`, or 25.
        backoff: The delay before a retry. Pass seconds or a timedelta, a list of delays whose last
            item repeats, or a function `(attempt, error)` that returns a delay. Defaults to the
            client's `backoff`, or to exponential backoff.
        autoretry_for: Retry only these exception types and their subclasses. Any other exception
            fails the job immediately. By default, all except `awa.TerminalError` are retried.
        timeout: Seconds or a timedelta after which an attempt fails with `TimeoutError`. An async
            handler is cancelled and a process is killed, but a thread goes on until it returns.
            Defaults to the client's `task_timeout`.
        expires: When to cancel a job instead of starting it: seconds or a timedelta after it was
            enqueued, or a timezone-aware datetime.
        executor: Pass "process" to run the handler in a process pool, for CPU-bound work. The task
            must be defined when its module is imported.
        unique_opts: Which jobs count as duplicates, and what happens to them. See `awa.UniqueOpts`.
        concurrency_key: Groups jobs under a shared limit. Pass a template that is filled from the
            arguments, such as "tenant-{tenant}", or a function that receives the arguments as one
            object and returns the key.
        concurrency_limit: How many jobs with the same concurrency key may run at once. Defaults to
            1.
        sequential: Run the jobs of a concurrency key one at a time, in order. With True, a failed
            job blocks the later jobs. With "continue", the next job starts anyway.
        debounce: Run only the last of several calls with the same key. See `awa.Debounce`.
        scope: Pass `[]` if the task's unique and debounced jobs belong to no tenant, or if their
            arguments identify it. Equal calls then merge across all tenants. By default, they
            merge within the scope that `awa.before_enqueue` declares.
        on_completed: A synchronous function that receives the job and returns follow-up jobs
            (argument objects or drafts). They are inserted in the transaction that completes the
            job.
        on_failed: Like `on_completed`, for a job that fails permanently.
        unknown_args: What to do if a job has an argument that the task doesn't accept. "wait"
            leaves the job for a worker that accepts it, and "warn" runs the job without it.
            Defaults to the client's `unknown_args`, which is "wait".
        keep: How long to keep completed jobs and their results, in seconds or as a timedelta. It
            can extend the default retention, but not shorten it.
    """

    kind: str | None
    aliases: Sequence[str]
    on_completed: FollowUps[A] | None
    on_failed: FollowUps[A] | None
    concurrency_key: KeyOf | None
    concurrency_limit: int | None
    debounce: Debounce | None
    scope: Sequence[str] | None
    executor: Literal["process"] | None
    timeout: float | timedelta | None
    autoretry_for: Sequence[type[BaseException]] | None
    backoff: Backoff | None
    unknown_args: UnknownArgs | None
    keep: float | timedelta | None


@dataclass(frozen=True, slots=True)
class Task[A]:
    """A kind of job with its handler and default options."""

    kind: str
    args_type: type[A]
    handler: Handler[A]
    queue: str | None
    is_async: bool
    decode: Callable[[bytes | str], A]
    on_completed: FollowUps[A] | None = None
    on_failed: FollowUps[A] | None = None
    defaults: Options = field(default_factory=dict)
    concurrency: Concurrency | None = None
    debounce: Debouncing | None = None
    is_unscoped: bool = False  # its unique and debounce keys ignore the scope
    signature: Signature | None = None  # of a function task
    origin: Origin | None = None  # of a task that runs in the process pool
    timeout_s: float | None = None
    is_wrapped: bool = False  # so a synchronous call may return a coroutine
    aliases: tuple[str, ...] = ()
    is_workflow: bool = False
    autoretry_for: tuple[type[BaseException], ...] | None = None
    keep_s: float | None = None
    calls: Callable[..., Any] | None = None  # has the parameters of a Celery or Django task
    backoff: DelayOf | None = None
    unknown_args: UnknownArgs | None = None
    logged_args: set[str] = field(default_factory=set, compare=False)  # the unknown ones
    is_django: bool = False
    applies_timeout: bool = False  # the handler enforces the job's limit itself, as Celery's do
    ends_plainly: bool = field(init=False)  # a completion without a result stores nothing else

    def __post_init__(self) -> None:
        object.__setattr__(self, "ends_plainly", self.on_completed is None and self.keep_s is None)

    def read(self, text: bytes | str, metadata: object) -> A:
        """Return the arguments of a stored job. Raises ValueError."""
        write: Callable[[Any], bytes] = encode if self.signature is None else self.signature.write
        args: A = read_stored(self.decode, write, text, metadata)
        return args

    @property
    def in_process(self) -> bool:
        """True if the handler runs in the process pool."""
        return self.origin is not None

    @property
    def function(self) -> Callable[..., Any]:
        """The function that the application wrote."""
        return self.handler if self.signature is None else self.signature.function


class Tasks:
    """The tasks of a client, by kind and by type of arguments."""

    __slots__ = (
        "_by_kind",
        "_by_type",
        "backoff",
        "defaults",
        "lifespans",
        "middleware",
        "process_contexts",
        "process_setup",
        "started_clients",
        "sync_middleware",
        "timeout_s",
        "unknown_args",
    )

    knows_all: ClassVar[bool] = True
    """True if iterating returns all tasks. Django's are only found by their kind."""

    def __init__(self) -> None:
        self._by_kind: dict[str, Task[Any]] = {}
        self._by_type: dict[type[Any], Task[Any]] = {}
        self.defaults: Options = {}  # for all jobs of the client
        # For the tasks that don't set these options.
        self.backoff: DelayOf | None = None
        self.timeout_s: float | None = None
        self.unknown_args: UnknownArgs | None = None
        self.middleware: list[Middleware] = []
        self.sync_middleware: list[Portable] = []
        self.lifespans: list[Portable] = []
        # Called in each new process of the pool, before it imports a handler.
        self.process_setup: list[Callable[[], object]] = []
        # Entered around each handler in a process of the pool, where async middleware doesn't run.
        self.process_contexts: list[ProcessContext] = []
        # A fleet or a Celery worker may run the tasks and declarations of another client.
        self.started_clients: WeakSet[object] = WeakSet()

    def add[A](
        self,
        args_type: type[A],
        handler: Handler[A],
        signature: Signature | None = None,
        calls: Callable[..., Any] | None = None,
        /,
        **options: Unpack[TaskOptions[A]],
    ) -> Task[A]:
        """Register a handler. Raises ValidationError, and Conflict if the kind has one."""
        check_args_type(args_type)
        valid_options = TaskOptions.__annotations__
        for name in options.keys() - valid_options.keys():
            instead = _FROM_CELERY.get(name) or suggestion(name, valid_options)
            raise invalid_field(name, f"is not an option of a task; {instead}")
        if (kind := options.get("kind")) is None:
            kind = kind_of(args_type) if signature is None else signature.name
        job_defaults: Any = {name: options.get(name) for name in _JobDefaults.__annotations__}
        defaults = self.defaults | check_options(job_defaults)
        function = handler if signature is None else signature.function
        is_workflow = getattr(handler, "is_workflow", False) is True
        debounce = debouncing(options, kind, signature, is_workflow=is_workflow)
        keys = concurrency(options.get("concurrency_key"), options.get("concurrency_limit"))
        for tag in defaults.get("tags", ()):
            check_key_of(tag, "tags")
        if defaults.get("sequential"):
            check_order(options)
        task: Task[Any] = Task(
            kind=check_kind(kind),
            args_type=args_type,
            handler=handler,
            queue=defaults.get("queue"),
            is_async=is_async(function),
            decode=late_decoder(args_type) if signature is None else signature.decode,
            on_completed=_callable(options.get("on_completed"), "on_completed"),
            on_failed=_callable(options.get("on_failed"), "on_failed"),
            defaults=defaults,
            concurrency=keys if debounce is None else debounce.concurrency,
            debounce=debounce,
            is_unscoped=_is_unscoped(options.get("scope")),
            signature=signature,
            origin=Origin(function, kind) if options.get("executor") == "process" else None,
            timeout_s=in_seconds(options.get("timeout")),
            is_wrapped=signature is not None or len(layers(function)) > 1,
            aliases=tuple(_aliases(options)),
            is_workflow=is_workflow,
            applies_timeout=getattr(handler, "applies_timeout", False) is True,
            autoretry_for=_exception_classes(options.get("autoretry_for")),
            keep_s=_keep_seconds(options.get("keep")),
            calls=calls,
            backoff=check_backoff(options.get("backoff")),
            unknown_args=check_unknown_args(options.get("unknown_args")),
        )
        _check_execution(task, options.get("executor"))
        self.include(
            [task, *(replace(task, kind=alias) for alias in task.aliases if alias != kind)]
        )
        if task.origin is not None:
            task.origin.register()
        return task

    def add_middleware(self, function: Callable[..., Any]) -> None:
        """Register async or synchronous middleware. Raises ValidationError."""
        if is_async(function):
            self.middleware.append(function)
        elif not _takes(function, 2) or _yields(function):
            expected = "`def` or `async def name(job, call_next)`, without `yield`"
            raise invalid_field("middleware", f"expected {expected}, got {function!r}")
        elif is_async(inspect.unwrap(function)):
            raise invalid_field(
                "middleware",
                f"{function!r} is async, but its decorator returns a synchronous function",
                hint="define the decorator's wrapper with `async def`",
            )
        else:
            self.sync_middleware.append(Portable(function))

    def call_sync(self, handler: Handler[Any], job: Job[Any]) -> object:
        """Call a synchronous handler or step in this thread, through the synchronous middleware."""
        from awa.core.tasks.scopes import application_code  # only workers need it

        with application_code():
            return call_through([layer.function for layer in self.sync_middleware], handler, job)

    def add_lifespan(self, function: Lifespan) -> None:
        """Register a lifespan. Raises ValidationError."""
        if not (_takes(function, 0) and _yields(function)):
            expected = "a function without parameters that contains `yield`"
            raise invalid_field("lifespan", f"expected {expected}, got {function!r}")
        self.lifespans.append(Portable(function))

    def end_thread(self) -> None:
        """Close what a framework keeps for the calling thread, in which a lifespan has ended."""

    def published(self) -> list[Task[Any]]:
        """Return the tasks whose options a worker stores for other producers."""
        return [replace(task, unknown_args=task.unknown_args or self.unknown_args) for task in self]

    def include(self, tasks: Sequence[Task[Any]]) -> None:
        """Register tasks, all or none. Raises Conflict if a kind has another handler."""
        for task in tasks:
            if (other := self._by_kind.get(task.kind, task)) is not task:
                name = getattr(other.function, "__qualname__", "another handler")
                raise Conflict(
                    f"kind {task.kind!r} already has a handler: {name}",
                    hint='use another kind for one of them: task(…, kind="…")',
                )
        for task in tasks:
            self._by_kind[task.kind] = task
            if task.args_type is not dict:
                self._by_type.setdefault(task.args_type, task)

    def get(self, kind: str) -> Task[Any] | None:
        """Return the task of a kind, or None."""
        return self._by_kind.get(kind)

    def need(self, kind: str) -> Task[Any]:
        """Return the task of a kind. Raises UnknownJobKind."""
        task = self._by_kind.get(kind)
        if task is None:
            raise self.unknown(kind)
        return task

    def unknown(self, kind: str) -> UnknownJobKind:
        """Return the error for an unknown kind, with the most similar known one."""
        close = nearest(kind, self._by_kind)
        step = "register it with client.task(…)" if self.knows_all else "check its import path"
        hint = f"did you mean {close!r}?" if close else step
        return UnknownJobKind(f"no handler is registered for kind {kind!r}", hint=hint)

    def of_type(self, args_type: type[Any]) -> Task[Any] | None:
        """Return the first task registered for this type of arguments, or None."""
        return self._by_type.get(args_type)

    def queues(self) -> set[str]:
        """Return the queues that jobs of these tasks use by default."""
        return {task.queue or QUEUE_DEFAULT for task in self}

    def __iter__(self) -> Iterator[Task[Any]]:
        return iter(self._by_kind.values())

    def __len__(self) -> int:
        return len(self._by_kind)


def _check_execution(task: Task[Any], executor: object) -> None:
    if executor not in (None, "process"):
        raise invalid_field("executor", f'expected "process" or None, got {executor!r}')
    name = getattr(task.function, "__qualname__", "<unnamed>")
    if inspect.isgeneratorfunction(task.function) or inspect.isasyncgenfunction(task.function):
        raise invalid_field("handler", f"{name} contains `yield`, so calling it wouldn't run it")
    if task.timeout_s is None:
        return
    if type(plain_value(task.timeout_s)) not in (int, float) or not task.timeout_s > 0:
        raise invalid_field("timeout", f"expected more than 0 seconds, got {task.timeout_s!r}")


def check_unknown_args(choice: UnknownArgs | None) -> UnknownArgs | None:
    """Return the option `unknown_args`. Raises ValidationError."""
    if choice not in (None, "warn", "wait"):
        raise invalid_field("unknown_args", f'expected "warn" or "wait", got {choice!r}')
    return choice


def _is_unscoped(scope: object) -> bool:
    if scope not in (None, [], ()):
        hint = "declare the keys of the scope with @awa.before_enqueue(scope=[…])"
        raise invalid_field("scope", f"a task only takes [], got {scope!r}", hint=hint)
    return scope is not None


def _keep_seconds(keep: object) -> float | None:
    if keep is None:
        return None
    return check_duration(keep, "keep", KEEP_MAX_S, "a timedelta or seconds")


def _aliases(options: TaskOptions[Any]) -> list[str]:
    aliases = options.get("aliases") or ()
    if isinstance(aliases, str):
        raise invalid_field("aliases", f"expected a list of kinds, got the string {aliases!r}")
    return [check_kind(alias, field="aliases") for alias in aliases]


def _exception_classes(option: Any) -> tuple[type[BaseException], ...] | None:
    if option is None:
        return None
    classes = tuple(option) if isinstance(option, list | tuple | set) else (option,)
    if not all(isinstance(cls, type) and issubclass(cls, BaseException) for cls in classes):
        raise invalid_field("autoretry_for", f"expected a tuple of exception types, got {option!r}")
    return classes


def _callable(function: Any, field: str) -> Any:
    if function is None:
        return None
    if not callable(function) or inspect.iscoroutinefunction(function):
        raise invalid_field(
            field, f"expected a synchronous function that takes the job, got {function!r}"
        )
    return function


def call_through(
    middleware: Sequence[SyncMiddleware], handler: Handler[Any], job: Job[Any]
) -> object:
    """Call the first synchronous middleware, or the handler if there is none left."""
    if middleware:
        return middleware[0](job, partial(call_through, middleware[1:], handler))
    return handler(job)


def _takes(function: Callable[..., Any], arguments: int) -> bool:
    try:
        signature_of(function).bind(*range(arguments))
    except TypeError, ValueError:
        return False
    return True


def _yields(function: Callable[..., Any]) -> bool:
    function = inspect.unwrap(function)
    return inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function)


def is_async(handler: Callable[..., Any]) -> bool:
    """Return whether a function or a callable object is async."""
    while isinstance(handler, partial):
        handler = handler.func
    call = getattr(handler, "__call__", None)  # noqa: B004 - an object whose __call__ is async
    return inspect.iscoroutinefunction(handler) or inspect.iscoroutinefunction(call)
