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
        """Show which jobs a bulk operation would change, without changing or locking any.

        Args:
            op_kind: The kind of operation, such as "cancel". `submit_batch_operation` lists them.
            spec: The parameters of that kind, such as `{"queue": "slow"}` for "move_queue".
            filter: The jobs to select, as an `awa.JobFilter` or a mapping of its fields, such as
                `{"queue": "mail", "tag": "acme"}`. A job must match every field.

        Returns:
            The preview. `total_matched` is the number of selected jobs, `sample` shows some of
            them, and `warnings` lists what to know before you submit. Submit with its `plan_token`
            to leave out jobs that arrive after the preview.

        Raises:
            ValidationError: If the kind, the spec or the filter is invalid.
            TooSlow: If counting the jobs takes more than a minute.

        Example:
            >>> job = await client.insert({"to": "ada"}, kind="send_mail", queue="mail")
            >>> preview = await client.preview_batch_operation("cancel", {}, {"queue": "mail"})
            >>> preview["total_matched"], preview["breakdown"]["kind"]
            (1, {'send_mail': 1})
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
        """Submit a bulk operation, which changes all matching jobs in the background.

        This call only stores the operation. The maintenance leader carries it out, so a process
        with the maintenance role must be running. Workers have that role by default, and a script
        can take it with `await client.start(roles=["maintenance"])`.

        The leader lists the matching jobs and changes them in chunks, each in its own transaction.
        Workers keep running meanwhile, and a job that no longer qualifies when its chunk runs is
        skipped. Call `wait_batch_operation` for the result, and `undo_batch_operation` to revert
        it.

        Args:
            op_kind: The kind of operation. These are the kinds, with the main fields of their
                specs:

                - For waiting jobs: "move_queue" (`queue`, `priority`), "set_priority" (`priority`),
                  "reschedule" (`run_at` or `shift_seconds`), "cancel" (`reason`, `running`),
                  "dedupe" (`per`, `keep`), "add_tags" and "remove_tags" (`tags`),
                  "set_max_attempts" (`max_attempts`) and "set_concurrency" (`limit`).
                - To repair jobs: "edit_args" (`set`, `remove`, `rename`) and "set_kind" (`kind`).
                - To run jobs again: "retry" (`max_attempts`, `spread_seconds`), and "rerun"
                  (`queue`, `spread_seconds`) for completed jobs.
                - For dead letters: "move_to_dlq" (`reason`) and "retry_from_dlq" (`queue`).
                - For workflows: "signal" (`name`, `payload`).
                - To delete jobs, which can't be undone: "discard", "purge_dlq" and "erase".
            spec: The parameters of that kind, or `{}` if it needs none.
            filter: The jobs to select, as an `awa.JobFilter` or a mapping of its fields, such as
                `{"queue": "mail", "tag": "acme"}`. A job must match every field.
            allow_all: Confirm that a missing or empty filter is meant to select every job.
            **options: How the operation runs.

                - `plan_token`: The token from a preview of the same kind, spec and filter, valid
                  for an hour by default. Jobs that arrive after the preview are left out, and
                  counted in `arrived_later`. Without a token, the operation selects the jobs that
                  match when it starts.
                - `reason`: Why you make this change. The timeline shows this text.
                - `idempotency_key`: A text that identifies the request. Repeating the request with
                  the same key returns the first operation instead of creating another.
                - `max_rows_per_second`: The maximum number of jobs to process per second, up to
                  1,000,000. There is no limit by default.
                - `max_jobs`: The maximum number of jobs to select. There is no limit by default.
                - `not_before`: The earliest time to start, with a time zone. The default is now.
                - `hold_jobs`: Keep the matching jobs from starting until the operation reaches them
                  or ends. The default is False. "rerun" and "signal" don't support it.
                - `trial`: Make a canary run. With `{"jobs": 50, "min_success": 0.9}`, the operation
                  first changes 50 jobs. It continues if 90% of them complete, and pauses otherwise.
                  There is no trial by default.
                - `priority`: The priority of the operation among other operations, from 1 (first)
                  to 4 (last). The default is 2. It doesn't affect the jobs' priority.

        Returns:
            The new operation. Pass its `id` to `wait_batch_operation`. Its `warnings`, if present,
            are also logged, and say for example that no maintenance leader is running.

        Raises:
            ValidationError: If an argument is invalid, the filter is empty without `allow_all`, or
                `plan_token` comes from the preview of a different change.
            Conflict: If a different request has used the same `idempotency_key`.
            PlanDrifted: If considerably more jobs match than in the preview of `plan_token`.
            PlanExpired: If `plan_token` has expired. Preview again for a new token.
            TooSlow: If recounting the jobs of `plan_token` takes too long.

        Example:
            >>> job = await client.insert({"to": "ada"}, kind="send_mail", queue="mail")
            >>> operation = await client.submit_batch_operation(
            ...     "add_tags", {"tags": ["audit"]}, {"queue": "mail"}, max_rows_per_second=500
            ... )
            >>> operation["state"]
            'pending'
        """
        operation = await submit.submit(
            self._databases,
            op_kind,
            filter,
            spec,
            allow_all=allow_all,
            plan_limits=self.settings.plan_limits,
            **options,
        )
        return remarks.logged(operation)

    @property
    def bulk(self) -> Shorthands[Awaitable[Operation]]:
        """Shorthands for `submit_batch_operation`, with one method for each kind of operation.

        Each method takes the filter, followed by the fields of the spec and the options as keyword
        arguments: `await client.bulk.retry({"queue": "mail"},
        spread_seconds=600)`. A keyword that could be either, such as the `priority` of a move, goes
        into the spec.
        """
        return Shorthands(self.submit_batch_operation)

    async def preview_set_priority(self, priority: int, filter: Filter = None) -> Preview:
        """Show which jobs `set_priority` would change, without changing or locking any.

        Args:
            priority: The jobs' new priority, from 1 (first) to 4 (last).
            filter: The jobs to select, as an `awa.JobFilter` or a mapping of its fields, such as
                `{"queue": "mail", "tag": "acme"}`. A job must match every field.

        Returns:
            The preview. `total_matched` is the number of selected jobs, `sample` shows some of
            them, and `warnings` lists what to know before you submit. Submit with its `plan_token`
            to leave out jobs that arrive after the preview.

        Raises:
            ValidationError: If an argument is invalid.
            TooSlow: If counting the jobs takes more than a minute.
        """
        return await self.preview_batch_operation("set_priority", {"priority": priority}, filter)

    async def set_priority(
        self,
        priority: int,
        filter: Filter = None,
        *,
        allow_all: bool = False,
        **options: Unpack[OperationOptions],
    ) -> Operation:
        """Submit a bulk operation that changes the priority of waiting jobs.

        It selects available, scheduled and retryable jobs. Use `preview_set_priority` to see them
        first, and `undo_batch_operation` to restore their priorities.

        This call only stores the operation. The maintenance leader carries it out, so a process
        with the maintenance role must be running. Workers have that role by default, and a script
        can take it with `await client.start(roles=["maintenance"])`.

        Args:
            priority: The jobs' new priority, from 1 (first) to 4 (last).
            filter: The jobs to select, as an `awa.JobFilter` or a mapping of its fields, such as
                `{"queue": "mail", "tag": "acme"}`. A job must match every field.
            allow_all: Confirm that a missing or empty filter is meant to select every job.
            **options: How the operation runs. `submit_batch_operation` explains each option in
                full.

                - `plan_token`: The token of a preview, which limits the operation to its jobs.
                - `reason`: Why you make this change, for the timeline.
                - `idempotency_key`: A text that makes it safe to repeat the call.
                - `max_rows_per_second`: The maximum number of jobs to process per second.
                - `max_jobs`: The maximum number of jobs to select.
                - `not_before`: The earliest time to start, with a time zone.
                - `hold_jobs`: Keep the jobs from starting until the operation reaches them.
                - `trial`: Try the change on a sample first, such as `{"jobs": 50}`.

        Returns:
            The new operation. Pass its `id` to `wait_batch_operation`. Its `warnings`, if present,
            are also logged, and say for example that no maintenance leader is running.

        Raises:
            ValidationError: If an argument is invalid, the filter is empty without `allow_all`, or
                `plan_token` comes from the preview of a different change.
            Conflict: If a different request has used the same `idempotency_key`.
            PlanDrifted: If considerably more jobs match than in the preview of `plan_token`.
            PlanExpired: If `plan_token` has expired. Preview again for a new token.
            TooSlow: If recounting the jobs of `plan_token` takes too long.
        """
        spec = {"priority": priority}
        return await self.submit_batch_operation(
            "set_priority", spec, filter, allow_all=allow_all, **options
        )

    async def preview_move_queue(
        self, queue: str, priority: int | None = None, filter: Filter = None
    ) -> Preview:
        """Show which jobs `move_queue` would move, without changing or locking any.

        Args:
            queue: The queue to move the jobs to. It may be new or paused.
            priority: The jobs' new priority, from 1 (first) to 4 (last). None keeps each job's
                priority.
            filter: The jobs to select, as an `awa.JobFilter` or a mapping of its fields, such as
                `{"queue": "mail", "tag": "acme"}`. A job must match every field.

        Returns:
            The preview. `total_matched` is the number of selected jobs, `sample` shows some of
            them, and `warnings` lists what to know before you submit. Submit with its `plan_token`
            to leave out jobs that arrive after the preview.

        Raises:
            ValidationError: If an argument is invalid.
            TooSlow: If counting the jobs takes more than a minute.

        Example:
            >>> job = await client.insert({"to": "ada"}, kind="send_mail", queue="mail")
            >>> preview = await client.preview_move_queue("slow", filter={"queue": "mail"})
            >>> preview["total_matched"]
            1
        """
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
        """Submit a bulk operation that moves waiting jobs to another queue.

        It selects available, scheduled and retryable jobs. They keep their IDs and their order, and
        wait behind the jobs that are already in the new queue. Use `preview_move_queue` to see them
        first, and `undo_batch_operation` to move them back.

        This call only stores the operation. The maintenance leader carries it out, so a process
        with the maintenance role must be running. Workers have that role by default, and a script
        can take it with `await client.start(roles=["maintenance"])`.

        Args:
            queue: The queue to move the jobs to. It may be new or paused.
            priority: The jobs' new priority, from 1 (first) to 4 (last). None keeps each job's
                priority.
            filter: The jobs to select, as an `awa.JobFilter` or a mapping of its fields, such as
                `{"queue": "mail", "tag": "acme"}`. A job must match every field.
            allow_all: Confirm that a missing or empty filter is meant to select every job.
            **options: How the operation runs. `submit_batch_operation` explains each option in
                full.

                - `plan_token`: The token of a preview, which limits the operation to its jobs.
                - `reason`: Why you make this change, for the timeline.
                - `idempotency_key`: A text that makes it safe to repeat the call.
                - `max_rows_per_second`: The maximum number of jobs to process per second.
                - `max_jobs`: The maximum number of jobs to select.
                - `not_before`: The earliest time to start, with a time zone.
                - `hold_jobs`: Keep the jobs from starting until the operation reaches them.
                - `trial`: Try the change on a sample first, such as `{"jobs": 50}`.

        Returns:
            The new operation. Pass its `id` to `wait_batch_operation`. Its `warnings`, if present,
            are also logged, and say for example that no maintenance leader is running.

        Raises:
            ValidationError: If an argument is invalid, the filter is empty without `allow_all`, or
                `plan_token` comes from the preview of a different change.
            Conflict: If a different request has used the same `idempotency_key`.
            PlanDrifted: If considerably more jobs match than in the preview of `plan_token`.
            PlanExpired: If `plan_token` has expired. Preview again for a new token.
            TooSlow: If recounting the jobs of `plan_token` takes too long.

        Example:
            >>> job = await client.insert({"to": "ada"}, kind="send_mail", queue="mail")
            >>> preview = await client.preview_move_queue("slow", filter={"queue": "mail"})
            >>> move = await client.move_queue(
            ...     "slow", filter={"queue": "mail"}, plan_token=preview["plan_token"]
            ... )
            >>> await client.start(roles=["maintenance"])  # unless a worker is running
            >>> move = await client.wait_batch_operation(move["id"], timeout=60)
            >>> move["state"], move["processed"]
            ('completed', 1)
            >>> await client.shutdown()
        """
        spec = {"queue": queue, "priority": priority}
        return await self.submit_batch_operation(
            "move_queue", spec, filter, allow_all=allow_all, **options
        )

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
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> Operation:
        """Wait until a bulk operation has completed, failed or been cancelled.

        Waiting doesn't run the operation. A process with the maintenance role must be running: a
        worker with the default roles, or this client after
        `await client.start(roles=["maintenance"])`. The call also keeps waiting while the operation
        is paused or needs an approval, and while the database fails over.

        Args:
            operation_id: The operation's ID, or a unique prefix of at least four characters.
            timeout: How many seconds to wait. None waits indefinitely.

        Returns:
            The operation. Check its `state`, because "failed" and "cancelled" raise no exception.
            `processed` counts the changed jobs, and `skipped` and `errored` count the jobs that it
            couldn't change or didn't need to.

        Raises:
            NotFound: If the operation doesn't exist.
            TimeoutError: If the operation hasn't ended in time. It isn't cancelled.
        """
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
                return operation
            remaining_s = deadline_s - monotonic()
            if remaining_s <= 0:
                raise TimeoutError(
                    f"operation {operation_id} is still {operation['state']} after {timeout:g} s"
                )
            await asyncio.sleep(min(backoff.advance(), remaining_s))

    async def cancel_batch_operation(
        self, operation_id: UUID | str, *, reason: str | None = None
    ) -> Operation:
        """Stop a bulk operation permanently, after its current chunk.

        Jobs that it has changed stay changed. Once it has ended, you can restore them with
        `undo_batch_operation`, or change the others with `continue_batch_operation`.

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
        retention_days = self.settings.batch_op_retention_days
        return await service.reject(
            self._databases, operation_id, reason=reason, retention_days=retention_days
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

    async def preview_continue_batch_operation(self, operation_id: UUID | str) -> Preview:
        """Show which jobs `continue_batch_operation` would change, without changing any.

        Args:
            operation_id: The operation's ID, or a unique prefix of at least four characters.

        Returns:
            The preview. `total_matched` is the number of selected jobs, `sample` shows some of
            them, and `warnings` lists what to know before you submit. Submit with its `plan_token`
            to leave out jobs that arrive after the preview.

        Raises:
            NotFound: If the operation doesn't exist.
            Conflict: If the operation is an undo or an erasure, or if it or another operation with
                the same change is still active.
            TooSlow: If counting the jobs takes more than a minute.
        """
        limits = self.settings.plan_limits
        return await rest.preview_rest(self._databases, operation_id, plan_limits=limits)

    async def continue_batch_operation(
        self, operation_id: UUID | str, **options: Unpack[SubmitOptions]
    ) -> Operation:
        """Submit a bulk operation for the jobs that an ended operation has left unchanged.

        Use it after an operation was cancelled, failed, or missed jobs because they were running.
        The continuation changes no job twice, and leaves out jobs that arrived later. It has the
        same filter and spec, and inherits `reason`, `priority`, `max_rows_per_second`, `trial` and
        `hold_jobs` unless you pass a value other than None.

        If a "cancel" operation has left running or retryable jobs, its continuation also cancels
        running jobs, which can't be undone. Like any bulk operation, a continuation needs a running
        maintenance leader.

        Args:
            operation_id: The operation's ID, or a unique prefix of at least four characters.
            **options: How the operation runs. `submit_batch_operation` explains each option in
                full.

                - `plan_token`: The token of a preview, which limits the operation to its jobs.
                - `reason`: Why you make this change, for the timeline.
                - `idempotency_key`: A text that makes it safe to repeat the call.
                - `max_rows_per_second`: The maximum number of jobs to process per second.
                - `max_jobs`: The maximum number of jobs to select.
                - `not_before`: The earliest time to start, with a time zone.
                - `hold_jobs`: Keep the jobs from starting until the operation reaches them.
                - `trial`: Try the change on a sample first, such as `{"jobs": 50}`.
                - `priority`: The priority of the operation itself, from 1 (first) to 4 (last).

        Returns:
            The new operation, whose `continues` is the ID of the earlier operation.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the operation doesn't exist.
            Conflict: If the operation is an undo or an erasure, or if it or another operation with
                the same change is still active.
            PlanDrifted: If considerably more jobs match than in the preview of `plan_token`.
            PlanExpired: If `plan_token` has expired. Preview again for a new token.
            TooSlow: If recounting the jobs of `plan_token` takes too long.
        """
        overrides: Any = {name: value for name, value in options.items() if value is not None}
        operation = await rest.submit_rest(
            self._databases, operation_id, plan_limits=self.settings.plan_limits, **overrides
        )
        return remarks.logged(operation)

    async def preview_undo_batch_operation(
        self, operation_id: UUID | str, filter: Filter = None, *, also_ran: bool = False
    ) -> Preview:
        """Show which jobs `undo_batch_operation` would restore, without changing or locking any.

        Args:
            operation_id: The operation's ID, or a unique prefix of at least four characters.
            filter: Restore only the jobs that match this `awa.JobFilter` or mapping. It is compared
                with their current values, so after a move, `queue` means the new queue.
            also_ran: For a move, also move back the jobs that have run since and are waiting again,
                for example for a retry.

        Returns:
            The preview. `total_matched` counts the jobs that can be restored, and `ineligible`
            counts the others by reason. You can pass its `plan_token` to `undo_batch_operation`.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the operation doesn't exist.
            Conflict: If the operation can't be undone. `undo_batch_operation` lists the reasons.
            TooSlow: If counting the jobs takes more than a minute.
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
        """Submit a bulk operation that restores the jobs that an ended operation has changed.

        Jobs that have run or been changed since are skipped, so an undo doesn't overwrite later
        work. The undo is an operation with its own ID, and can itself be undone. Use
        `preview_undo_batch_operation` to see its jobs first.

        This call only stores the operation. The maintenance leader carries it out, so a process
        with the maintenance role must be running. Workers have that role by default, and a script
        can take it with `await client.start(roles=["maintenance"])`.

        Args:
            operation_id: The operation's ID, or a unique prefix of at least four characters.
            filter: Restore only the jobs that match this `awa.JobFilter` or mapping. It is compared
                with their current values, so after a move, `queue` means the new queue.
            also_ran: For a move, also move back the jobs that have run since and are waiting again,
                for example for a retry.
            **options: How the operation runs. `submit_batch_operation` explains each option in
                full.

                - `plan_token`: The token of a preview, which limits the operation to its jobs.
                - `reason`: Why you make this change, for the timeline.
                - `idempotency_key`: A text that makes it safe to repeat the call.
                - `max_rows_per_second`: The maximum number of jobs to process per second.
                - `max_jobs`: The maximum number of jobs to select.
                - `not_before`: The earliest time to start, with a time zone.
                - `hold_jobs`: Keep the jobs from starting until the operation reaches them.
                - `trial`: Try the change on a sample first, such as `{"jobs": 50}`.
                - `priority`: The priority of the operation itself, from 1 (first) to 4 (last).

        Returns:
            The new operation, whose `undo_of` is the ID of the original. Pass its `id` to
            `wait_batch_operation`.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the operation doesn't exist. Operations are deleted 90 days after they end,
                by default.
            Conflict: If the operation is still active, changed nothing, is irreversible, or is
                already undone or being undone. Also if `also_ran` is set and it isn't a move.
            PlanDrifted: If considerably more jobs match than in the preview of `plan_token`.
            PlanExpired: If `plan_token` has expired. Preview again for a new token.
            TooSlow: If recounting the jobs of `plan_token` takes too long.

        Example:
            >>> job = await client.insert({"to": "ada"}, kind="send_mail", queue="mail")
            >>> await client.start(roles=["maintenance"])  # unless a worker is running
            >>> move = await client.move_queue("slow", filter={"queue": "mail"})
            >>> move = await client.wait_batch_operation(move["id"], timeout=60)
            >>> undo = await client.undo_batch_operation(move["id"])
            >>> undo = await client.wait_batch_operation(undo["id"], timeout=60)
            >>> (await client.get_job(job.id)).queue
            'mail'
            >>> await client.shutdown()
        """
        limits = self.settings.plan_limits
        operation = await undo.undo(
            self._databases, operation_id, filter, also_ran=also_ran, plan_limits=limits, **options
        )
        return remarks.logged(operation)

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
