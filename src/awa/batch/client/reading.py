"""The client's methods for reading bulk operations and waiting for them."""

from __future__ import annotations

import asyncio
from datetime import timedelta
from functools import partial
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Final
from uuid import UUID

from awa.batch.operation import FINAL_OPERATION_STATES
from awa.batch.rows import Item, Operation, Unmatched
from awa.core import lazy
from awa.core.checks import PAGE_DEFAULT_ROWS
from awa.core.errors import DatabaseError
from awa.core.support.waiting import Backoff
from awa.core.units.times import in_seconds
from awa.toolkit import merge
from awa.toolkit.client import ClientBase

if TYPE_CHECKING:
    from awa.batch import service
    from awa.batch.client import omissions
    from awa.batch.report import outages
else:
    omissions = lazy.module("awa.batch.client.omissions")
    outages = lazy.module("awa.batch.report.outages")
    service = lazy.module("awa.batch.service")


# The shortest and the longest interval between two queries while waiting.
WAIT_FIRST_S: Final = 0.05
WAIT_LONGEST_S: Final = 1.0


class ReadingMethods(ClientBase):
    """The client's methods for reading bulk operations and waiting for them."""

    async def list_batch_operations(
        self, *, state: str | None = None, limit: int = PAGE_DEFAULT_ROWS
    ) -> list[Operation]:
        """List bulk operations, newest first.

        Use `batch_operations_page` to read beyond `limit`.

        Args:
            state: Return only operations in this state: "pending", "scanning", "running", "paused",
                "cancelling", "completed", "cancelled" or "failed".
            limit: The maximum number of results, from 1 to 1,000.

        Returns:
            The operations, without the `totals`, `undos` and `chunk_times` that
            `get_batch_operation` adds.

        Raises:
            ValidationError: If an argument is invalid.
        """
        read = partial(self.batch_operations_page, state=state, limit=limit)
        return await merge.pages(read, limit)  # a fleet's page can be short

    async def batch_operations_page(
        self,
        *,
        state: str | None = None,
        limit: int = PAGE_DEFAULT_ROWS,
        cursor: str | None = None,
    ) -> tuple[list[Operation], str | None]:
        """Return one page of bulk operations, newest first.

        Args:
            state: Return only operations in this state: "pending", "scanning", "running", "paused",
                "cancelling", "completed", "cancelled" or "failed".
            limit: The maximum number of results, from 1 to 1,000.
            cursor: The cursor that was returned with the previous page, or None for the first page.

        Returns:
            The operations and the cursor of the next page, which is None on the last page. In a
            fleet, a page filtered by `state` can be short even though more pages follow.

        Raises:
            ValidationError: If an argument is invalid.
        """
        return await service.operations_page(
            self._databases, state=state, limit=limit, cursor=cursor
        )

    async def get_batch_operation(self, operation_id: UUID | str) -> Operation:
        """Return a bulk operation with its current progress.

        `client.bulk.get` does the same.

        Args:
            operation_id: The operation's ID, or a unique prefix of at least four characters.

        Returns:
            The operation with its `state`. Each of its `total_matched` jobs counts as `pending`,
            `processed`, `skipped` or `errored`, and `totals` breaks the outcomes down by reason.
            `total_matched` is None until the leader has listed the jobs.

        Raises:
            NotFound: If the operation doesn't exist.
        """
        return await service.get(self._databases, operation_id)

    async def wait_batch_operation(
        self,
        operation_id: UUID | str,
        *,
        timeout: float | timedelta | None = None,  # noqa: ASYNC109
    ) -> Operation:
        """Wait until a bulk operation has completed, failed or been cancelled.

        Waiting doesn't run the operation. A process with the maintenance role must be running: a
        worker with the default roles, or this client after
        `await client.start(roles=["maintenance"])`. The call also keeps waiting while the operation
        is paused or needs an approval, and while the database fails over.

        `client.bulk.wait` does the same.

        Args:
            operation_id: The operation's ID, or a unique prefix of at least four characters.
            timeout: How long to wait, in seconds or as a timedelta. None waits indefinitely.

        Returns:
            The operation. Check its `state`, because "failed" and "cancelled" raise no exception.
            `processed` counts the changed jobs, and `skipped` and `errored` count the jobs that it
            couldn't change or didn't need to. In a fleet, it is "failed" while `missing` lists
            databases that haven't received it.

        Raises:
            NotFound: If the operation doesn't exist.
            TimeoutError: If the operation hasn't ended in time. It isn't cancelled.
        """
        timeout = in_seconds(timeout)
        deadline_s = inf if timeout is None else monotonic() + timeout
        backoff = Backoff(WAIT_FIRST_S, WAIT_LONGEST_S, 1.02)
        read = partial(self.get_batch_operation, operation_id)
        while True:
            try:
                operation = await outages.outlasting(read, deadline_s)
            except DatabaseError as error:
                if not outages.is_outage(error):
                    raise
                raise TimeoutError(
                    f"operation {operation_id} can't be read after {timeout:g} s: {error.message}"
                ) from error
            if operation["state"] in FINAL_OPERATION_STATES:
                return omissions.reported(operation)
            remaining_s = deadline_s - monotonic()
            if remaining_s <= 0:
                raise TimeoutError(
                    f"operation {operation_id} is still {operation['state']} after {timeout:g} s"
                )
            await asyncio.sleep(min(backoff.advance(), remaining_s))

    async def list_batch_operation_items(
        self,
        operation_id: UUID | str,
        *,
        outcome: str | None = None,
        reason: str | None = None,
        limit: int = PAGE_DEFAULT_ROWS,
    ) -> list[Item]:
        """List what a bulk operation did to each of its jobs, ordered by job ID.

        Use `batch_operation_items_page` to read beyond `limit`.

        Args:
            operation_id: The operation's ID, or a unique prefix of at least four characters.
            outcome: Return only items in this state: "pending", "processed", "skipped" or
                "errored".
            reason: Return only items with this reason, such as "claimed" or "unique_conflict".
            limit: The maximum number of results, from 1 to 1,000.

        Returns:
            One item per job, with its `job_id`, its outcome in `state`, the `reason`, any `error`,
            and the job's previous values in `before`.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the operation doesn't exist.
        """
        items, _ = await self.batch_operation_items_page(
            operation_id, outcome=outcome, reason=reason, limit=limit
        )
        return items

    async def get_unmatched_values(self, operation_id: UUID | str) -> Unmatched:
        """Return the entries of a bulk operation's list that selected no job.

        This applies to operations whose filter has `ids`, `ids_in` or `args_in`.

        Args:
            operation_id: The operation's ID, or a unique prefix of at least four characters.

        Returns:
            The values as strings, by reason. `no_job` lists the values without a matching job, and
            `not_eligible` the values whose jobs the operation can't change. For the values in
            `unchecked`, Awa couldn't determine which of the two applies.

        Raises:
            NotFound: If the operation doesn't exist.
            Conflict: If the filter has no list, or the leader hasn't finished listing the jobs.
        """
        return await service.unmatched(self._databases, operation_id)

    async def batch_operation_items_page(
        self,
        operation_id: UUID | str,
        *,
        outcome: str | None = None,
        reason: str | None = None,
        limit: int = PAGE_DEFAULT_ROWS,
        cursor: str | None = None,
    ) -> tuple[list[Item], str | None]:
        """Return one page of a bulk operation's results for its jobs, ordered by job ID.

        Args:
            operation_id: The operation's ID, or a unique prefix of at least four characters.
            outcome: Return only items in this state: "pending", "processed", "skipped" or
                "errored".
            reason: Return only items with this reason, such as "claimed" or "unique_conflict".
            limit: The maximum number of results, from 1 to 1,000.
            cursor: The cursor that was returned with the previous page, or None for the first page.

        Returns:
            The items, as in `list_batch_operation_items`, and the cursor of the next page, which is
            None on the last page.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the operation doesn't exist.
        """
        return await service.items_page(
            self._databases,
            operation_id,
            outcome=outcome,
            reason=reason,
            limit=limit,
            cursor=cursor,
        )
