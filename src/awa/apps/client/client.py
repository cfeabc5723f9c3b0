"""`AsyncClient`, and its methods that run jobs.

Importing the client doesn't import the worker. `node_factory` connects them (see `awa.apps.node`).
"""

from __future__ import annotations

import asyncio
import inspect
import sys
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable
from contextlib import asynccontextmanager
from datetime import timedelta
from functools import wraps
from typing import TYPE_CHECKING, Any, ClassVar, Final, NamedTuple, Protocol, cast

from awa.apps.client.workflows import WorkflowMethods
from awa.batch.client.methods import BatchMethods
from awa.callbacks.client import CallbackMethods
from awa.core import lazy
from awa.core.checks import QUEUE_DEFAULT, check_member
from awa.core.errors import Conflict, invalid_field
from awa.core.job import CURRENT_JOB
from awa.core.logs import Log
from awa.core.support.objects import without_collections
from awa.core.tasks.task import Event, Hook, Lifespan
from awa.core.units.times import in_seconds
from awa.cron.client import CronMethods
from awa.dead_letters.client import DeadLetterMethods
from awa.jobs.causes.client import CauseMethods
from awa.jobs.client.transaction import Transaction
from awa.jobs.results import ResultMethods
from awa.monitoring.client import MonitoringMethods
from awa.queues.client import QueueMethods
from awa.releases.client import ReleaseMethods
from awa.rules.client import RuleMethods
from awa.timeline.client import TimelineMethods
from awa.workflows.client import JournalMethods

if TYPE_CHECKING:
    from awa.bridge import at_once
    from awa.bridge.recognise import bridged
    from awa.core.all_queues import with_all_queues
    from awa.core.db.run import Connection
else:
    at_once = lazy.name("awa.bridge", "at_once")
    bridged = lazy.name("awa.bridge.recognise", "bridged")
    with_all_queues = lazy.name("awa.core.all_queues", "with_all_queues")
    Connection = lazy.hint("awa.core.db.run", "Connection")


# Like inserts, these methods call the context's hooks, which may read thread-local data.
TAKE_SCOPE: Final = ("cancel_by_unique_key", "set_cron_job")

log = Log("awa.node")


class Node(Protocol):
    """The worker and maintenance that `start` runs."""

    async def start(self) -> None: ...

    async def shutdown(self, timeout_s: float) -> int: ...

    def hurry(self) -> None: ...


class _Blocking(NamedTuple):
    connection: object


class ScheduleMethods(CronMethods):
    """The methods for schedules, with their argument `connection`."""

    @asynccontextmanager
    async def _callers_connection(self, connection: object) -> AsyncIterator[Connection]:
        if isinstance(connection, Transaction):
            async with connection._turn:
                yield connection.connection
        elif isinstance(connection, _Blocking):
            yield bridged(connection.connection, blocking=True)
        else:
            yield bridged(connection, blocking=False)


def call_on_blocking[T](
    method: Callable[..., Coroutine[Any, Any, T]], /, *args: Any, **options: Any
) -> T:
    """Call one of these methods with a blocking `connection`, in the thread that owns it."""
    return at_once(method(*args, **options | {"connection": _Blocking(options["connection"])}))


class RunMethods(ScheduleMethods, RuleMethods):
    """The client's methods that run jobs."""

    node_factory: ClassVar[
        Callable[[RunMethods, Iterable[Any], frozenset[str] | None, int | None], Node] | None
    ] = None
    _node: Node | None = None
    _stopping_node: Node | None = None
    # Set by `awa worker run`, which then ends the worker itself.
    _request_stop: Callable[[], object] | None = None

    def on[H: Hook](self, event: Event | str) -> Callable[[H], H]:
        """Register a hook that this client's worker calls when a job event occurs.

        The hook receives an `awa.JobEvent`. For "started", that happens when the handler is about
        to run. For other events, it happens after the outcome is committed. A hook may be async,
        and a synchronous hook runs in a thread. Its exceptions are logged, and don't affect the
        job.

        Args:
            event: "started", "completed", "retried" (failed, with attempts left), "failed"
                (permanently), "cancelled", "snoozed", "waiting" or "returned" (unfinished at
                shutdown).

        Returns:
            A decorator that registers the hook and returns it unchanged.

        Raises:
            ValidationError: If the event is unknown, or the hook isn't callable.
            Conflict: If the client has already been started.

        Example:
            >>> @client.on("failed")
            ... async def report(event: awa.JobEvent) -> None:
            ...     print(f"Job {event.job.id} failed: {event.exception}")
        """
        checked_event = check_member(event, "event", Event)
        self._refuse_if_started("a hook")

        def register(hook: H) -> H:
            if not callable(hook):
                raise invalid_field("hook", f"expected a function, got {hook!r}")
            self.hooks[checked_event].append(hook)
            return hook

        return register

    def lifespan[L: Lifespan](self, function: L) -> L:
        """Open and close resources once in each process that runs handlers.

        Args:
            function: A synchronous or async generator function without parameters. It runs up to
                its `yield` before the first job, and finishes after the last job. If the setup
                fails, the worker doesn't start.

        Returns:
            The function, so that this method works as a decorator.

        Raises:
            ValidationError: If the function requires arguments or has no `yield`.
            Conflict: If the client has already been started.
        """
        self._refuse_if_started("a lifespan")
        self.tasks.add_lifespan(function)
        return function

    async def start(
        self,
        queues: Iterable[Any] = (),
        *,
        max_workers: int | None = None,
        roles: Iterable[str] | None = None,
        all_queues: bool = False,
        all_queues_slots: int | None = None,
        except_queues: Iterable[str] | None = None,
    ) -> None:
        """Start a worker, which runs jobs in the background until `shutdown`.

        The call returns once the worker has registered, so your program has to keep running. To
        configure a queue, pass a mapping with these keys:

        - `queue`: The name of the queue (required).
        - `max_workers`: How many of its jobs run at once. Defaults to 10, or to all shared slots.
        - `deadline_seconds`: The time limit of each attempt. There is none by default.
        - `rate_limit`: The most jobs that this worker starts per second. Unlimited by default.
        - `weight`: The queue's relative share of the shared slots. Defaults to 1.
        - `min_workers`: How many shared slots the queue is guaranteed. Defaults to 0.

        Args:
            queues: The queues to work on. Each item is a name, a pair `(name, max_workers)`, or a
                mapping. Without queues or `all_queues`, the client runs only maintenance.
            max_workers: The number of slots that all queues share. A slot runs one job at a time.
                By default, each queue has its own slots.
            roles: "worker", "maintenance", or both (the default). Maintenance makes scheduled jobs
                available, rescues the jobs of crashed workers, removes old jobs and runs bulk
                operations. At least one process needs that role.
            all_queues: Whether to also serve every other queue that has jobs of this client's
                kinds, including queues that appear later. These queues take turns on slots of
                their own.
            all_queues_slots: The number of those slots. Defaults to 10, or to `max_workers` if
                that is lower or no queue is named.
            except_queues: The queues that `all_queues` leaves alone, such as those that have a
                worker of their own. `*` matches any text. The named queues aren't affected.

        Raises:
            ValidationError: If a queue or role is invalid.
            SchemaNotMigrated: If the schema is missing or incompatible.
            DatabaseError: If the database is unreachable.
            Conflict: If the client has already been started, or another application without an
                `app` has a schedule of the same name.

        Example:
            >>> @client.task(queue="email")
            ... async def send_email(to: str) -> None:
            ...     print(f"Sending to {to}")
            >>> await client.start([{"queue": "email", "max_workers": 50, "rate_limit": 100}])
            >>> await client.shutdown()
            0
        """
        if self._node is not None:
            raise Conflict("this client has already been started", hint="shut it down first")
        checked_roles = None if roles is None else _roles(roles)
        queues = with_all_queues(queues, all_queues, all_queues_slots, except_queues)
        node = self._make_node(queues, checked_roles, max_workers)
        if roles is None and not queues and (self.tasks.queues() or self.schedules):
            log.warning(
                "start() without queues runs only maintenance, and no task or schedule of this "
                'client; call start(%r), or pass roles=["maintenance"]',
                sorted(self.tasks.queues()) or [QUEUE_DEFAULT],
            )
        await self.open()
        self._node = node
        self.tasks.started_clients.add(self)
        self._connector.worker_loop = asyncio.get_running_loop()
        try:
            await node.start()
        except BaseException:
            self._node = self._connector.worker_loop = None
            self.tasks.started_clients.discard(self)
            raise

    async def shutdown(self, timeout: float | timedelta | None = None) -> int:  # noqa: ASYNC109
        """Stop claiming jobs, and wait for running handlers to finish.

        Jobs that don't finish in time go back to their queue without using up an attempt. The
        client stays open. Under `awa worker run`, this only asks the command to stop, and returns
        0.

        Args:
            timeout: How long to wait, in seconds or as a timedelta. Defaults to
                AWA_SHUTDOWN_TIMEOUT_S, or 25. During a shutdown, a second call with 0 ends the
                wait.

        Returns:
            The number of unfinished jobs that went back to their queue.
        """
        if self._request_stop is not None:
            self._request_stop()
            return 0
        timeout = in_seconds(timeout)
        node = self._node
        self._node = None
        self.tasks.started_clients.discard(self)
        if node is None:
            if timeout == 0 and self._stopping_node is not None:
                self._stopping_node.hurry()
            return 0
        self._stopping_node = node
        try:
            timeout_s = self.settings.shutdown_timeout_s if timeout is None else timeout
            return await node.shutdown(timeout_s)
        finally:
            self._stopping_node = self._connector.worker_loop = None

    async def close(self) -> None:
        """Shut down the worker if it is running, then close the connections.

        A pool that you opened yourself stays open. If one of the worker's own handlers calls this
        method, it does nothing.
        """
        if not self._must_stay_open():
            await self.shutdown()
            await super().close()

    def _must_stay_open(self) -> bool:
        """Return whether the caller is code that the worker runs, such as `async with client:`."""
        if self._node is None and self._stopping_node is None:
            return False
        return self._request_stop is not None or CURRENT_JOB.get(None) is not None

    def _make_node(
        self, queues: Iterable[Any], roles: frozenset[str] | None, max_workers: int | None
    ) -> Node:
        without_collections(lazy.load, "awa.apps.node")
        assert RunMethods.node_factory is not None, "that module sets it"
        return RunMethods.node_factory(self, queues, roles, max_workers)


def _roles(roles: Iterable[str]) -> frozenset[str]:
    valid = {"worker", "maintenance"}
    names = {roles} if isinstance(roles, str) else set(roles)
    if not names or names - valid:
        raise invalid_field("roles", f"expected maintenance, worker or both, got {sorted(names)}")
    return frozenset(names)


class AsyncClient(
    RunMethods,
    WorkflowMethods,
    JournalMethods,
    ResultMethods,
    CauseMethods,
    QueueMethods,
    BatchMethods,
    DeadLetterMethods,
    CallbackMethods,
    MonitoringMethods,
    TimelineMethods,
    ReleaseMethods,
):
    """The client that defines tasks, enqueues and manages jobs, and runs workers.

    It connects at the first call. Close it with `close`, or use it in an `async with` block.
    Programs without an event loop use `awa.Client`.

    Besides the errors that it lists, any method that queries the database can raise
    `SchemaNotMigrated` if `migrate` hasn't run, or `DatabaseError`, for example if the database is
    unreachable or the role lacks a privilege.
    """


def on_selector_loop[F: Callable[..., Any]](function: F) -> F:
    """On Windows, run a function of a client in its thread if psycopg refuses the caller's loop."""

    @wraps(function)
    async def call(*args: Any, **kwargs: Any) -> Any:
        work = function(*args, **kwargs)
        client = next((c for c in (*args, *kwargs.values()) if isinstance(c, AsyncClient)), None)
        is_refused = isinstance(asyncio.get_running_loop(), vars(asyncio)["ProactorEventLoop"])
        if client is None or not is_refused:
            return await work
        return await asyncio.wrap_future(client._connector.portal().submit(work))

    return cast("F", call) if sys.platform == "win32" else function


if sys.platform == "win32":
    for _name, _method in inspect.getmembers(AsyncClient, inspect.iscoroutinefunction):
        if not _name.startswith("_") and _name != "close":  # it ends the thread
            setattr(AsyncClient, _name, on_selector_loop(_method))
