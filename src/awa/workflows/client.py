"""The client's method for reading a workflow."""

from __future__ import annotations

from typing import TYPE_CHECKING

from awa.core import lazy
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
        self, job_id: int, *, limit: int = 100, cursor: str | None = None
    ) -> WorkflowDetail:
        """Return the latest steps of a workflow, and what it waits for.

        For earlier steps, pass its `next_cursor`. Values above 256 KiB are left out. Raises
        ValidationError, and NotFound also for a job that isn't a workflow.
        """
        async with (
            self.connection() as conn,
            reading.snapshot(conn),
            reading.omitting_large(conn, reading.PYTHON_FACTOR),
        ):
            return await read.get(conn, job_id, limit=limit, cursor=cursor)
