"""The client's methods for batch operations."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Mapping, Sequence
from datetime import datetime
from functools import partial
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Any, Final, TypeAlias, Unpack
from uuid import UUID

from awa.batch.operation import (
    APPROVAL_EXPIRY_S,
    FINAL_OPERATION_STATES,
    OperationOptions,
    Rate,
    SubmitOptions,
    operation_changes,
)
from awa.batch.rows import Hold, Item, Operation, Preview, Unmatched
from awa.batch.shorthands import Shorthands
from awa.core import lazy
from awa.core.checks import PAGE_DEFAULT_ROWS
from awa.core.errors import DatabaseError
from awa.core.options import UNCHANGED
from awa.core.support.waiting import Backoff
from awa.toolkit import merge
from awa.toolkit.client import ClientBase

if TYPE_CHECKING:
    from awa.batch import fleet, service
    from awa.batch.continuing import rest
    from awa.batch.previewing import preview
    from awa.batch.submitting import submit
    from awa.batch.undoing import undo
    from awa.batch.watching import outages
    from awa.core.query.advising import remarks
    from awa.core.query.filter import JobFilter
else:
    fleet = lazy.module("awa.batch.fleet")
    outages = lazy.module("awa.batch.watching.outages")
    preview = lazy.module("awa.batch.previewing.preview")
    rest = lazy.module("awa.batch.continuing.rest")
    service = lazy.module("awa.batch.service")
    submit = lazy.module("awa.batch.submitting.submit")
    undo = lazy.module("awa.batch.undoing.undo")
    remarks = lazy.module("awa.core.query.advising.remarks")
    JobFilter = lazy.hint("awa.core.query.filter", "JobFilter")

Filter: TypeAlias = JobFilter | Mapping[str, Any] | None

# The shortest and the longest interval between two queries while waiting.
WAIT_FIRST_S: Final = 0.05
WAIT_LONGEST_S: Final = 1.0


class BatchMethods(ClientBase):
    """The client's methods for batch operations."""

    async def preview_batch_operation(
        self, op_kind: str, spec: Mapping[str, Any], filter: Filter = None
    ) -> Preview:
        """Return what an operation would change now: `total_matched`, a `sample`, a breakdown, and
        the expected duration.

        Its `plan_token` binds a submission to these jobs. Changes and locks nothing. Raises
        ValidationError as `submit_batch_operation` does, and TooSlow.
        """
        return await preview.preview(
            self._databases, op_kind, filter, spec, plan_limits=self.settings.plan_limits
        )

    async def submit_batch_operation(
        self,
        op_kind: str,
        spec: Mapping[str, Any],
        filter: Filter = None,
        *,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> Operation:
        """Submit an operation, which the maintenance leader runs, and return it.

        An empty filter needs `allow_all=True`. Raises ValidationError with the invalid fields, and
        Conflict if the idempotency key belongs to another request. With a plan token, jobs that
        arrive after the preview are left out, and counted in `arrived_later`. It then also raises
        PlanDrifted if many older jobs have begun to match, and PlanExpired.
        """
        row = await submit.submit(
            self._databases,
            op_kind,
            filter,
            spec,
            allow_all=allow_all,
            plan_limits=self.settings.plan_limits,
            **options,
        )
        return remarks.logged(row)

    @property
    def bulk(self) -> Shorthands[Awaitable[Operation]]:
        """A method for each operation kind, such as `bulk.cancel(filter)`."""
        return Shorthands(self.submit_batch_operation)

    async def preview_set_priority(self, priority: int, filter: Filter = None) -> Preview:
        """Preview `set_priority`."""
        return await self.preview_batch_operation("set_priority", {"priority": priority}, filter)

    async def set_priority(
        self,
        priority: int,
        filter: Filter = None,
        *,
        allow_all: bool = False,
        **options: Unpack[OperationOptions],
    ) -> Operation:
        """Submit an operation that changes the priority of waiting jobs, and return it."""
        spec = {"priority": priority}
        return await self.submit_batch_operation(
            "set_priority", spec, filter, allow_all=allow_all, **options
        )

    async def preview_move_queue(
        self, queue: str, priority: int | None = None, filter: Filter = None
    ) -> Preview:
        """Preview `move_queue`."""
        spec = {"queue": queue, "priority": priority}
        return await self.preview_batch_operation("move_queue", spec, filter)

    async def move_queue(
        self,
        queue: str,
        priority: int | None = None,
        filter: Filter = None,
        *,
        allow_all: bool = False,
        **options: Unpack[OperationOptions],
    ) -> Operation:
        """Submit an operation that moves waiting jobs to another queue, and return it."""
        spec = {"queue": queue, "priority": priority}
        return await self.submit_batch_operation(
            "move_queue", spec, filter, allow_all=allow_all, **options
        )

    async def list_batch_operations(
        self, *, state: str | None = None, limit: int = PAGE_DEFAULT_ROWS
    ) -> list[Operation]:
        """Return operations, newest first. `batch_operations_page` returns more than `limit`."""
        read = partial(self.batch_operations_page, state=state, limit=limit)
        return await merge.pages(read, limit)  # a fleet's page can be short

    async def batch_operations_page(
        self,
        *,
        state: str | None = None,
        limit: int = PAGE_DEFAULT_ROWS,
        cursor: str | None = None,
    ) -> tuple[list[Operation], str | None]:
        """Return operations, newest first, and the cursor of the next page (None: the last
        page).
        """
        return await service.operations_page(
            self._databases, state=state, limit=limit, cursor=cursor
        )

    async def get_batch_operation(self, operation_id: UUID | str) -> Operation:
        """Return an operation with `pending` and its `totals` by outcome and reason. Raises
        NotFound.
        """
        return await service.get(self._databases, operation_id)

    async def wait_batch_operation(
        self,
        operation_id: UUID | str,
        *,
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> Operation:
        """Wait until an operation has ended, and return it, whatever its final state.

        It outlasts a failover. Raises NotFound, and TimeoutError after `timeout` seconds.
        """
        until_s = inf if timeout is None else monotonic() + timeout
        pause = Backoff(WAIT_FIRST_S, WAIT_LONGEST_S, 1.02)
        read = partial(self.get_batch_operation, operation_id)
        while True:
            try:
                row = await outages.outlasting(read, until_s)
            except DatabaseError as error:
                if not outages.is_outage(error):
                    raise
                raise TimeoutError(
                    f"operation {operation_id} can't be read after {timeout:g} s: {error.message}"
                ) from error
            if row["state"] in FINAL_OPERATION_STATES:
                return row
            left_s = until_s - monotonic()
            if left_s <= 0:
                raise TimeoutError(
                    f"operation {operation_id} is still {row['state']} after {timeout:g} s"
                )
            await asyncio.sleep(min(pause.advance(), left_s))

    async def cancel_batch_operation(
        self, operation_id: UUID | str, *, reason: str | None = None
    ) -> Operation:
        """Cancel an operation. Changed jobs stay changed. Raises NotFound, Conflict."""
        return await service.cancel(self._databases, operation_id, reason=reason)

    async def pause_batch_operation(
        self, operation_id: UUID | str, *, reason: str | None = None
    ) -> Operation:
        """Pause an operation after its current chunk. Raises NotFound, Conflict."""
        return await service.pause(self._databases, operation_id, reason=reason)

    async def resume_batch_operation(
        self, operation_id: UUID | str, *, reason: str | None = None
    ) -> Operation:
        """Resume a paused operation where it stopped. After a failed trial, it changes all jobs.

        Raises NotFound, Conflict.
        """
        return remarks.logged(await service.resume(self._databases, operation_id, reason=reason))

    async def approve_batch_operation(
        self, operation_id: UUID | str, *, reason: str | None = None
    ) -> Operation:
        """Approve an operation that another database user has submitted, so that it starts.

        Raises NotFound, and Conflict if it doesn't wait for an approval, is your own, has expired,
        or matches many more jobs than its preview.
        """
        return remarks.logged(await service.approve(self._databases, operation_id, reason=reason))

    async def reject_batch_operation(
        self, operation_id: UUID | str, *, reason: str | None = None
    ) -> Operation:
        """Reject and cancel an operation that waits for an approval. Raises NotFound, Conflict."""
        days = self.settings.batch_op_retention_days
        return await service.reject(
            self._databases, operation_id, reason=reason, retention_days=days
        )

    async def set_approval_policy(
        self,
        *,
        irreversible: bool = False,
        kinds: Sequence[str] = (),
        more_than: int | None = None,
        expiry_seconds: float = APPROVAL_EXPIRY_S,
        trusted_roles: Sequence[str] = (),
        reason: str | None = None,
    ) -> None:
        """Require an approval for operations that are `irreversible`, have the effect of one of
        these `kinds`, or select `more_than` so many jobs. Without a condition, the policy is off.

        `trusted_roles` may name their callers, as `awa serve` does. Raises ValidationError, and
        Forbidden unless the role owns the schema.
        """
        await fleet.set_policy(
            self._databases,
            irreversible=irreversible,
            kinds=kinds,
            more_than=more_than,
            expiry_seconds=expiry_seconds,
            trusted_roles=trusted_roles,
            reason=reason,
        )

    async def change_batch_operation(
        self,
        operation_id: UUID | str,
        *,
        max_rows_per_second: Rate = UNCHANGED,
        priority: int | None = None,
        reason: str | None = None,
    ) -> Operation:
        """Change the rate (None: no limit) or the priority of an active operation.

        A higher rate applies at once, a lower one after the current chunk. Raises NotFound,
        Conflict, ValidationError.
        """
        changes = operation_changes(max_rows_per_second, priority)
        return await service.change(self._databases, operation_id, changes, reason=reason)

    async def preview_continue_batch_operation(self, operation_id: UUID | str) -> Preview:
        """Return what `continue_batch_operation` would change now. As `preview_batch_operation`."""
        limits = self.settings.plan_limits
        return await rest.preview_rest(self._databases, operation_id, plan_limits=limits)

    async def continue_batch_operation(
        self, operation_id: UUID | str, **options: Unpack[SubmitOptions]
    ) -> Operation:
        """Submit an operation that changes the jobs that an ended one has left, and return it.

        It keeps the filter, spec, reason, rate, priority, trial and `hold_jobs`, unless an option
        replaces them. Raises NotFound, and Conflict if the operation or its rest is still active.
        """
        given: Any = {name: value for name, value in options.items() if value is not None}
        row = await rest.submit_rest(
            self._databases, operation_id, plan_limits=self.settings.plan_limits, **given
        )
        return remarks.logged(row)

    async def preview_undo_batch_operation(
        self, operation_id: UUID | str, filter: Filter = None, *, also_ran: bool = False
    ) -> Preview:
        """Return how many jobs an undo would restore, and why it can't restore others. As
        `preview_batch_operation`.

        Changes and locks nothing. Raises NotFound, Conflict as `undo_batch_operation` does, and
        TooSlow.
        """
        limits = self.settings.plan_limits
        return await undo.preview_undo(
            self._databases, operation_id, filter, also_ran=also_ran, plan_limits=limits
        )

    async def undo_batch_operation(
        self,
        operation_id: UUID | str,
        filter: Filter = None,
        *,
        also_ran: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> Operation:
        """Submit an operation that restores what another one changed, and return it.

        A filter selects some of its jobs by their current values. Jobs that have been changed since
        are skipped, but `also_ran` returns those of a move that have run and wait again. An undo
        can be undone. Raises NotFound, and Conflict with the present state if the operation is
        active, changed nothing, or was undone.
        """
        limits = self.settings.plan_limits
        row = await undo.undo(
            self._databases, operation_id, filter, also_ran=also_ran, plan_limits=limits, **options
        )
        return remarks.logged(row)

    async def hold_batch_operations(self, *, reason: str | None = None) -> Hold:
        """Hold all operations after their current chunks, until they are released.

        Raises Conflict.
        """
        return await fleet.hold_all(self._databases, reason=reason)

    async def release_batch_operations(self, *, reason: str | None = None) -> Hold:
        """Release all operations. Raises Conflict if they aren't held."""
        return await fleet.release_all(self._databases, reason=reason)

    async def batch_operations_held(self) -> Hold:
        """Return whether all operations are `held`, with `held_at`, `held_by` and `reason`."""
        return await fleet.present_hold(self._databases)

    async def list_batch_operation_items(
        self,
        operation_id: UUID | str,
        *,
        outcome: str | None = None,
        reason: str | None = None,
        limit: int = PAGE_DEFAULT_ROWS,
    ) -> list[Item]:
        """Return the items of an operation by job id: pending, processed, skipped or errored, with
        the reason.

        `batch_operation_items_page` returns more than `limit`.
        """
        items, _ = await self.batch_operation_items_page(
            operation_id, outcome=outcome, reason=reason, limit=limit
        )
        return items

    async def get_unmatched_values(self, operation_id: UUID | str) -> Unmatched:
        """Return the values or ids of an operation's list that matched nothing.

        `no_job` has those without any job, and `not_eligible` those whose jobs the operation
        doesn't change. Raises Conflict without a list, and before the end of the scan.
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
        """Return items by job id, and the cursor of the next page (None: the last page). Raises
        NotFound.
        """
        return await service.items_page(
            self._databases,
            operation_id,
            outcome=outcome,
            reason=reason,
            limit=limit,
            cursor=cursor,
        )

    async def purge_batch_operations(self, before: datetime) -> int:
        """Delete operations that ended before a time. Returns how many."""
        return await fleet.purge(self._databases, before)
