"""The client's methods that read and export jobs."""

from __future__ import annotations

from collections.abc import Mapping
from os import PathLike
from typing import IO, TYPE_CHECKING, Any

from awa.core import lazy
from awa.core.checks import PAGE_DEFAULT_ROWS
from awa.core.job import Job, id_of
from awa.core.states import JobState
from awa.toolkit.client import ClientBase
from awa.toolkit.fleet import in_job_database

if TYPE_CHECKING:
    from awa.core.db import reading
    from awa.core.engine import change as engine
    from awa.core.query.filter import JobFilter
    from awa.jobs import listing
    from awa.jobs.export import export_to
else:
    export_to = lazy.name("awa.jobs.export", "export_to")
    reading = lazy.module("awa.core.db.reading")
    engine = lazy.module("awa.core.engine.change")
    JobFilter = lazy.name("awa.core.query.filter", "JobFilter")
    listing = lazy.module("awa.jobs.listing")


class ReadingMethods(ClientBase):
    """Read jobs."""

    @in_job_database()
    async def get_job(self, job_id: Job[Any] | int, *, large_args: bool = False) -> Job[Any]:
        """Return a job in its current state.

        Args:
            job_id: The job, or its ID.
            large_args: Also load arguments above 16 MiB. By default, they are replaced by
                `{"_awa_omitted": …}`.

        Returns:
            The job, with its `args` as JSON values. It is a snapshot, so call again to see changes.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the job doesn't exist, or was deleted after its retention period.

        Example:
            >>> job = await client.insert({"to": "ada"}, kind="send_mail", queue="mail")
            >>> (await client.get_job(job.id)).args
            {'to': 'ada'}
        """
        size_factor = None if large_args else reading.PYTHON_FACTOR
        async with self.connection() as conn, reading.omitting_large(conn, size_factor):
            return await engine.get_job(conn, id_of(job_id))

    async def list_jobs(
        self,
        filter: JobFilter | Mapping[str, Any] | str | None = None,
        *,
        state: JobState | str | None = None,
        kind: str | None = None,
        queue: str | None = None,
        tag: str | None = None,
        limit: int = PAGE_DEFAULT_ROWS,
        before_id: int | None = None,
    ) -> list[Job[Any]]:
        """List the jobs that match all given conditions, newest first.

        Args:
            filter: An `awa.JobFilter`, a mapping of its fields, or a search such as
                `"kind:send_invoice release:1.5.0"`. None selects all jobs.
            state: Return only jobs in this `awa.JobState`, such as "failed".
            kind: Return only jobs of this kind.
            queue: Return only jobs in this queue.
            tag: Return only jobs with this tag.
            limit: The maximum number of results, from 1 to 1,000.
            before_id: Return only jobs with a lower ID. For the next page, pass the ID of the last
                job that you received.

        Returns:
            The jobs. Large arguments are replaced by `{"_awa_omitted": …}`, and `get_job` can load
            them.

        Raises:
            ValidationError: If an argument is invalid.

        Example:
            >>> job = await client.insert({"to": "ada"}, kind="send_mail", queue="mail")
            >>> [job.kind for job in await client.list_jobs("queue:mail state:available")]
            ['send_mail']
        """
        conditions = {"state": state, "kind": kind, "queue": queue, "tag": tag}
        fields = {name: value for name, value in conditions.items() if value is not None}
        JobFilter.parse(fields)  # invalid fields are reported without connecting
        return await listing.jobs_for_program(
            self._databases, filter, fields, limit=limit, before_id=before_id
        )

    async def export_jobs(
        self,
        file: str | PathLike[str] | IO[bytes],
        filter: JobFilter | Mapping[str, Any] | str | None = None,
        *,
        format: str = "ndjson",
    ) -> int:
        """Write the matching jobs to a file, oldest first.

        The export is unmasked, so it includes values that the console hides, such as passwords.

        Args:
            file: A path, or a file that is open in binary mode. With a path, the file appears only
                when the export is complete.
            filter: An `awa.JobFilter`, a mapping of its fields, or a search such as
                `"kind:send_invoice release:1.5.0"`. None selects all jobs.
            format: "ndjson", which `awa enqueue --file` can load, or "csv".

        Returns:
            The number of exported jobs.

        Raises:
            ValidationError: If the filter or the format is invalid, or the path isn't writable.
        """
        return await export_to(self._databases, file, filter, format)
