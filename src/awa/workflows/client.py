"""The client's method for reading a workflow."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from awa.core import lazy
from awa.core.job import Job, id_of
from awa.toolkit.client import ClientBase
from awa.toolkit.fleet import in_job_database

if TYPE_CHECKING:
    from awa.core.db import reading
    from awa.workflows import read
    from awa.workflows.read import WorkflowDetail
else:
    reading = lazy.module("awa.core.db.reading")
    read = lazy.module("awa.workflows.read")
    WorkflowDetail = lazy.hint("awa.workflows.read", "WorkflowDetail")


class JournalMethods(ClientBase):
    """The client's method for reading a workflow."""

    @in_job_database()
    async def get_workflow(
        self, job_id: Job[Any] | int, *, limit: int = 100, cursor: str | None = None
    ) -> WorkflowDetail:
        """Return a workflow's latest steps, and what it is waiting for.

        Args:
            job_id: The workflow's job, or its ID.
            limit: The maximum number of steps, from 1 to 1,000.
            cursor: The `next_cursor` of the previous result, to read earlier steps.

        Returns:
            The workflow with its `state`, its `steps` (oldest first), what it `waits_for`, and the
            descendants that it is `blocked_by`. `next_cursor` is None if there are no earlier
            steps. Values above 256 KiB are left out.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the job doesn't exist, isn't a workflow, or hasn't started yet.
        """
        async with (
            self.connection() as conn,
            reading.snapshot(conn),
            reading.omitting_large(conn, reading.PYTHON_FACTOR),
        ):
            return await read.get(conn, id_of(job_id), limit=limit, cursor=cursor)
