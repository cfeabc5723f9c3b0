"""The object that `@client.task` returns for a function, with its enqueue methods."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from datetime import UTC, datetime, timedelta
from functools import partial, update_wrapper
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    Protocol,
    Self,
    TypeAlias,
    Unpack,
    cast,
    overload,
)

from awa.apps.client.children import ChildCalls
from awa.apps.client.outside_loop import also_outside_loop
from awa.apps.client.results import TaskResults
from awa.core import context, lazy
from awa.core.arguments.signature import Signature
from awa.core.checks import check_kind
from awa.core.errors import ValidationError, invalid_field, suggestion
from awa.core.job import Job
from awa.core.options import JOB_OPTIONS, JobOptions, check_options
from awa.core.tasks import draft_connections
from awa.core.tasks.named_connection import InsertRequest
from awa.core.tasks.prepare import Call, Draft, Draftable, at_position, draft_call
from awa.core.tasks.task import Task
from awa.jobs.client import JobMethods
from awa.jobs.client.transaction import Transaction
from awa.toolkit.connector import Scope

if TYPE_CHECKING:
    from awa import bridge
    from awa.apps.client.draft_connection import DraftConnection
    from awa.core.fleet.placement import Key
else:
    bridge = lazy.module("awa.bridge")
    DraftConnection = lazy.name("awa.apps.client.draft_connection", "DraftConnection")
    Key = lazy.hint("awa.core.fleet.placement", "Key")


Arguments: TypeAlias = dict[str, Any]
Calls: TypeAlias = Iterable[Draft[Arguments] | tuple[object, ...] | Mapping[str, object]]
# With FunctionTask instead of Callable, mypy would let callers omit any first parameter.
type _TakesJob[**Q] = Callable[Concatenate[Job[Any], Q], Any]

_OPTIONS = ("connection", "delay", *JOB_OPTIONS, "key", "database", "step")
_SCOPES: dict[str, Scope] = {"insert": "plain", "insert_many": "atomic"}
_CELERY_OPTIONS = {"countdown": "delay", "eta": "run_at"}
_CELERY_METHODS = {
    "delay": "enqueue(…) or enqueue_sync(…)",
    "apply_async": "options(…).enqueue(…)",
    "s": "draft(…)",
    "si": "draft(…)",
}


class FunctionTask[**P, R](Draftable, ChildCalls[P, R], TaskResults):
    """A function whose calls can be enqueued as jobs.

    `@client.task` and `@client.workflow` create these objects. Calling a task directly runs the
    function immediately, without creating a job.

    Attributes:
        kind: The name stored with each job, by which workers find the task.
    """

    def __init__(self, client: TaskClient, task: Task[Any], signature: Signature) -> None:
        update_wrapper(self, signature.function)
        for name in vars(self).keys() & {*vars(FunctionTask), "run"} - {"__doc__", "__module__"}:
            del vars(self)[name]  # the attributes of a callable object must not hide methods
        self.kind: str = task.kind
        self._client: TaskClient = client
        self._task = task
        self._signature = signature
        self._options: JobOptions = {}
        self._run_after: timedelta | None = None
        self._connection: Any = None
        self._place: dict[str, Any] = {}

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R:
        if not self._task.is_workflow:  # the calls of a workflow join the caller's journal
            self._refuse_in_workflow("call")
        result: R = self._signature.function(*args, **kwargs)
        return result

    def __repr__(self) -> str:
        return f"<task {self.kind}>"

    def __reduce__(self) -> str:
        """Pickle the task by name, like the function that it replaces."""
        return self._signature.function.__qualname__

    if not TYPE_CHECKING:  # type checkers would accept any attribute

        def __getattr__(self, name: str) -> object:
            hint = f"; use {_CELERY_METHODS[name]}" if name in _CELERY_METHODS else ""
            raise AttributeError(f"a task has no attribute {name!r}{hint}")

    def options(
        self,
        *,
        connection: object = None,
        delay: float | timedelta | None = None,
        key: Key | None = None,
        database: str | None = None,
        step: str | None = None,
        **options: Unpack[JobOptions],
    ) -> Self:
        """Return a copy of the task that enqueues jobs with different options.

        The options override the task's defaults. The defaults below apply if the task has none.

        Args:
            connection: Enqueue in the transaction of this connection. Pass an `awa.Transaction`, or
                a psycopg, asyncpg, psycopg2, SQLAlchemy or Django connection or session. Use
                `enqueue_sync` with a synchronous connection.
            delay: How long after each enqueue the job becomes due, in seconds or as a timedelta. It
                can't be combined with `run_at`.
            key: In a fleet, enqueue in the database that holds this key, such as a tenant ID. A
                `connection` must lead to that database.
            database: In a fleet, enqueue in the database with this name. It can't be combined with
                `key` or `connection`.
            step: In a workflow, a name that identifies this call. A replay then doesn't compare the
                call's arguments with the recorded arguments.
            kind: The name that selects the handler. It defaults to the kind of the task, or is
                derived from the name of the argument class.
            queue: The queue to put the job in. Defaults to "default".
            priority: From 1 (runs first) to 4 (runs last). Defaults to 2.
            run_at: The earliest time to run the job, as a timezone-aware datetime. Defaults to now.
            expires: When to cancel the job instead of starting it: seconds or a timedelta after it
                was enqueued, or a timezone-aware datetime. By default, jobs don't expire.
            timeout: How long each attempt may run, in seconds or as a timedelta. Defaults to the
                task's `timeout`, or to the client's `task_timeout`.
            max_attempts: How many times to try the job, including the first attempt. From 1 to
                1,000, and 25 by default.
            tags: Up to 100 labels for searches and filters.
            metadata: A JSON object of at most 1 MiB to store with the job.
            unique_opts: Which jobs count as duplicates, and what happens to them. See
                `awa.UniqueOpts`.
            ordering_key: Jobs with the same ordering key are claimed in order, but may still run at
                the same time. Use `sequential` to run them one after another.
            concurrency_key: Jobs with the same concurrency key share a limit across all workers.
            concurrency_limit: How many jobs with the same concurrency key may run at once. From 1
                (the default) to 1,000.
            sequential: Run the jobs of a concurrency key one at a time, in order. With True, a
                failed job blocks the later jobs. With "continue", the next job starts anyway.

        Returns:
            The copy. The original task is unchanged.

        Raises:
            ValidationError: If an option is unknown or invalid, or conflicts with another option.

        Example:
            >>> @client.task(queue="email")
            ... async def send_email(to: str) -> None:
            ...     print(f"Sending to {to}")
            >>> job = await send_email.options(delay=3600, priority=1).enqueue("ada@example.org")
            >>> print(job.state)
            scheduled
            >>> async with client.transaction() as tx:
            ...     job = await send_email.options(connection=tx).enqueue("grace@example.org")
        """
        for name in options.keys() - JOB_OPTIONS.keys():
            instead = suggestion(_CELERY_OPTIONS.get(name, name), _OPTIONS)
            raise invalid_field(name, f"is not an option; {instead}")
        changed = object.__new__(type(self))
        vars(changed).update(vars(self))
        checked: Any = check_options(options)
        changed._options = self._options | checked
        if step is not None:
            changed._step = check_kind(step, field="step")
        if connection is not None:
            changed._connection = connection
            changed._draft_connection = DraftConnection(connection, self.kind)
        if key is not None or database is not None:
            if not self._client._places_jobs:
                raise invalid_field("database" if key is None else "key", "requires an awa.Fleet")
            changed._place = {"key": key, "database": database}
        if changed._connection is not None and changed._place.get("database") is not None:
            raise invalid_field("database", "can't be combined with connection")
        if delay is not None and "run_at" in checked:
            raise invalid_field("delay", "can't be combined with run_at")
        if delay is not None or "run_at" in checked:
            changed._run_after = _check_delay(delay)
        return changed

    @overload
    def draft[**Q](  # type: ignore[misc]
        self: _TakesJob[Q], /, *args: Q.args, **kwargs: Q.kwargs
    ) -> Draft[Arguments]: ...
    @overload
    def draft(self, /, *args: P.args, **kwargs: P.kwargs) -> Draft[Arguments]: ...
    def draft(self, /, *args: Any, **kwargs: Any) -> Draft[Arguments]:
        """Prepare a call without enqueueing it.

        The draft keeps the task's options. Its `connection` is used if the inserting call has none,
        and all drafts name the same one. A call that can't use that connection raises
        `ValidationError`, as does any call after the draft's transaction has ended.

        Args:
            *args: The positional arguments for the task's function, without its `job` parameter.
            **kwargs: The keyword arguments for the task's function.

        Returns:
            A draft to pass to `client.insert_many`, `client.periodic`, `job.follow_up` or
            `awa.testing.run_job`.

        Raises:
            ValidationError: If the arguments don't fit the function, or the option `key` or
                `database` is set.

        Example:
            >>> @client.task
            ... async def add(a: int, b: int) -> int:
            ...     return a + b
            >>> jobs = await client.insert_many([add.draft(1, 2), add.draft(3, 4)])
        """
        if self._place:
            field = "database" if self._place["key"] is None else "key"
            raise invalid_field(field, "can't be part of a draft", hint="pass it to insert_many")
        options = self._options_now()
        connection = self._draft_connection and self._draft_connection.for_new_draft()
        return draft_call(self._task, self._signature, args, kwargs, options, connection=connection)

    @overload
    async def enqueue[**Q](  # type: ignore[misc]
        self: _TakesJob[Q], /, *args: Q.args, **kwargs: Q.kwargs
    ) -> Job[Arguments]: ...
    @overload
    async def enqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> Job[Arguments]: ...
    @also_outside_loop
    async def enqueue(self, /, *args: Any, **kwargs: Any) -> Job[Arguments]:
        """Enqueue a job that calls the function with these arguments.

        All arguments go to the function. To set the queue, a delay or a transaction, call `options`
        first. Outside an event loop, a task of `awa.Client` or of Django's client stores the job at
        once, as `enqueue_sync` does.

        Args:
            *args: The positional arguments for the task's function, without its `job` parameter.
            **kwargs: The keyword arguments for the task's function.

        Returns:
            The new job. If a unique job was ignored or replaced, `job.insertion` says so.

        Raises:
            ValidationError: If the arguments or options are invalid.
            UniqueConflict: If a unique job is a duplicate, and its `on_conflict` is "reject".

        Example:
            >>> @client.task(queue="email")
            ... async def send_email(to: str) -> None:
            ...     print(f"Sending to {to}")
            >>> job = await send_email.enqueue("ada@example.org")
            >>> job.kind, job.queue, job.args
            ('send_email', 'email', {'to': 'ada@example.org'})
        """
        call: Any = draft_call(self._task, self._signature, args, kwargs, self._options_now())
        return await self._insert(call, "insert", bridge.insert_job)

    @overload
    def enqueue_sync[**Q](  # type: ignore[misc]
        self: _TakesJob[Q], /, *args: Q.args, **kwargs: Q.kwargs
    ) -> Job[Arguments]: ...
    @overload
    def enqueue_sync(self, /, *args: P.args, **kwargs: P.kwargs) -> Job[Arguments]: ...
    def enqueue_sync(self, /, *args: Any, **kwargs: Any) -> Job[Arguments]:
        """Enqueue a job from synchronous code.

        All arguments go to the function. To set the queue, a delay or a transaction, call `options`
        first.

        Args:
            *args: The positional arguments for the task's function, without its `job` parameter.
            **kwargs: The keyword arguments for the task's function.

        Returns:
            The new job. If a unique job was ignored or replaced, `job.insertion` says so.

        Raises:
            ValidationError: If the arguments or options are invalid.
            UniqueConflict: If a unique job is a duplicate, and its `on_conflict` is "reject".

        Example:
            >>> @client.task(queue="email")
            ... async def send_email(to: str) -> None:
            ...     print(f"Sending to {to}")
            >>> job = send_email.enqueue_sync("ada@example.org")
        """
        call: Any = draft_call(self._task, self._signature, args, kwargs, self._options_now())
        return self._insert_sync(call, "insert", bridge.insert_job_sync)

    @also_outside_loop
    async def enqueue_many(self, calls: Calls) -> list[Job[Arguments]]:
        """Enqueue several calls atomically: either all jobs are stored, or none.

        Args:
            calls: One item per job: a tuple of positional arguments, a mapping of keyword
                arguments, or the result of `draft`. Type checkers can only check drafts.

        Returns:
            The jobs, in the order of the calls.

        Raises:
            ValidationError: If the arguments or options are invalid.
            UniqueConflict: If a unique job is a duplicate, and its `on_conflict` is "reject".

        Example:
            >>> @client.task
            ... async def add(a: int, b: int) -> int:
            ...     return a + b
            >>> jobs = await add.enqueue_many([(1, 2), {"a": 3, "b": 4}])
            >>> [job.args for job in jobs]
            [{'a': 1, 'b': 2}, {'a': 3, 'b': 4}]
        """
        drafts = self._calls(calls)
        return await self._insert(drafts, "insert_many", bridge.insert_many_jobs)

    def enqueue_many_sync(self, calls: Calls) -> list[Job[Arguments]]:
        """Enqueue several calls atomically from synchronous code.

        Args:
            calls: One item per job: a tuple of positional arguments, a mapping of keyword
                arguments, or the result of `draft`. Type checkers can only check drafts.

        Returns:
            The jobs, in the order of the calls.

        Raises:
            ValidationError: If the arguments or options are invalid.
            UniqueConflict: If a unique job is a duplicate, and its `on_conflict` is "reject".
        """
        drafts = self._calls(calls)
        return self._insert_sync(drafts, "insert_many", bridge.insert_many_jobs_sync)

    def _options_now(self) -> JobOptions:
        if self._run_after is None:
            return self._options
        return self._options | {"run_at": datetime.now(UTC) + self._run_after}

    def _calls(self, calls: Iterable[object]) -> list[Call]:
        options = self._options_now()
        drafts: list[Call] = []
        try:
            for call in calls:
                match call:
                    case Call():
                        merged = options | call.options
                        draft = Call(
                            call.task,
                            call.args,
                            call.json,
                            merged,
                            shape=call.shape,
                            keyed=call.keyed,
                            connection=call.connection,
                        )
                    case tuple():
                        draft = draft_call(self._task, self._signature, call, {}, options)
                    case Mapping():
                        draft = draft_call(self._task, self._signature, (), call, options)
                    case _:
                        type_name = type(call).__name__
                        raise invalid_field(
                            "args", f"expected a tuple, dict or draft, got {type_name}"
                        )
                drafts.append(draft)
        except ValidationError as problem:
            raise at_position(problem, len(drafts)) from problem
        return drafts

    async def _insert[A](self, jobs: Any, method: str, bridged: Callable[..., Awaitable[A]]) -> A:
        self._refuse_in_workflow()
        if (eager := self._client._eager) is not None:
            ran: A = await eager.run(method, jobs)
            return ran
        if (connection := self._connection) is not None:
            connection = connection.connection if type(connection) is Transaction else connection
            if (fleet := self._client._fleet()) is not None:
                connection = await fleet._checked(
                    connection, self._place.get("key"), blocking=False
                )
            return await bridged(connection, jobs)
        client = self._client._producer()
        return await draft_connections.insert(
            InsertRequest(client, method, jobs, self._place),
            lambda: client._connector.call(self._send(client, method, jobs), _SCOPES[method]),
        )

    def _insert_sync[A](self, jobs: Any, method: str, bridged: Callable[..., A]) -> A:
        self._refuse_in_workflow()
        if (eager := self._client._eager) is not None:
            ran: A = eager.run_sync(method, jobs)
            return ran
        if (connection := self._connection) is None:
            sent: A = draft_connections.insert_sync(
                InsertRequest(self._client._producer(), method, jobs, self._place),
                partial(context.call_from_here, self._send_sync, method, jobs),
            )
            return sent
        fleet = self._client._fleet()
        key = self._place.get("key")
        if isinstance(getattr(connection, "aio", None), Transaction):  # from a blocking client
            if fleet is not None:
                insert: Any = bridge.insert_job if method == "insert" else bridge.insert_many_jobs
                checking = fleet._checked(connection.aio.connection, key, blocking=False)
                if (route := connection._portal.run(checking)) is not connection.aio.connection:
                    return cast("A", connection._portal.run(insert(route, jobs)))
            inserted: A = getattr(connection, method)(jobs)
            return inserted
        if fleet is not None:
            connection = bridge.at_once(fleet._checked(connection, key, blocking=True))
        return bridged(connection, jobs)

    def _send_sync(self, method: str, jobs: Any) -> Any:
        client = self._client._producer()
        return client._connector.call_sync(self._send(client, method, jobs), _SCOPES[method])

    def _send[A](self, client: TaskClient, method: str, jobs: Any) -> Coroutine[Any, Any, A]:
        place = self._place if client._places_jobs else {}
        sending: Coroutine[Any, Any, A] = getattr(client, method)(jobs, **place)
        return sending


def _check_delay(delay: float | timedelta | None) -> timedelta | None:
    try:
        return delay if isinstance(delay, timedelta | None) else timedelta(seconds=delay)
    except TypeError, ValueError, OverflowError:
        raise invalid_field("delay", f"expected seconds or a timedelta, got {delay!r}") from None


class Eager(Protocol):
    """Runs jobs in place of `insert` or `insert_many`. See `awa.testing.eager`."""

    async def run(self, method: str, jobs: Any, /) -> Any: ...

    def run_sync(self, method: str, jobs: Any, /) -> Any: ...


class ChecksConnections(Protocol):
    """A fleet, which returns what to insert on, or refuses a connection."""

    async def _checked(self, connection: Any, key: Key | None, *, blocking: bool) -> Any: ...


class TaskClient(JobMethods):
    """The part of a client that function tasks enqueue through."""

    _places_jobs = False  # true for a fleet
    _eager: Eager | None = None

    def _serves_blocking_code(self) -> bool:
        """Return whether the client is meant for callers that have no event loop."""
        return self._connector.is_blocking

    def _fleet(self) -> ChecksConnections | None:
        """Return the fleet that function tasks enqueue through, if it is one."""
        producer = self._producer()
        return cast("ChecksConnections", producer) if producer._places_jobs else None

    def _producer(self) -> TaskClient:
        """Return the client that function tasks enqueue through."""
        other: TaskClient | None = self._connector.producer
        return self if other is None or other._connector.closed else other
