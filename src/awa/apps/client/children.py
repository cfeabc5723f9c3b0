"""`task.run`, which calls a task from a workflow."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, Concatenate, overload

from awa.core import context, lazy
from awa.core.arguments.signature import Signature
from awa.core.errors import invalid_field
from awa.core.job import Job
from awa.core.options import JobOptions
from awa.core.tasks.prepare import NewJob, draft_call, prepare
from awa.core.tasks.task import Task

if TYPE_CHECKING:
    from awa.workflows.calls.children import Child
else:
    Child = lazy.name("awa.workflows.calls.children", "Child")


class ChildCalls[**P, R]:
    """The part of a function task that workflows use."""

    _task: Task[Any]
    _signature: Signature
    _connection: Any
    _place: dict[str, Any]
    _step: str | None = None

    if TYPE_CHECKING:

        def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R: ...

        def _options_now(self) -> JobOptions: ...

    @overload
    def run[**Q, T](  # type: ignore[misc]
        self: Callable[Concatenate[Job[Any], Q], Coroutine[Any, Any, T]],
        /,
        *args: Q.args,
        **kwargs: Q.kwargs,
    ) -> Coroutine[None, None, T]: ...
    @overload
    def run[**Q, T](  # type: ignore[misc]
        self: Callable[Concatenate[Job[Any], Q], T], /, *args: Q.args, **kwargs: Q.kwargs
    ) -> Coroutine[None, None, T]: ...
    @overload
    def run[**Q, T](  # type: ignore[misc]
        self: Callable[Q, Coroutine[Any, Any, T]], /, *args: Q.args, **kwargs: Q.kwargs
    ) -> Coroutine[None, None, T]: ...
    @overload
    def run(self, /, *args: P.args, **kwargs: P.kwargs) -> Coroutine[None, None, R]: ...
    def run(self, /, *args: Any, **kwargs: Any) -> Any:
        """Run the task as a child job of the current workflow.

        The job starts when you await the call. The workflow frees its worker slot until the job has
        ended.

        Args:
            *args: The positional arguments for the task's function, without its `job` parameter.
            **kwargs: The keyword arguments for the task's function.

        Returns:
            An awaitable for the task's result, which is decoded according to its return annotation.

        Raises:
            ChildFailed: If the child job fails permanently or is cancelled.
            WorkflowError: If it is called outside a workflow.
        """

        def new_job() -> NewJob:
            if self._connection is not None or self._place:
                hint = "remove the option: a child commits with its step, in the same database"
                raise invalid_field("options", "has a connection, key or database", hint=hint)
            call = draft_call(self._task, self._signature, args, kwargs, self._options_now())
            return prepare(call, {})

        return Child(self._task, self._step, lambda: self._signature.bind(args, kwargs), new_job)

    def _refuse_in_workflow(self, verb: str = "enqueue") -> None:
        """Stop a workflow whose body enqueues or calls the task, which each replay would repeat."""
        if (replay := context.CURRENT_REPLAY.get()) is not None:
            kind = self._task.kind
            replay.refuse_repeated(f"{verb} {kind}", f"await {kind}.run(…)")
