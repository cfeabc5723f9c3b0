"""`client.workflow` and `client.signal`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, ParamSpec, Protocol, TypeVar, Unpack, overload

from awa.apps.client.tasks import FunctionTask, TaskMethods
from awa.core import lazy
from awa.core.arguments.signature import Signature
from awa.core.arguments.wrappers import refuse_method
from awa.core.context import CURRENT_REPLAY
from awa.core.job import Job
from awa.core.tasks.task import TaskOptions
from awa.jobs.client import Transaction
from awa.toolkit.fleet import in_job_database
from awa.workflows.definition import STEPS_MAX, VALUES_MAX_BYTES, NewCalls, Workflow

if TYPE_CHECKING:
    from awa.bridge import at_once
    from awa.bridge.recognise import bridged
    from awa.workflows.calls.steps import signal_once
    from awa.workflows.running.attempt import run_workflow
    from awa.workflows.service import send_signal
else:
    at_once = lazy.name("awa.bridge", "at_once")
    bridged = lazy.name("awa.bridge.recognise", "bridged")
    run_workflow = lazy.name("awa.workflows.running.attempt", "run_workflow")
    send_signal = lazy.name("awa.workflows.service", "send_signal")
    signal_once = lazy.name("awa.workflows.calls.steps", "signal_once")

P = ParamSpec("P")
R = TypeVar("R")


class WorkflowDecorator(Protocol):
    """The result of `client.workflow(queue=…)`."""

    def __call__(
        self, function: Callable[P, Coroutine[Any, Any, R]], /
    ) -> FunctionTask[P, Coroutine[None, None, R]]: ...


class WorkflowMethods(TaskMethods):
    """The client's methods for workflows."""

    @overload
    def workflow(
        self, function: Callable[P, Coroutine[Any, Any, R]]
    ) -> FunctionTask[P, Coroutine[None, None, R]]: ...
    @overload
    def workflow(
        self,
        *,
        max_steps: int = ...,
        max_bytes: int = ...,
        removed: Sequence[str] = ...,
        new_calls: NewCalls = ...,
        **options: Unpack[TaskOptions[Any]],
    ) -> WorkflowDecorator: ...
    def workflow(
        self,
        function: Any = None,
        *,
        max_steps: int = STEPS_MAX,
        max_bytes: int = VALUES_MAX_BYTES,
        removed: Sequence[str] = (),
        new_calls: NewCalls = "run",
        **options: Unpack[TaskOptions[Any]],
    ) -> Any:
        """Turn the decorated `async def` into a workflow, which is enqueued like a task.

        It can await `task.run`, `awa.step`, `awa.gather`, `awa.sleep` and `awa.receive`. After each
        wait it runs again from the top, and finished calls return their recorded values.
        `max_steps` (10,000) and `max_bytes` (64 MiB) limit its journal. `removed` names the calls
        that open workflows have recorded, but no longer have to reach. With `new_calls="stop"`, a
        call that a deploy has put before recorded ones raises WorkflowChanged instead of starting.
        The other options are those of `task`.
        """

        def register(function: Callable[..., Any]) -> FunctionTask[..., Any]:
            refuse_method(function)
            signature = Signature(function)
            workflow = Workflow(signature, _run_attempt, max_steps, max_bytes, removed, new_calls)
            workflow.check(options)
            task = self.tasks.add(dict, workflow, signature, **options)
            return FunctionTask(self, task, signature)

        return register if function is None else register(function)

    async def signal(
        self,
        job: Job[Any] | int,
        name: str,
        payload: object = None,
        *,
        connection: object = None,
        by: str | None = None,
        idempotency_key: str | None = None,
    ) -> int:
        """Send a signal to a workflow, which keeps it until `awa.receive`. Returns the signal's id.

        With `connection`, the signal becomes part of its transaction. It is an `awa.Transaction`,
        or a connection or session that `awa.bridge` accepts. `by` names the sender. Of the signals
        with the same name and `idempotency_key`, a workflow gets only the first, whose id is
        returned. Raises ValidationError, NotFound, and Conflict if the workflow has ended.
        """
        options = {"by": by, "idempotency_key": idempotency_key}
        if connection is None:
            send = partial(self._signal, job, name, payload, options)
            return await (send() if CURRENT_REPLAY.get() is None else signal_once(name, send))
        if isinstance(connection, Transaction):
            async with connection._turn:
                return await send_signal(connection.connection, job, name, payload, **options)
        return await send_signal(bridged(connection, blocking=False), job, name, payload, **options)

    @in_job_database()
    async def _signal(
        self, job_id: Job[Any] | int, name: str, payload: object, options: dict[str, str | None]
    ) -> int:
        async with self.connection() as conn:
            return await send_signal(conn, job_id, name, payload, **options)


def _run_attempt(workflow: Workflow, job: Job[Any]) -> Awaitable[object]:
    """Import the replay at the first job, and not when a workflow is defined."""
    return run_workflow(workflow, job)


def signal_sync(connection: object, *args: Any, **options: Any) -> int:
    """Send a signal through a blocking connection, in the thread that owns it."""
    return at_once(send_signal(bridged(connection, blocking=True), *args, **options))
