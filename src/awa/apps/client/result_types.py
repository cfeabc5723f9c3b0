"""The signatures of `task.result` and `task.result_sync`, which only type checkers import.

They take the task's return type first, and then remove the coroutine and outcomes such as `Snooze`.
With overloads on the task itself, mypy infers `Any` if a parameter contains `Any`, as `Job` does.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from datetime import timedelta
from typing import Any, Generic, Protocol, TypeVar, overload

from awa.core.job import Job
from awa.core.outcome import Outcome

T = TypeVar("T")
R_co = TypeVar("R_co", covariant=True)


class ResultMethod(Protocol):
    """`result` as an attribute of the class."""

    def __get__(self, task: Callable[..., T], owner: object = None, /) -> ResultCall[T]: ...


class ResultCall(Generic[R_co]):
    """`result` of a task whose function returns `R_co`."""

    @overload
    def __call__(
        self: ResultCall[Coroutine[Any, Any, T | Outcome]],
        job_or_id: Job[Any] | int,
        timeout: float | timedelta | None = None,
    ) -> Coroutine[Any, Any, T]: ...
    @overload
    def __call__(
        self: ResultCall[T | Outcome],
        job_or_id: Job[Any] | int,
        timeout: float | timedelta | None = None,
    ) -> Coroutine[Any, Any, T]: ...
    def __call__(self, job_or_id: Job[Any] | int, timeout: float | timedelta | None = None) -> Any:
        """Wait for a job of this task to complete, and return its result as the declared type."""


class SyncResultMethod(Protocol):
    """`result_sync` as an attribute of the class."""

    def __get__(self, task: Callable[..., T], owner: object = None, /) -> SyncResultCall[T]: ...


class SyncResultCall(Generic[R_co]):
    """`result_sync` of a task whose function returns `R_co`."""

    @overload
    def __call__(
        self: SyncResultCall[Coroutine[Any, Any, T | Outcome]],
        job_or_id: Job[Any] | int,
        timeout: float | timedelta | None = None,
    ) -> T: ...
    @overload
    def __call__(
        self: SyncResultCall[T | Outcome],
        job_or_id: Job[Any] | int,
        timeout: float | timedelta | None = None,
    ) -> T: ...
    def __call__(self, job_or_id: Job[Any] | int, timeout: float | timedelta | None = None) -> Any:
        """Wait for a job of this task to complete, and return its result as the declared type."""
