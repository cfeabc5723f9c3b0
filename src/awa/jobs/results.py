"""The client's methods that wait for jobs and return their results."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING, Any

from awa.core import lazy
from awa.core.errors import NotFound, invalid_field
from awa.core.job import Job, JobFailed
from awa.core.json import plain_value
from awa.core.states import JobState
from awa.core.support.waiting import waiting_for
from awa.core.units.times import in_seconds
from awa.toolkit.client import ClientBase
from awa.toolkit.fleet import in_job_database

if TYPE_CHECKING:
    from awa.core.db import run
    from awa.core.engine.change import check_job_id
    from awa.core.engine.working.results import read_notes
    from awa.jobs import waiting
else:
    run = lazy.module("awa.core.db.run")
    check_job_id = lazy.name("awa.core.engine.change", "check_job_id")
    read_notes = lazy.name("awa.core.engine.working.results", "read_notes")
    waiting = lazy.module("awa.jobs.waiting")


class ResultMethods(ClientBase):
    """The client's methods for results."""

    @property
    def _waiters(self) -> waiting.Waiters:
        return self._connector.per_loop(waiting.Waiters, self)

    @in_job_database(waits=True)
    async def wait_job(
        self,
        job: Job[Any] | int,
        timeout: float | timedelta | None = None,  # noqa: ASYNC109
    ) -> Job[Any]:
        """Wait until a job has completed, failed permanently or been cancelled.

        Args:
            job: The job, or its ID.
            timeout: How long to wait, in seconds or as a timedelta. By default, there is no limit.

        Returns:
            The job in its final state. Unlike `result`, this method also returns if the job failed.

        Raises:
            NotFound: If the job doesn't exist, or its transaction hasn't committed yet.
            TimeoutError: If the job hasn't ended in time. This doesn't affect the job.
            ValidationError: If the ID or the timeout is invalid.
        """
        job_id = _id_of(job)
        timeout = in_seconds(timeout)
        if timeout is not None and not (
            type(plain_value(timeout)) in (int, float) and timeout >= 0
        ):
            raise invalid_field("timeout", f"expected 0 or more seconds, or None, got {timeout!r}")
        await self.open()
        with waiting_for(job_id):
            ended = await self._waiters.wait(job_id, timeout)
        if isinstance(job, Job) and _has_taken_id(ended, job):
            raise NotFound(
                f"job {job_id} was lost, and another job has its id now",
                hint="this can happen after a restore or a failover; enqueue it again",
                details={"id_reused": True},
            )
        return ended

    @in_job_database(waits=True)
    async def result(
        self,
        job: Job[Any] | int,
        timeout: float | timedelta | None = None,  # noqa: ASYNC109
    ) -> Any:
        """Wait for a job to complete, and return its handler's return value.

        Args:
            job: The job, or its ID.
            timeout: How long to wait, in seconds or as a timedelta. By default, there is no limit.

        Returns:
            The return value as decoded JSON. For example, a dataclass comes back as a dict. For the
            value with its types, call the task's own `result`.

        Raises:
            JobFailed: If the job failed permanently or was cancelled.
            NotFound: If the job doesn't exist, its transaction hasn't committed yet, or its result
                has expired.
            TimeoutError: If the job hasn't ended in time. This doesn't affect the job.
            ValidationError: If the result couldn't be stored, or the ID or the timeout is invalid.

        Example:
            >>> @client.task
            ... async def add(a: int, b: int) -> int:
            ...     return a + b
            >>> job = await add.enqueue(2, 3)
            >>> await client.start(["default"])
            >>> await client.result(job, timeout=60)
            5
        """
        try:
            ended = await self.wait_job(job, timeout)
        except NotFound as missing:  # a result may be kept longer than its job
            if "id_reused" in (missing.details or {}):
                raise
            async with self.connection() as conn:
                if (stored := await run.value(conn, "awa.result_of", {"id": _id_of(job)})) is None:
                    await read_notes(conn, _id_of(job))
                    raise
            return stored
        if ended.state is not JobState.COMPLETED:
            raise JobFailed.of(ended)
        if ended.result is None:
            async with self.connection() as conn:
                await read_notes(conn, ended.id)
                params = {"id": ended.id, "at": ended.finalized_at}
                if await run.value(conn, "jobs/results_expired", params):
                    raise NotFound(
                        f"job {ended.id} has completed, but its result has expired",
                        hint="AWA_RESULT_RETENTION_HOURS sets how long results are kept",
                    )
        return ended.result

    @in_job_database(waits=True)
    async def _result_notes(self, job: Job[Any] | int) -> dict[str, Any]:
        async with self.connection() as conn:
            return await read_notes(conn, job.id if isinstance(job, Job) else int(job))


def _id_of(job: Job[Any] | int) -> int:
    return job.id if isinstance(job, Job) else check_job_id(job, field="job")


def _has_taken_id(stored: Job[Any], job: Job[Any]) -> bool:
    """Return whether `stored` is a newer job than `job`, as far as the time of `job` is known."""
    # Django without USE_TZ drops the time zone, and a duplicate may not have its holder's time.
    is_known = job.created_at.tzinfo is not None and job.insertion in (None, "inserted")
    return is_known and stored.created_at.timestamp() > job.created_at.timestamp()
