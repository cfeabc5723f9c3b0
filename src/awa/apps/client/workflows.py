"""`client.workflow` and `client.signal`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol, Unpack, overload

from awa.apps.client.function_task import FunctionTask
from awa.apps.client.tasks import TaskMethods
from awa.core import lazy
from awa.core.arguments.signature import Signature
from awa.core.arguments.wrappers import refuse_method
from awa.core.context import CURRENT_REPLAY
from awa.core.job import Job
from awa.core.tasks.task import TaskOptions
from awa.jobs.client.transaction import Transaction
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


class WorkflowDecorator(Protocol):
    """The result of `client.workflow(queue=…)`."""

    def __call__[**P, R](
        self, function: Callable[P, Coroutine[Any, Any, R]], /
    ) -> FunctionTask[P, Coroutine[None, None, R]]: ...


class WorkflowMethods(TaskMethods):
    """The client's methods for workflows."""

    @overload
    def workflow[**P, R](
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
        new_calls: NewCalls = "stop",
        **options: Unpack[TaskOptions[Any]],
    ) -> Any:
        """Register an async function as a durable workflow, which you enqueue like a task.

        A workflow can await `task.run`, `awa.step`, `awa.gather`, `awa.first`, `awa.sleep` and
        `awa.receive`. Their results are recorded in its journal. After a wait, the function is
        replayed from the top, and finished calls return their recorded results. The function must
        therefore be deterministic: put side effects in tasks or steps.

        Args:
            function: The function, when you use the decorator without parentheses.
            max_steps: The maximum number of steps in the journal. Defaults to 10,000.
            max_bytes: The maximum size of the recorded values. Defaults to 64 MiB.
            removed: The names of calls that you have removed from the code, but that unfinished
                workflows have already recorded.
            new_calls: What happens if a deploy adds a call before recorded calls. "stop" (the
                default) raises `WorkflowChanged`, so put the call behind `awa.patched`. "run" runs
                it, although it may replace a recorded call and repeat its effect.
            **options: The task options that `awa.TaskOptions` explains: `kind`, `aliases`, `queue`,
                `priority`, `tags`, `max_attempts`, `backoff`, `autoretry_for`, `timeout`,
                `expires`, `unique_opts`, `concurrency_key`, `concurrency_limit`, `sequential`,
                `scope`, `on_completed`, `on_failed`, `unknown_args` and `keep`. Workflows don't
                support `executor` or `debounce`.

        Returns:
            An `awa.FunctionTask`, or a decorator that creates one.

        Raises:
            ValidationError: If the function isn't async, or an option is invalid.
            Conflict: If another task already has this kind.

        Example:
            >>> @client.task
            ... async def add(a: int, b: int) -> int:
            ...     return a + b
            >>> @client.workflow
            ... async def add_three(a: int, b: int, c: int) -> int:
            ...     subtotal = await add.run(a, b)
            ...     return await add.run(subtotal, c)
            >>> job = await add_three.enqueue(1, 2, 3)
            >>> attempts = await awa.testing.drain(client)  # or start a worker
            >>> await client.result(job)
            6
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
        """Send a signal to a workflow, which reads it with `awa.receive`.

        The signal is stored, so you can send it before the workflow starts waiting.

        Args:
            job: The workflow's job, or its ID.
            name: The name that the workflow passes to `awa.receive`.
            payload: The value that `awa.receive` returns. It is stored as JSON.
            connection: Send the signal in the transaction of this `awa.Transaction`, or of a
                connection or session that `awa.bridge` accepts.
            by: The name of the sender, which is recorded with the signal.
            idempotency_key: Makes it safe to repeat the call. A workflow receives only the first
                signal with the same name and key.

        Returns:
            The signal's ID. A repeated call with an idempotency key returns the first signal's ID.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the job doesn't exist.
            Conflict: If the workflow has ended.

        Example:
            >>> @client.workflow
            ... async def review(order: int) -> bool:
            ...     return await awa.receive("approved", bool)
            >>> job = await review.enqueue(7)
            >>> signal_id = await client.signal(job, "approved", True, by="ada")
            >>> attempts = await awa.testing.drain(client)  # or start a worker
            >>> await client.result(job)
            True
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
