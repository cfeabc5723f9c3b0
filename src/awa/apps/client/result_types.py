"""The signatures of `task.result` and `task.result_sync`, which only type checkers import.

They take the task's return type first, and then remove the coroutine and outcomes such as `Snooze`.
With overloads on the task itself, mypy infers `Any` if a parameter contains `Any`, as `Job` does.
"""

from collections.abc import Callable, Coroutine
from datetime import timedelta
from typing import Any, Protocol, overload

from awa.core.job import Job
from awa.core.outcome import Outcome


class ResultMethod(Protocol):
    """`result` as an attribute of the class."""

    def __get__[T](self, task: Callable[..., T], owner: object = None, /) -> ResultCall[T]: ...


class ResultCall[R]:
    """`result` of a task whose function returns `R`."""

    @overload
    def __call__[T](
        self: ResultCall[Coroutine[Any, Any, T | Outcome]],
        job_or_id: Job[Any] | int,
        timeout: float | timedelta | None = None,
    ) -> Coroutine[Any, Any, T]: ...
    @overload
    def __call__[T](
        self: ResultCall[T | Outcome],
        job_or_id: Job[Any] | int,
        timeout: float | timedelta | None = None,
    ) -> Coroutine[Any, Any, T]: ...
    def __call__(self, job_or_id: Job[Any] | int, timeout: float | timedelta | None = None) -> Any:
        """Wait for a job of this task to complete, and return its result as the declared type."""


class SyncResultMethod(Protocol):
    """`result_sync` as an attribute of the class."""

    def __get__[T](self, task: Callable[..., T], owner: object = None, /) -> SyncResultCall[T]: ...


class SyncResultCall[R]:
    """`result_sync` of a task whose function returns `R`."""

    @overload
    def __call__[T](
        self: SyncResultCall[Coroutine[Any, Any, T | Outcome]],
        job_or_id: Job[Any] | int,
        timeout: float | timedelta | None = None,
    ) -> T: ...
    @overload
    def __call__[T](
        self: SyncResultCall[T | Outcome],
        job_or_id: Job[Any] | int,
        timeout: float | timedelta | None = None,
    ) -> T: ...
    def __call__(self, job_or_id: Job[Any] | int, timeout: float | timedelta | None = None) -> Any:
        """Wait for a job of this task to complete, and return its result as the declared type."""
