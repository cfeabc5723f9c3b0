"""The client's methods for pausing, approving, cancelling and purging bulk operations."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import TYPE_CHECKING
from uuid import UUID

from awa.batch.operation import APPROVAL_EXPIRY_S, Rate, operation_changes
from awa.batch.rows import Hold, Operation
from awa.core import lazy
from awa.core.options import UNCHANGED
from awa.toolkit.client import ClientBase

if TYPE_CHECKING:
    from awa.batch import fleet, service
    from awa.core.query.advising import remarks
else:
    fleet = lazy.module("awa.batch.fleet")
    service = lazy.module("awa.batch.service")
    remarks = lazy.module("awa.core.query.advising.remarks")


class ControllingMethods(ClientBase):
    """The client's methods for pausing, approving, cancelling and purging bulk operations."""

    async def cancel_batch_operation(
        self, operation_id: UUID | str, *, reason: str | None = None
    ) -> Operation:
        """Stop a bulk operation permanently, after its current chunk.

        Jobs that it has changed stay changed. Once it has ended, you can restore them with
        `undo_batch_operation`, or change the others with `continue_batch_operation`.

        `client.bulk.stop` does the same.

        Args:
            operation_id: The operation's ID, or a unique prefix of at least four characters.
            reason: Why you make this change. The timeline shows this text.

        Returns:
            The operation. Its `state` is "cancelled" if it was pending or paused. Otherwise it is
            "cancelling" until the maintenance leader ends it.

        Raises:
            NotFound: If the operation doesn't exist.
            Conflict: If the operation has ended or is already being cancelled.
        """
        return await service.cancel(self._databases, operation_id, reason=reason)

    async def pause_batch_operation(
        self, operation_id: UUID | str, *, reason: str | None = None
    ) -> Operation:
        """Pause a bulk operation until `resume_batch_operation` is called.

        The call waits for the current chunk, so the operation changes no job after it returns.

        `client.bulk.pause` does the same.

        Args:
            operation_id: The operation's ID, or a unique prefix of at least four characters.
            reason: Why you make this change. The timeline shows this text.

        Returns:
            The operation, in the state "paused".

        Raises:
            NotFound: If the operation doesn't exist.
            Conflict: If the operation is already paused, is waiting for an approval, is being
                cancelled or has ended.
        """
        return await service.pause(self._databases, operation_id, reason=reason)

    async def resume_batch_operation(
        self, operation_id: UUID | str, *, reason: str | None = None
    ) -> Operation:
        """Resume a paused bulk operation where it stopped.

        If a failed trial paused the operation, resuming overrides the trial: all remaining jobs are
        changed without further checks.

        `client.bulk.resume` does the same.

        Args:
            operation_id: The operation's ID, or a unique prefix of at least four characters.
            reason: Why you make this change. The timeline shows this text.

        Returns:
            The operation, in the state that it had before the pause.

        Raises:
            NotFound: If the operation doesn't exist.
            Conflict: If the operation isn't paused.
        """
        return remarks.logged(await service.resume(self._databases, operation_id, reason=reason))

    async def approve_batch_operation(
        self, operation_id: UUID | str, *, reason: str | None = None
    ) -> Operation:
        """Approve a bulk operation that another database user has submitted, so that it can start.

        `set_approval_policy` decides which operations need an approval.

        Args:
            operation_id: The operation's ID, or a unique prefix of at least four characters.
            reason: Why you make this change. The timeline shows this text.

        Returns:
            The operation, with your answer in `approval`.

        Raises:
            NotFound: If the operation doesn't exist.
            Conflict: If the operation isn't waiting for an approval, you submitted it yourself, the
                request has expired, or many more jobs match than were requested.
            Forbidden: If your database role isn't an operator.
        """
        return remarks.logged(await service.approve(self._databases, operation_id, reason=reason))

    async def reject_batch_operation(
        self, operation_id: UUID | str, *, reason: str | None = None
    ) -> Operation:
        """Reject a bulk operation that is waiting for an approval, which cancels it.

        Args:
            operation_id: The operation's ID, or a unique prefix of at least four characters.
            reason: Why you make this change. The timeline shows this text.

        Returns:
            The cancelled operation, with your answer in `approval`.

        Raises:
            NotFound: If the operation doesn't exist.
            Conflict: If the operation isn't waiting for an approval.
            Forbidden: If your database role isn't an operator.
        """
        return await service.reject(self._databases, operation_id, reason=reason)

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
        """Choose which bulk operations need a second person's approval.

        An operation that meets any of the conditions stays pending until another database user
        calls `approve_batch_operation`. Each call replaces the whole policy, and a call without
        conditions turns it off. The policy applies to operations that are submitted afterwards.

        Args:
            irreversible: Require an approval for operations that can't be undone.
            kinds: Require an approval for these kinds of operation, and for others with the same
                effect. For example, "cancel" also covers "dedupe" and `drain_queue`.
            more_than: Require an approval for operations that select more than this many jobs.
            expiry_seconds: How long a request waits for an answer before the operation is
                cancelled. The default is 24 hours.
            trusted_roles: Database roles that may act on behalf of named users. List the role of
                `awa serve` here, so that its users can approve each other's operations.
            reason: Why you make this change. The timeline shows this text.

        Raises:
            ValidationError: If an argument is invalid.
            Forbidden: If your database role doesn't own the schema.
            DatabaseError: If a database of a fleet is unreachable. Repeat the call when it is back.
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
        """Change the rate limit or the priority of a bulk operation that hasn't ended.

        Args:
            operation_id: The operation's ID, or a unique prefix of at least four characters.
            max_rows_per_second: The maximum number of jobs to process per second. None removes the
                limit, and omitting the argument keeps it. A higher rate applies immediately, and a
                lower rate after the current chunk.
            priority: The priority of the operation among other operations, from 1 (first) to 4
                (last). None keeps it.
            reason: Why you make this change. The timeline shows this text.

        Returns:
            The updated operation.

        Raises:
            ValidationError: If a value is invalid, or neither a rate nor a priority is given.
            NotFound: If the operation doesn't exist.
            Conflict: If the operation has ended or is being cancelled.
        """
        changes = operation_changes(max_rows_per_second, priority)
        return await service.change(self._databases, operation_id, changes, reason=reason)

    async def hold_batch_operations(self, *, reason: str | None = None) -> Hold:
        """Freeze all bulk operations after their current chunks, as an emergency stop.

        New operations can still be submitted, but they also wait until `release_batch_operations`
        is called. Workers keep running jobs.

        Args:
            reason: Why you make this change. The timeline shows this text.

        Returns:
            The status of the freeze: `held`, `held_at`, `held_by` and `reason`.

        Raises:
            Conflict: If operations are already frozen.
        """
        return await fleet.hold_all(self._databases, reason=reason)

    async def release_batch_operations(self, *, reason: str | None = None) -> Hold:
        """Unfreeze bulk operations after `hold_batch_operations`.

        Operations that were paused individually stay paused.

        Args:
            reason: Why you make this change. The timeline shows this text.

        Returns:
            The status of the freeze, in which `held` is False.

        Raises:
            Conflict: If operations aren't frozen.
        """
        return await fleet.release_all(self._databases, reason=reason)

    async def batch_operations_held(self) -> Hold:
        """Report whether `hold_batch_operations` has frozen all bulk operations.

        Returns:
            A dict whose `held` is True during a freeze. `held_at`, `held_by` and `reason` describe
            the freeze, and are None without one.
        """
        return await fleet.present_hold(self._databases)

    async def purge_batch_operations(self, before: datetime) -> int:
        """Delete the records of ended bulk operations before their retention period is over.

        Their jobs aren't affected, but the operations can no longer be undone or continued.

        Args:
            before: Delete the operations that ended before this time.

        Returns:
            The number of deleted operations.

        Raises:
            ValidationError: If `before` has no time zone or is in the future.
        """
        return await fleet.purge(self._databases, before)
