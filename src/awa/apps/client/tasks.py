"""`client.task` and `client.middleware`, which register functions with a client."""

from collections.abc import Callable, Iterable
from typing import Any, Protocol, Unpack, get_origin, overload

from awa.apps.client.discovery import SHARED, import_related
from awa.apps.client.function_task import FunctionTask, TaskClient
from awa.core.arguments.payload import check_args_type
from awa.core.arguments.signature import Signature
from awa.core.arguments.wrappers import refuse_method
from awa.core.errors import invalid_field
from awa.core.logs import Log
from awa.core.tasks.task import Handler, Middleware, SyncMiddleware, TaskOptions

log = Log("awa.node")


class Function[**P, R](Protocol):
    """A function, but not a class."""

    @property
    def __code__(self) -> object: ...

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R: ...


class TaskDecorator(Protocol):
    """The result of `client.task(queue=…)`."""

    def __call__[**P, R](self, function: Callable[P, R], /) -> FunctionTask[P, R]: ...


class TaskMethods(TaskClient):
    """The client's methods that define tasks."""

    @overload
    def task[A](
        self, args: type[A], **options: Unpack[TaskOptions[A]]
    ) -> Callable[[Handler[A]], Handler[A]]: ...
    @overload
    def task[**P, R](
        self, args: Function[P, R], **options: Unpack[TaskOptions[Any]]
    ) -> FunctionTask[P, R]: ...
    @overload
    def task(self, **options: Unpack[TaskOptions[Any]]) -> TaskDecorator: ...
    def task(self, args: Any = None, **options: Unpack[TaskOptions[Any]]) -> Any:
        """Register a function as a task, with `@client.task` or `@client.task(queue=…)`.

        An async function runs on the worker's event loop, and a synchronous function in a thread.
        Arguments are validated against the type annotations and stored as JSON. To access the
        running job, add a first parameter `job: awa.Job`. The return value becomes the job's
        result, and an exception causes a retry.

        Packages that have no client use `@awa.shared_task`, which takes the same options. See
        `autodiscover_tasks`.

        Args:
            args: An optional argument class: a dataclass, a pydantic model, a TypedDict or `dict`.
                The function then receives only the job, and you enqueue with
                `client.insert(SendEmail(…))`. Giving the function a single parameter
                `job: awa.Job[SendEmail]` has the same effect.
            kind: The name stored with each job, by which workers find the task. It defaults to the
                function's name, or is derived from the name of the argument class.
            aliases: Former kinds whose jobs this task also runs. Use it when you rename a task.
            queue: The default queue of the jobs. Defaults to "default".
            priority: The default priority, from 1 (runs first) to 4 (runs last). Defaults to 2.
            tags: The default labels of the jobs, for searches and filters. A template such as
                "tenant:{tenant}" is filled from the arguments.
            max_attempts: How many times to try a job, including the first attempt. Defaults to the
                client's `max_attempts`, or 25.
            backoff: The delay before a retry. Pass seconds or a timedelta, a list of delays whose
                last item repeats, or a function `(attempt, error)` that returns a delay. Defaults
                to the client's `backoff`, or to exponential backoff.
            autoretry_for: Retry only these exception types and their subclasses. Any other
                exception fails the job immediately. By default, all except `awa.TerminalError` are
                retried.
            timeout: Seconds or a timedelta after which an attempt fails with `TimeoutError`. An
                async handler is cancelled and a process is killed, but a thread goes on until it
                returns. Defaults to the client's `task_timeout`.
            expires: When to cancel a job instead of starting it: seconds or a timedelta after it
                was enqueued, or a timezone-aware datetime.
            executor: Pass "process" to run the handler in a process pool, for CPU-bound work. The
                task must be defined when its module is imported.
            unique_opts: Which jobs count as duplicates, and what happens to them. See
                `awa.UniqueOpts`.
            concurrency_key: Groups jobs under a shared limit. Pass a template that is filled from
                the arguments, such as "tenant-{tenant}", or a function that receives the arguments
                as one object and returns the key.
            concurrency_limit: How many jobs with the same concurrency key may run at once. Defaults
                to 1.
            sequential: Run the jobs of a concurrency key one at a time, in order. With True, a
                failed job blocks the later jobs. With "continue", the next job starts anyway.
            debounce: Run only the last of several calls with the same key. See `awa.Debounce`.
            scope: Pass `[]` if the task's unique and debounced jobs belong to no tenant, or if
                their arguments identify it. Equal calls then merge across all tenants. By default,
                they merge within the scope that `awa.before_enqueue` declares.
            on_completed: A synchronous function that receives the job and returns follow-up jobs
                (argument objects or drafts). They are inserted in the transaction that completes
                the job.
            on_failed: Like `on_completed`, for a job that fails permanently.
            unknown_args: What to do if a job has an argument that the task doesn't accept. "wait"
                leaves the job for a worker that accepts it, and "warn" runs the job without it.
                Defaults to the client's `unknown_args`, which is "wait".
            keep: How long to keep completed jobs and their results, in seconds or as a timedelta.
                It can extend the default retention, but not shorten it.

        Returns:
            An `awa.FunctionTask`, or a decorator that creates one. A function that uses an argument
            class is returned unchanged.

        Raises:
            ValidationError: If an option is invalid, or the function can't be a task.
            Conflict: If another task already has this kind.

        Example:
            >>> @client.task(queue="email", max_attempts=5, backoff=[10, 60, 600])
            ... async def send_email(to: str, subject: str = "Welcome") -> None:
            ...     print(f"Sending {subject} to {to}")
            >>> job = await send_email.enqueue("ada@example.org")
            >>> job.max_attempts
            5
        """
        is_function = callable(args) or isinstance(args, classmethod)
        if is_function and not isinstance(args, type) and get_origin(args) is None:
            return self.task(**options)(args)
        if args is not None:
            check_args_type(args)

        def register(function: Callable[..., Any]) -> Any:
            args_type = args
            if isinstance(function, FunctionTask):  # decorated twice
                function = function._task.function
            if isinstance(function, staticmethod):
                return staticmethod(register(function.__func__))
            refuse_method(function)
            if args_type is None:
                signature = Signature(function)
                if (args_type := signature.args_type()) is None:
                    task = self.tasks.add(dict, signature.call, signature, **options)
                    return FunctionTask(self, task, signature)
            self.tasks.add(args_type, function, **options)
            return function

        return register

    def autodiscover_tasks(self, packages: Iterable[str] = (), related_name: str = "tasks") -> None:
        """Import the task modules of packages, and register every `awa.shared_task`.

        Shared tasks that are declared later are registered too. They enqueue through the client
        that called this method last.

        Args:
            packages: The names of the packages to search. Packages without the module are skipped.
            related_name: The name of the module to import from each package.

        Raises:
            ValidationError: If `packages` is a single string instead of a list.
            Conflict: If a shared task has the same kind as another task.
        """
        if isinstance(packages, str):
            raise invalid_field("packages", f"expected a list, got the string {packages!r}")
        SHARED.connect(self)
        if (names := list(packages)) and not import_related(names, related_name) and not SHARED:
            log.warning("no tasks were discovered: none of %s has a %s.py", names, related_name)

    def _load_tasks(self) -> None:
        """Import tasks that only a worker needs. A framework's client overrides it."""

    def middleware[M: Middleware | SyncMiddleware](self, function: M) -> M:
        """Register a function that wraps every handler.

        The middleware that you register first is the outermost. Its return value or exception
        decides how the attempt ends.

        Args:
            function: An `async def` that takes `(job, call_next)`. `await call_next(job)` runs the
                handler, and returns its result or raises its exception. A synchronous function
                wraps only synchronous handlers. It runs in their thread or process, inside all
                async middleware.

        Returns:
            The function, so that this method works as a decorator.

        Raises:
            ValidationError: If the function can't be used as middleware.

        Example:
            >>> @client.middleware
            ... async def log_start(job: awa.Job, call_next: awa.CallNext) -> object:
            ...     print(f"Starting {job.kind}")
            ...     return await call_next(job)
        """
        self.tasks.add_middleware(function)
        return function
