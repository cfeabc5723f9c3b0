"""The client's methods for previewing and submitting bulk operations, including undos."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, TypeAlias, Unpack
from uuid import UUID

from awa.batch.rows import Operation, Preview
from awa.core import lazy
from awa.toolkit.client import ClientBase

if TYPE_CHECKING:
    from awa.batch.client import omissions
    from awa.batch.preview import preview
    from awa.batch.request.options import OperationOptions, SubmitOptions
    from awa.batch.submit import continuation, submit, undo
    from awa.core.query.filter import JobFilter
    from awa.core.warning_codes import with_plain_warnings
    from awa.toolkit import selection
else:
    with_plain_warnings = lazy.name("awa.core.warning_codes", "with_plain_warnings")
    omissions = lazy.module("awa.batch.client.omissions")
    selection = lazy.module("awa.toolkit.selection")
    preview = lazy.module("awa.batch.preview.preview")
    continuation = lazy.module("awa.batch.submit.continuation")
    submit = lazy.module("awa.batch.submit.submit")
    undo = lazy.module("awa.batch.submit.undo")
    OperationOptions = lazy.hint("awa.batch.request.options", "OperationOptions")
    SubmitOptions = lazy.hint("awa.batch.request.options", "SubmitOptions")
    JobFilter = lazy.hint("awa.core.query.filter", "JobFilter")

Filter: TypeAlias = JobFilter | Mapping[str, Any] | str | None


class SubmittingMethods(ClientBase):
    """The client's methods for previewing and submitting bulk operations, including undos."""

    async def preview_batch_operation(
        self, op_kind: str, spec: Mapping[str, Any], filter: Filter = None
    ) -> Preview:
        """Show which jobs a bulk operation would change, without changing or locking any.

        `client.bulk` has a typed method for each kind, which does the same with `preview=True`.

        Args:
            op_kind: The kind of operation, such as "cancel". `submit_batch_operation` lists them.
            spec: The parameters of that kind, such as `{"queue": "slow"}` for "move_queue".
            filter: The jobs to select: a search such as `"queue:mail tag:acme"`, an
                `awa.JobFilter`, or a mapping of its fields. Each term of a search needs a field.

        Returns:
            The preview. `total_matched` is the number of selected jobs, `sample` shows some of
            them, and `warnings` lists what to know before you submit. Submit with its `plan_token`
            to leave out jobs that arrive after the preview.

        Raises:
            ValidationError: If the kind, the spec or the filter is invalid.
            AwaError: If counting the jobs takes more than a minute (code `too_slow`).

        Example:
            >>> job = await client.insert({"to": "ada"}, kind="send_mail", queue="mail")
            >>> preview = await client.preview_batch_operation("cancel", {}, {"queue": "mail"})
            >>> preview["total_matched"], preview["breakdown"]["kind"]
            (1, {'send_mail': 1})
        """
        return with_plain_warnings(await self._preview_with_codes(op_kind, spec, filter))

    async def _preview_with_codes(
        self, op_kind: str, spec: Mapping[str, Any], filter: Filter
    ) -> Preview:
        jobs = await selection.for_change(self._databases, filter)
        result = await preview.preview(
            self._databases, op_kind, jobs.filter, spec, plan_limits=self.settings.plan_limits
        )
        return jobs.add_warnings(result)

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

        `client.bulk` has a typed method for each kind, such as `client.bulk.cancel`.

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
            filter: The jobs to select: a search such as `"queue:mail tag:acme"`, an
                `awa.JobFilter`, or a mapping of its fields. Each term of a search needs a field.
            allow_all: Confirm that a missing or empty filter is meant to select every job.
            **options: How the operation runs.

                - `plan_token`: The token from a preview of the same kind, spec and filter, valid
                  for an hour by default. Jobs that arrive after the preview are left out, and
                  counted in `arrived_later`. Without a token, the operation selects the jobs that
                  match when it starts.
                - `reason`: Why you make this change. The timeline shows this text.
                - `idempotency_key`: A text that identifies the request. Repeating the request with
                  the same key returns the first operation instead of creating another. Write fixed
                  times in its search, because `age:>1h` is a different request at each call.
                - `max_rows_per_second`: The maximum number of jobs to process per second, up to
                  1,000,000. There is no limit by default.
                - `max_jobs`: The maximum number of jobs to select. There is no limit by default.
                - `not_before`: The earliest time to start, with a time zone. The default is now.
                - `hold_jobs`: Keep the matching jobs from starting until the operation reaches them
                  or ends. Without `max_jobs`, this is the default for "cancel", "dedupe", "erase",
                  "reschedule", "move_queue", "edit_args", "set_kind" and "set_concurrency". The
                  default hold waits for an approval and for `not_before`, while True holds the jobs
                  at once. "rerun" and "signal" don't support it.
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
            AwaError: If recounting the jobs of `plan_token` takes too long (code `too_slow`).

        Example:
            >>> job = await client.insert({"to": "ada"}, kind="send_mail", queue="mail")
            >>> operation = await client.submit_batch_operation(
            ...     "add_tags", {"tags": ["audit"]}, {"queue": "mail"}, max_rows_per_second=500
            ... )
            >>> operation["state"]
            'pending'
        """
        jobs = await selection.for_change(self._databases, filter)
        if isinstance(filter, str) and options.get("plan_token") is None:
            skipped = await omissions.about_dead_letters(self._databases, op_kind, jobs.filter)
            jobs = selection.Selection(jobs.filter, [*jobs.warnings, *skipped])
        operation = await submit.submit(
            self._databases,
            op_kind,
            jobs.filter,
            spec,
            allow_all=allow_all,
            plan_limits=self.settings.plan_limits,
            **options,
        )
        return omissions.reported(jobs.add_warnings(operation))

    async def preview_set_priority(self, priority: int, filter: Filter = None) -> Preview:
        """Show which jobs `set_priority` would change, without changing or locking any.

        `client.bulk.set_priority` does the same with `preview=True`.

        Args:
            priority: The jobs' new priority, from 1 (first) to 4 (last).
            filter: The jobs to select: a search such as `"queue:mail tag:acme"`, an
                `awa.JobFilter`, or a mapping of its fields. Each term of a search needs a field.

        Returns:
            The preview. `total_matched` is the number of selected jobs, `sample` shows some of
            them, and `warnings` lists what to know before you submit. Submit with its `plan_token`
            to leave out jobs that arrive after the preview.

        Raises:
            ValidationError: If an argument is invalid.
            AwaError: If counting the jobs takes more than a minute (code `too_slow`).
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

        `client.bulk.set_priority` does the same.

        Args:
            priority: The jobs' new priority, from 1 (first) to 4 (last).
            filter: The jobs to select: a search such as `"queue:mail tag:acme"`, an
                `awa.JobFilter`, or a mapping of its fields. Each term of a search needs a field.
            allow_all: Confirm that a missing or empty filter is meant to select every job.
            **options: The options of `submit_batch_operation`, except its `priority`.

        Returns:
            The new operation. Pass its `id` to `wait_batch_operation`. Its `warnings`, if present,
            are also logged, and say for example that no maintenance leader is running.

        Raises:
            ValidationError: If an argument is invalid, the filter is empty without `allow_all`, or
                `plan_token` comes from the preview of a different change.
            Conflict: If a different request has used the same `idempotency_key`.
            PlanDrifted: If considerably more jobs match than in the preview of `plan_token`.
            PlanExpired: If `plan_token` has expired. Preview again for a new token.
            AwaError: If recounting the jobs of `plan_token` takes too long (code `too_slow`).
        """
        spec = {"priority": priority}
        return await self.submit_batch_operation(
            "set_priority", spec, filter, allow_all=allow_all, **options
        )

    async def preview_move_queue(
        self, queue: str, priority: int | None = None, filter: Filter = None
    ) -> Preview:
        """Show which jobs `move_queue` would move, without changing or locking any.

        `client.bulk.move_queue` does the same with `preview=True`.

        Args:
            queue: The queue to move the jobs to. It may be new or paused.
            priority: The jobs' new priority, from 1 (first) to 4 (last). None keeps each job's
                priority.
            filter: The jobs to select: a search such as `"queue:mail tag:acme"`, an
                `awa.JobFilter`, or a mapping of its fields. Each term of a search needs a field.

        Returns:
            The preview. `total_matched` is the number of selected jobs, `sample` shows some of
            them, and `warnings` lists what to know before you submit. Submit with its `plan_token`
            to leave out jobs that arrive after the preview.

        Raises:
            ValidationError: If an argument is invalid.
            AwaError: If counting the jobs takes more than a minute (code `too_slow`).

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

        `client.bulk.move_queue` does the same.

        Args:
            queue: The queue to move the jobs to. It may be new or paused.
            priority: The jobs' new priority, from 1 (first) to 4 (last). None keeps each job's
                priority.
            filter: The jobs to select: a search such as `"queue:mail tag:acme"`, an
                `awa.JobFilter`, or a mapping of its fields. Each term of a search needs a field.
            allow_all: Confirm that a missing or empty filter is meant to select every job.
            **options: The options of `submit_batch_operation`, except its `priority`.

        Returns:
            The new operation. Pass its `id` to `wait_batch_operation`. Its `warnings`, if present,
            are also logged, and say for example that no maintenance leader is running.

        Raises:
            ValidationError: If an argument is invalid, the filter is empty without `allow_all`, or
                `plan_token` comes from the preview of a different change.
            Conflict: If a different request has used the same `idempotency_key`.
            PlanDrifted: If considerably more jobs match than in the preview of `plan_token`.
            PlanExpired: If `plan_token` has expired. Preview again for a new token.
            AwaError: If recounting the jobs of `plan_token` takes too long (code `too_slow`).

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

    async def preview_continue_batch_operation(self, operation_id: UUID | str) -> Preview:
        """Show which jobs `continue_batch_operation` would change, without changing any.

        You can pass the preview to `client.bulk.submit`.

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
            AwaError: If counting the jobs takes more than a minute (code `too_slow`).
        """
        limits = self.settings.plan_limits
        result = await continuation.preview_continuation(
            self._databases, operation_id, plan_limits=limits
        )
        return with_plain_warnings(result)

    async def continue_batch_operation(
        self, operation_id: UUID | str, **options: Unpack[SubmitOptions]
    ) -> Operation:
        """Submit a bulk operation for the jobs that an ended operation has left unchanged.

        Use it after an operation was cancelled, failed, or missed jobs because they were running.
        The continuation changes no job twice, and leaves out jobs that arrived later. It has the
        same filter and spec, and inherits `reason`, `priority`, `max_rows_per_second`, `trial` and
        `hold_jobs` unless you pass a value other than None.

        Like any bulk operation, a continuation needs a running maintenance leader.

        Args:
            operation_id: The operation's ID, or a unique prefix of at least four characters.
            **options: The options of `submit_batch_operation`.

        Returns:
            The new operation, whose `continues` is the ID of the earlier operation.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the operation doesn't exist.
            Conflict: If the operation is an undo or an erasure, or if it or another operation with
                the same change is still active.
            PlanDrifted: If considerably more jobs match than in the preview of `plan_token`.
            PlanExpired: If `plan_token` has expired. Preview again for a new token.
            AwaError: If recounting the jobs of `plan_token` takes too long (code `too_slow`).
        """
        overrides: Any = {name: value for name, value in options.items() if value is not None}
        operation = await continuation.submit_continuation(
            self._databases, operation_id, plan_limits=self.settings.plan_limits, **overrides
        )
        return omissions.reported(operation)

    async def preview_undo_batch_operation(
        self, operation_id: UUID | str, filter: Filter = None, *, also_ran: bool = False
    ) -> Preview:
        """Show which jobs `undo_batch_operation` would restore, without changing or locking any.

        `client.bulk.undo` does the same with `preview=True`.

        Args:
            operation_id: The operation's ID, or a unique prefix of at least four characters.
            filter: Restore only the jobs that match this search or filter. It is compared with
                their current values, so after a move, `queue` means the new queue.
            also_ran: For a move, also move back the jobs that have run since and are waiting again,
                for example for a retry.

        Returns:
            The preview. `total_matched` counts the jobs that can be restored, and `ineligible`
            counts the others by reason. You can pass its `plan_token` to `undo_batch_operation`.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the operation doesn't exist.
            Conflict: If the operation can't be undone. `undo_batch_operation` lists the reasons.
            AwaError: If counting the jobs takes more than a minute (code `too_slow`).
        """
        result = await self._preview_undo_with_codes(operation_id, filter, also_ran=also_ran)
        return with_plain_warnings(result)

    async def _preview_undo_with_codes(
        self, operation_id: UUID | str, filter: Filter, *, also_ran: bool
    ) -> Preview:
        limits = self.settings.plan_limits
        jobs = await selection.for_change(self._databases, filter)
        result = await undo.preview_undo(
            self._databases, operation_id, jobs.filter, also_ran=also_ran, plan_limits=limits
        )
        return jobs.add_warnings(result)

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

        `client.bulk.undo` does the same.

        Args:
            operation_id: The operation's ID, or a unique prefix of at least four characters.
            filter: Restore only the jobs that match this search or filter. It is compared with
                their current values, so after a move, `queue` means the new queue.
            also_ran: For a move, also move back the jobs that have run since and are waiting again,
                for example for a retry.
            **options: The options of `submit_batch_operation`.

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
            AwaError: If recounting the jobs of `plan_token` takes too long (code `too_slow`).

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
        jobs = await selection.for_change(self._databases, filter)
        operation = await undo.undo(
            self._databases,
            operation_id,
            jobs.filter,
            also_ran=also_ran,
            plan_limits=limits,
            **options,
        )
        return omissions.reported(jobs.add_warnings(operation))
