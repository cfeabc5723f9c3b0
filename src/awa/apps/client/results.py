"""`task.result`, which returns a job's result as the type that its task declares."""

from __future__ import annotations

from contextlib import suppress
from datetime import timedelta
from typing import TYPE_CHECKING, Any, TypeAlias, cast

from awa.core import lazy
from awa.core.arguments.signature import Signature
from awa.core.errors import Conflict, DatabaseError, NotFound, ValidationError, invalid_field
from awa.core.job import Job, id_of
from awa.core.options import JobOptions
from awa.core.support.waiting import running_loop
from awa.core.tasks.task import Task
from awa.jobs.client import JobMethods

if TYPE_CHECKING:
    from awa.apps.client.result_types import ResultMethod, SyncResultMethod
    from awa.bridge import at_once
    from awa.toolkit.connector import Connector
    from awa.workflows.values.job_results import read_result
else:
    at_once = lazy.name("awa.bridge", "at_once")
    read_result = lazy.name("awa.workflows.values.job_results", "read_result")

_Stored: TypeAlias = tuple[object, dict[str, Any]]  # the JSON value of a result, and its notes


def _typed(method: object) -> ResultMethod:
    return cast("ResultMethod", method)


def _typed_sync(method: object) -> SyncResultMethod:
    return cast("SyncResultMethod", method)


class TaskResults:
    """The part of a function task that reads results."""

    _client: Any
    _task: Task[Any]
    _signature: Signature
    _options: JobOptions

    @_typed
    async def result(
        self,
        job_or_id: Job[Any] | int,
        timeout: float | timedelta | None = None,  # noqa: ASYNC109
    ) -> Any:
        """Wait for a job of this task to complete, and return its result as the declared type.

        Args:
            job_or_id: The job, or its ID.
            timeout: How long to wait, in seconds or as a timedelta. By default, there is no limit.

        Returns:
            The result as the handler has returned it, converted to the function's return type.

        Raises:
            JobFailed: If the job failed permanently or was cancelled.
            NotFound: If the job doesn't exist, its transaction hasn't committed yet, or its result
                has expired.
            TimeoutError: If the job hasn't ended in time. This doesn't affect the job.
            ValidationError: If the job has another kind, or its result couldn't be stored, doesn't
                fit the annotation, or would come back changed.

        Example:
            >>> @client.task
            ... async def divide(a: int, b: int) -> tuple[int, int]:
            ...     return divmod(a, b)
            >>> job = await divide.enqueue(7, 2)
            >>> await client.start(["default"])
            >>> await divide.result(job, timeout=60)
            (3, 1)
        """
        return self._decoded(job_or_id, *await self._stored_result(job_or_id, timeout))

    @_typed_sync
    def result_sync(
        self, job_or_id: Job[Any] | int, timeout: float | timedelta | None = None
    ) -> Any:
        """Wait for a job's result from synchronous code, and return it as the declared type.

        Args:
            job_or_id: The job, or its ID.
            timeout: How long to wait, in seconds or as a timedelta. By default, there is no limit.

        Returns:
            The result as the handler has returned it, converted to the function's return type.

        Raises:
            JobFailed: If the job failed permanently or was cancelled.
            NotFound: If the job doesn't exist, its transaction hasn't committed yet, or its result
                has expired.
            TimeoutError: If the job hasn't ended in time. This doesn't affect the job.
            ValidationError: If the job has another kind, or its result couldn't be stored, doesn't
                fit the annotation, or would come back changed.
            Conflict: If waiting would block the event loop of the client's own worker.
        """
        return self._decoded(job_or_id, *self._stored_result_sync(job_or_id, timeout))

    async def _stored_result(self, job: Job[Any] | int, limit: float | timedelta | None) -> _Stored:
        client = self._client._eager or self._client._producer()
        with suppress(NotFound):  # a result may be kept longer than its job
            self._check_kind(job if isinstance(job, Job) else await _find_job(client, job, limit))
        return await client.result(job, limit), await client._result_notes(job)

    def _stored_result_sync(self, job: Job[Any] | int, limit: float | timedelta | None) -> _Stored:
        if self._client._eager is not None:
            return at_once(self._stored_result(job, limit))
        connector: Connector = self._client._producer()._connector
        if (loop := running_loop()) is None or loop is not connector.worker_loop:
            return connector.call_on_pool(self._stored_result(job, limit))
        try:
            return connector.call_on_pool(self._stored_result(job, 0))
        except TimeoutError:
            raise Conflict(
                f"waiting for job {id_of(job)} would block the event loop of the client's worker",
                hint="in async code, use: await task.result(job)",
            ) from None

    def _check_kind(self, job: Job[Any]) -> None:
        if job.kind not in (self._task.kind, *self._task.aliases, self._options.get("kind")):
            raise invalid_field(
                "job",
                f"job {job.id} has the kind {job.kind}, not {self._task.kind}",
                hint="call result on the job's own task, or client.result for the JSON value",
            )

    def _decoded(self, job: Job[Any] | int, stored: object, notes: dict[str, Any]) -> object:
        try:
            return read_result(self._signature, stored, notes)
        except ValueError as problem:
            raise ValidationError(
                f"the result of job {id_of(job)} can't be read with the return annotation of "
                f"{self._task.kind}, because {problem}",
                hint="change the annotation, or call client.result for the JSON value",
            ) from None


async def _find_job(client: Any, job_id: int, limit: float | timedelta | None) -> Job[Any]:
    """Return the job, if possible before it ends, so that a wrong kind is reported at once."""
    if isinstance(client, JobMethods) and isinstance(job_id, int):
        with suppress(DatabaseError):  # `wait_job` outlasts an outage, and raises other errors
            # Django's own `get_job` needs the view's thread, which `result_sync` blocks.
            return await JobMethods.get_job(client, job_id)
    ended: Job[Any] = await client.wait_job(job_id, limit)
    return ended
