"""Generated from the kinds by `python -m awa.apps.client.generate`; do not edit."""

from collections.abc import Mapping
from datetime import datetime
from typing import Any, Literal, Unpack, overload

from awa.batch.client.bulk.base import BulkBase
from awa.batch.request.options import OperationOptions, OptionsWithoutReason, SubmitOptions
from awa.core.query.filter import JobFilter


class Bulk[OperationResult, PreviewResult](BulkBase[OperationResult, PreviewResult]):
    """The methods of `client.bulk`: one for each kind of operation, and those that all kinds share.

    Await their results, unless the client is an `awa.Client`.
    """

    @overload
    def add_tags(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        tags: list[str],
        preview: Literal[False] = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult: ...
    @overload
    def add_tags(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        tags: list[str],
        preview: Literal[True],
    ) -> PreviewResult: ...
    @overload
    def add_tags(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        tags: list[str],
        preview: bool,
    ) -> OperationResult | PreviewResult: ...
    def add_tags(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        tags: list[str],
        preview: bool = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult | PreviewResult:
        """Add tags to the waiting jobs of a search.

        The jobs get more tags. They keep their place in the queue. It selects jobs in these states:
        scheduled, available, retryable.

        Args:
            filter: A search such as `"queue:mail age:>1h"`, an `awa.JobFilter` or a mapping.
            tags: The tags to add.
            preview: Change nothing, and return a preview that you can pass to `submit`.
            allow_all: Confirm that an empty search is meant to select every job.
            **options: Without `preview`, the other options of `submit_batch_operation`.

        Returns:
            The new operation, or the preview, whose `summary` you can print.
        """
        return self._change(
            "add_tags", {"tags": tags}, filter, preview, dict(options, allow_all=allow_all)
        )

    @overload
    def cancel(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        reason: str | None = None,
        running: bool | None = None,
        preview: Literal[False] = False,
        allow_all: bool = False,
        **options: Unpack[OptionsWithoutReason],
    ) -> OperationResult: ...
    @overload
    def cancel(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        reason: str | None = None,
        running: bool | None = None,
        preview: Literal[True],
    ) -> PreviewResult: ...
    @overload
    def cancel(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        reason: str | None = None,
        running: bool | None = None,
        preview: bool,
    ) -> OperationResult | PreviewResult: ...
    def cancel(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        reason: str | None = None,
        running: bool | None = None,
        preview: bool = False,
        allow_all: bool = False,
        **options: Unpack[OptionsWithoutReason],
    ) -> OperationResult | PreviewResult:
        """Cancel the jobs of a search.

        The jobs don't start again. A running attempt may finish. They can be retried later. It
        selects jobs in these states: scheduled, available, running, retryable, waiting_external.

        Args:
            filter: A search such as `"queue:mail age:>1h"`, an `awa.JobFilter` or a mapping.
            reason: Stored with each job as its error, and shown in the timeline.
            running: End running attempts at once, which can't be undone.
            preview: Change nothing, and return a preview that you can pass to `submit`.
            allow_all: Confirm that an empty search is meant to select every job.
            **options: Without `preview`, the other options of `submit_batch_operation`.

        Returns:
            The new operation, or the preview, whose `summary` you can print.
        """
        return self._change(
            "cancel",
            {"reason": reason, "running": running},
            filter,
            preview,
            dict(options, allow_all=allow_all),
        )

    @overload
    def dedupe(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        per: str,
        keep: Literal["oldest", "newest"] | None = None,
        preview: Literal[False] = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult: ...
    @overload
    def dedupe(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        per: str,
        keep: Literal["oldest", "newest"] | None = None,
        preview: Literal[True],
    ) -> PreviewResult: ...
    @overload
    def dedupe(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        per: str,
        keep: Literal["oldest", "newest"] | None = None,
        preview: bool,
    ) -> OperationResult | PreviewResult: ...
    def dedupe(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        per: str,
        keep: Literal["oldest", "newest"] | None = None,
        preview: bool = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult | PreviewResult:
        """Cancel the duplicates among the waiting jobs of a search.

        In each group of duplicate jobs, one job is kept and the others are cancelled. Jobs whose
        tags, scope or metadata differ are kept apart, unless the search has is:labelled. Without a
        declared scope, the whole context is compared. It selects jobs in these states: scheduled,
        available, retryable.

        Args:
            filter: A search such as `"queue:mail age:>1h"`, an `awa.JobFilter` or a mapping.
            per: Value that duplicates share. One argument such as arg:order.id, args for all of
                them, a tag such as tag:order, context:PATH, meta:PATH, or kind.
            keep: Job to keep. The default is the oldest.
            preview: Change nothing, and return a preview that you can pass to `submit`.
            allow_all: Confirm that an empty search is meant to select every job.
            **options: Without `preview`, the other options of `submit_batch_operation`.

        Returns:
            The new operation, or the preview, whose `summary` you can print.
        """
        return self._change(
            "dedupe",
            {"per": per, "keep": keep},
            filter,
            preview,
            dict(options, allow_all=allow_all),
        )

    @overload
    def discard(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        preview: Literal[False] = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult: ...
    @overload
    def discard(
        self, filter: str | JobFilter | Mapping[str, Any] | None = None, *, preview: Literal[True]
    ) -> PreviewResult: ...
    @overload
    def discard(
        self, filter: str | JobFilter | Mapping[str, Any] | None = None, *, preview: bool
    ) -> OperationResult | PreviewResult: ...
    def discard(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        preview: bool = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult | PreviewResult:
        """Delete the failed and cancelled jobs of a search.

        Failed and cancelled jobs are deleted, except dead letters. Copies of their arguments can
        stay in storage, so to remove a person's data, use erase. It selects jobs in these states:
        failed, cancelled. For dead letters, use `purge_dlq`. This can't be undone.

        Args:
            filter: A search such as `"queue:mail age:>1h"`, an `awa.JobFilter` or a mapping.
            preview: Change nothing, and return a preview that you can pass to `submit`.
            allow_all: Confirm that an empty search is meant to select every job.
            **options: Without `preview`, the other options of `submit_batch_operation`.

        Returns:
            The new operation, or the preview, whose `summary` you can print.
        """
        return self._change("discard", {}, filter, preview, dict(options, allow_all=allow_all))

    @overload
    def edit_args(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        set: dict[str, Any] | None = None,
        remove: list[str] | None = None,
        rename: dict[str, str] | None = None,
        preview: Literal[False] = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult: ...
    @overload
    def edit_args(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        set: dict[str, Any] | None = None,
        remove: list[str] | None = None,
        rename: dict[str, str] | None = None,
        preview: Literal[True],
    ) -> PreviewResult: ...
    @overload
    def edit_args(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        set: dict[str, Any] | None = None,
        remove: list[str] | None = None,
        rename: dict[str, str] | None = None,
        preview: bool,
    ) -> OperationResult | PreviewResult: ...
    def edit_args(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        set: dict[str, Any] | None = None,
        remove: list[str] | None = None,
        rename: dict[str, str] | None = None,
        preview: bool = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult | PreviewResult:
        """Set, remove or rename arguments of the jobs of a search.

        Arguments are set, removed or renamed. The jobs keep their ID, state and history. It selects
        jobs in these states: scheduled, available, running, retryable, failed, cancelled.

        Args:
            filter: A search such as `"queue:mail age:>1h"`, an `awa.JobFilter` or a mapping.
            set: New values by name or path, such as `{"bucket": "new", "retry.limit": 3}`.
            remove: The names or paths of the arguments to remove.
            rename: New names by old name. Arguments are renamed before the other changes.
            preview: Change nothing, and return a preview that you can pass to `submit`.
            allow_all: Confirm that an empty search is meant to select every job.
            **options: Without `preview`, the other options of `submit_batch_operation`.

        Returns:
            The new operation, or the preview, whose `summary` you can print.
        """
        return self._change(
            "edit_args",
            {"set": set, "remove": remove, "rename": rename},
            filter,
            preview,
            dict(options, allow_all=allow_all),
        )

    @overload
    def erase(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        preview: Literal[False] = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult: ...
    @overload
    def erase(
        self, filter: str | JobFilter | Mapping[str, Any] | None = None, *, preview: Literal[True]
    ) -> PreviewResult: ...
    @overload
    def erase(
        self, filter: str | JobFilter | Mapping[str, Any] | None = None, *, preview: bool
    ) -> OperationResult | PreviewResult: ...
    def erase(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        preview: bool = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult | PreviewResult:
        """Delete the jobs of a search in any state, with all data that is kept about them.

        The jobs are deleted with their results, older copies and the data that operations and rules
        keep about them, and so are the descendants of workflows. Running jobs are cancelled first.
        Retired schedules that match are removed, but backups, logs and other schedules don't
        change. The reason is kept, so write no personal data into it. It selects jobs in these
        states: scheduled, available, running, completed, retryable, failed, cancelled,
        waiting_external. This can't be undone.

        Args:
            filter: A search such as `"queue:mail age:>1h"`, an `awa.JobFilter` or a mapping.
            preview: Change nothing, and return a preview that you can pass to `submit`.
            allow_all: Confirm that an empty search is meant to select every job.
            **options: Without `preview`, the other options of `submit_batch_operation`.

        Returns:
            The new operation, or the preview, whose `summary` you can print.
        """
        return self._change("erase", {}, filter, preview, dict(options, allow_all=allow_all))

    @overload
    def move_queue(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        queue: str,
        priority: int | None = None,
        preview: Literal[False] = False,
        allow_all: bool = False,
        **options: Unpack[OperationOptions],
    ) -> OperationResult: ...
    @overload
    def move_queue(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        queue: str,
        priority: int | None = None,
        preview: Literal[True],
    ) -> PreviewResult: ...
    @overload
    def move_queue(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        queue: str,
        priority: int | None = None,
        preview: bool,
    ) -> OperationResult | PreviewResult: ...
    def move_queue(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        queue: str,
        priority: int | None = None,
        preview: bool = False,
        allow_all: bool = False,
        **options: Unpack[OperationOptions],
    ) -> OperationResult | PreviewResult:
        """Move the waiting jobs of a search to another queue.

        The jobs wait in another queue, behind its existing jobs. It selects jobs in these states:
        scheduled, available, retryable.

        Args:
            filter: A search such as `"queue:mail age:>1h"`, an `awa.JobFilter` or a mapping.
            queue: New queue. An existing or a new queue.
            priority: New priority. Leave it empty to keep each job's priority.
            preview: Change nothing, and return a preview that you can pass to `submit`.
            allow_all: Confirm that an empty search is meant to select every job.
            **options: Without `preview`, the other options of `submit_batch_operation`.

        Returns:
            The new operation, or the preview, whose `summary` you can print.
        """
        return self._change(
            "move_queue",
            {"queue": queue, "priority": priority},
            filter,
            preview,
            dict(options, allow_all=allow_all),
        )

    @overload
    def move_to_dlq(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        reason: str | None = None,
        preview: Literal[False] = False,
        allow_all: bool = False,
        **options: Unpack[OptionsWithoutReason],
    ) -> OperationResult: ...
    @overload
    def move_to_dlq(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        reason: str | None = None,
        preview: Literal[True],
    ) -> PreviewResult: ...
    @overload
    def move_to_dlq(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        reason: str | None = None,
        preview: bool,
    ) -> OperationResult | PreviewResult: ...
    def move_to_dlq(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        reason: str | None = None,
        preview: bool = False,
        allow_all: bool = False,
        **options: Unpack[OptionsWithoutReason],
    ) -> OperationResult | PreviewResult:
        """Keep the failed jobs of a search as dead letters.

        Failed jobs become dead letters, which are kept for review. It selects jobs in these states:
        failed.

        Args:
            filter: A search such as `"queue:mail age:>1h"`, an `awa.JobFilter` or a mapping.
            reason: Reason. Stored with each dead letter. The default is “manual”.
            preview: Change nothing, and return a preview that you can pass to `submit`.
            allow_all: Confirm that an empty search is meant to select every job.
            **options: Without `preview`, the other options of `submit_batch_operation`.

        Returns:
            The new operation, or the preview, whose `summary` you can print.
        """
        return self._change(
            "move_to_dlq", {"reason": reason}, filter, preview, dict(options, allow_all=allow_all)
        )

    @overload
    def purge_dlq(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        preview: Literal[False] = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult: ...
    @overload
    def purge_dlq(
        self, filter: str | JobFilter | Mapping[str, Any] | None = None, *, preview: Literal[True]
    ) -> PreviewResult: ...
    @overload
    def purge_dlq(
        self, filter: str | JobFilter | Mapping[str, Any] | None = None, *, preview: bool
    ) -> OperationResult | PreviewResult: ...
    def purge_dlq(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        preview: bool = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult | PreviewResult:
        """Delete the dead letters of a search.

        Dead letters are deleted. Copies of their arguments can stay in storage. This can't be
        undone.

        Args:
            filter: A search such as `"queue:mail age:>1h"`, an `awa.JobFilter` or a mapping.
            preview: Change nothing, and return a preview that you can pass to `submit`.
            allow_all: Confirm that an empty search is meant to select every job.
            **options: Without `preview`, the other options of `submit_batch_operation`.

        Returns:
            The new operation, or the preview, whose `summary` you can print.
        """
        return self._change("purge_dlq", {}, filter, preview, dict(options, allow_all=allow_all))

    @overload
    def remove_tags(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        tags: list[str],
        preview: Literal[False] = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult: ...
    @overload
    def remove_tags(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        tags: list[str],
        preview: Literal[True],
    ) -> PreviewResult: ...
    @overload
    def remove_tags(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        tags: list[str],
        preview: bool,
    ) -> OperationResult | PreviewResult: ...
    def remove_tags(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        tags: list[str],
        preview: bool = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult | PreviewResult:
        """Remove tags from the waiting jobs of a search.

        The jobs lose these tags. They keep their place in the queue. It selects jobs in these
        states: scheduled, available, retryable.

        Args:
            filter: A search such as `"queue:mail age:>1h"`, an `awa.JobFilter` or a mapping.
            tags: The tags to remove.
            preview: Change nothing, and return a preview that you can pass to `submit`.
            allow_all: Confirm that an empty search is meant to select every job.
            **options: Without `preview`, the other options of `submit_batch_operation`.

        Returns:
            The new operation, or the preview, whose `summary` you can print.
        """
        return self._change(
            "remove_tags", {"tags": tags}, filter, preview, dict(options, allow_all=allow_all)
        )

    @overload
    def rerun(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        from_step: str | None = None,
        queue: str | None = None,
        priority: int | None = None,
        spread_seconds: float | None = None,
        preview: Literal[False] = False,
        allow_all: bool = False,
        **options: Unpack[OperationOptions],
    ) -> OperationResult: ...
    @overload
    def rerun(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        from_step: str | None = None,
        queue: str | None = None,
        priority: int | None = None,
        spread_seconds: float | None = None,
        preview: Literal[True],
    ) -> PreviewResult: ...
    @overload
    def rerun(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        from_step: str | None = None,
        queue: str | None = None,
        priority: int | None = None,
        spread_seconds: float | None = None,
        preview: bool,
    ) -> OperationResult | PreviewResult: ...
    def rerun(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        from_step: str | None = None,
        queue: str | None = None,
        priority: int | None = None,
        spread_seconds: float | None = None,
        preview: bool = False,
        allow_all: bool = False,
        **options: Unpack[OperationOptions],
    ) -> OperationResult | PreviewResult:
        """Run the completed jobs of a search again.

        Completed jobs run again, as new jobs with the same arguments, tags and keys. It selects
        jobs in these states: completed.

        Args:
            filter: A search such as `"queue:mail age:>1h"`, an `awa.JobFilter` or a mapping.
            from_step: Step from which workflows run again. The copies keep the earlier steps. Leave
                it empty to run all steps.
            queue: Queue of the new jobs. Leave it empty for each job's own queue.
            priority: Priority of the new jobs.
            spread_seconds: Seconds over which to distribute the jobs. Leave it empty to run all
                jobs at once.
            preview: Change nothing, and return a preview that you can pass to `submit`.
            allow_all: Confirm that an empty search is meant to select every job.
            **options: Without `preview`, the other options of `submit_batch_operation`.

        Returns:
            The new operation, or the preview, whose `summary` you can print.
        """
        return self._change(
            "rerun",
            {
                "from_step": from_step,
                "queue": queue,
                "priority": priority,
                "spread_seconds": spread_seconds,
            },
            filter,
            preview,
            dict(options, allow_all=allow_all),
        )

    @overload
    def reschedule(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        run_at: datetime | str | None = None,
        shift_seconds: float | None = None,
        spread_seconds: float | None = None,
        preview: Literal[False] = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult: ...
    @overload
    def reschedule(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        run_at: datetime | str | None = None,
        shift_seconds: float | None = None,
        spread_seconds: float | None = None,
        preview: Literal[True],
    ) -> PreviewResult: ...
    @overload
    def reschedule(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        run_at: datetime | str | None = None,
        shift_seconds: float | None = None,
        spread_seconds: float | None = None,
        preview: bool,
    ) -> OperationResult | PreviewResult: ...
    def reschedule(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        run_at: datetime | str | None = None,
        shift_seconds: float | None = None,
        spread_seconds: float | None = None,
        preview: bool = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult | PreviewResult:
        """Change when the waiting jobs of a search are due.

        The jobs run at another time. Available jobs are scheduled again. It selects jobs in these
        states: scheduled, available, retryable.

        Args:
            filter: A search such as `"queue:mail age:>1h"`, an `awa.JobFilter` or a mapping.
            run_at: New time. With a UTC offset, such as 2026-06-01T09:00:00Z.
            shift_seconds: Instead of `run_at`: delay each job by this much. It may be negative.
            spread_seconds: Seconds over which to distribute the jobs. Leave it empty to run all
                jobs at the same time.
            preview: Change nothing, and return a preview that you can pass to `submit`.
            allow_all: Confirm that an empty search is meant to select every job.
            **options: Without `preview`, the other options of `submit_batch_operation`.

        Returns:
            The new operation, or the preview, whose `summary` you can print.
        """
        return self._change(
            "reschedule",
            {"run_at": run_at, "shift_seconds": shift_seconds, "spread_seconds": spread_seconds},
            filter,
            preview,
            dict(options, allow_all=allow_all),
        )

    @overload
    def retry(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        max_attempts: int | None = None,
        spread_seconds: float | None = None,
        queue: str | None = None,
        priority: int | None = None,
        available: bool | None = None,
        preview: Literal[False] = False,
        allow_all: bool = False,
        **options: Unpack[OperationOptions],
    ) -> OperationResult: ...
    @overload
    def retry(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        max_attempts: int | None = None,
        spread_seconds: float | None = None,
        queue: str | None = None,
        priority: int | None = None,
        available: bool | None = None,
        preview: Literal[True],
    ) -> PreviewResult: ...
    @overload
    def retry(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        max_attempts: int | None = None,
        spread_seconds: float | None = None,
        queue: str | None = None,
        priority: int | None = None,
        available: bool | None = None,
        preview: bool,
    ) -> OperationResult | PreviewResult: ...
    def retry(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        max_attempts: int | None = None,
        spread_seconds: float | None = None,
        queue: str | None = None,
        priority: int | None = None,
        available: bool | None = None,
        preview: bool = False,
        allow_all: bool = False,
        **options: Unpack[OperationOptions],
    ) -> OperationResult | PreviewResult:
        """Retry the failed jobs of a search.

        Failed jobs run again, and retryable ones run now. Dead letters are skipped, and so are
        cancelled jobs unless the search names that state, their IDs or their operation. It selects
        jobs in these states: retryable, failed, cancelled. For dead letters, use `retry_from_dlq`.

        Args:
            filter: A search such as `"queue:mail age:>1h"`, an `awa.JobFilter` or a mapping.
            max_attempts: New maximum number of attempts. Each job gets at least one more attempt.
            spread_seconds: Seconds over which to distribute the jobs. Leave it empty to retry all
                jobs at once.
            queue: New queue. By default, unchanged.
            priority: The jobs' new priority. It needs `queue` or `preview`, because on its own it
                could also mean the priority of the operation.
            available: Also include jobs whose retry is already due.
            preview: Change nothing, and return a preview that you can pass to `submit`.
            allow_all: Confirm that an empty search is meant to select every job.
            **options: Without `preview`, the other options of `submit_batch_operation`.

        Returns:
            The new operation, or the preview, whose `summary` you can print.
        """
        return self._change(
            "retry",
            {
                "max_attempts": max_attempts,
                "spread_seconds": spread_seconds,
                "queue": queue,
                "priority": priority,
                "available": available,
            },
            filter,
            preview,
            dict(options, allow_all=allow_all),
        )

    @overload
    def retry_from_dlq(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        queue: str | None = None,
        priority: int | None = None,
        run_at: datetime | str | None = None,
        spread_seconds: float | None = None,
        preview: Literal[False] = False,
        allow_all: bool = False,
        **options: Unpack[OperationOptions],
    ) -> OperationResult: ...
    @overload
    def retry_from_dlq(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        queue: str | None = None,
        priority: int | None = None,
        run_at: datetime | str | None = None,
        spread_seconds: float | None = None,
        preview: Literal[True],
    ) -> PreviewResult: ...
    @overload
    def retry_from_dlq(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        queue: str | None = None,
        priority: int | None = None,
        run_at: datetime | str | None = None,
        spread_seconds: float | None = None,
        preview: bool,
    ) -> OperationResult | PreviewResult: ...
    def retry_from_dlq(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        queue: str | None = None,
        priority: int | None = None,
        run_at: datetime | str | None = None,
        spread_seconds: float | None = None,
        preview: bool = False,
        allow_all: bool = False,
        **options: Unpack[OperationOptions],
    ) -> OperationResult | PreviewResult:
        """Retry the dead letters of a search.

        Dead letters run again, with their attempt count reset.

        Args:
            filter: A search such as `"queue:mail age:>1h"`, an `awa.JobFilter` or a mapping.
            queue: New queue. Leave it empty to keep each job's queue.
            priority: New priority.
            run_at: Earliest time. With a UTC offset, such as 2026-06-01T09:00:00Z. Leave it empty
                for now.
            spread_seconds: Seconds over which to distribute the jobs. Leave it empty to retry all
                jobs at once.
            preview: Change nothing, and return a preview that you can pass to `submit`.
            allow_all: Confirm that an empty search is meant to select every job.
            **options: Without `preview`, the other options of `submit_batch_operation`.

        Returns:
            The new operation, or the preview, whose `summary` you can print.
        """
        return self._change(
            "retry_from_dlq",
            {
                "queue": queue,
                "priority": priority,
                "run_at": run_at,
                "spread_seconds": spread_seconds,
            },
            filter,
            preview,
            dict(options, allow_all=allow_all),
        )

    @overload
    def set_concurrency(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        limit: int | None,
        preview: Literal[False] = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult: ...
    @overload
    def set_concurrency(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        limit: int | None,
        preview: Literal[True],
    ) -> PreviewResult: ...
    @overload
    def set_concurrency(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        limit: int | None,
        preview: bool,
    ) -> OperationResult | PreviewResult: ...
    def set_concurrency(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        limit: int | None,
        preview: bool = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult | PreviewResult:
        """Change or remove the concurrency limit of the waiting jobs of a search.

        Waiting jobs get a new concurrency limit, or lose their key. Attempts aren't stopped. It
        selects jobs in these states: scheduled, available, running, retryable.

        Args:
            filter: A search such as `"queue:mail age:>1h"`, an `awa.JobFilter` or a mapping.
            limit: How many jobs of one key run at once. None removes the key.
            preview: Change nothing, and return a preview that you can pass to `submit`.
            allow_all: Confirm that an empty search is meant to select every job.
            **options: Without `preview`, the other options of `submit_batch_operation`.

        Returns:
            The new operation, or the preview, whose `summary` you can print.
        """
        return self._change(
            "set_concurrency", {"limit": limit}, filter, preview, dict(options, allow_all=allow_all)
        )

    @overload
    def set_kind(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        kind: str,
        preview: Literal[False] = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult: ...
    @overload
    def set_kind(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        kind: str,
        preview: Literal[True],
    ) -> PreviewResult: ...
    @overload
    def set_kind(
        self, filter: str | JobFilter | Mapping[str, Any] | None = None, *, kind: str, preview: bool
    ) -> OperationResult | PreviewResult: ...
    def set_kind(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        kind: str,
        preview: bool = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult | PreviewResult:
        """Change the kind of the jobs of a search, after their task was renamed.

        Another task runs the jobs. They keep their id, state, arguments and history. It selects
        jobs in these states: scheduled, available, running, retryable, failed, cancelled.

        Args:
            filter: A search such as `"queue:mail age:>1h"`, an `awa.JobFilter` or a mapping.
            kind: New kind. The name that the task has now.
            preview: Change nothing, and return a preview that you can pass to `submit`.
            allow_all: Confirm that an empty search is meant to select every job.
            **options: Without `preview`, the other options of `submit_batch_operation`.

        Returns:
            The new operation, or the preview, whose `summary` you can print.
        """
        return self._change(
            "set_kind", {"kind": kind}, filter, preview, dict(options, allow_all=allow_all)
        )

    @overload
    def set_max_attempts(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        max_attempts: int,
        preview: Literal[False] = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult: ...
    @overload
    def set_max_attempts(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        max_attempts: int,
        preview: Literal[True],
    ) -> PreviewResult: ...
    @overload
    def set_max_attempts(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        max_attempts: int,
        preview: bool,
    ) -> OperationResult | PreviewResult: ...
    def set_max_attempts(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        max_attempts: int,
        preview: bool = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult | PreviewResult:
        """Change the maximum number of attempts of the waiting jobs of a search.

        The jobs get a new maximum number of attempts. Each job has at least one attempt left. It
        selects jobs in these states: scheduled, available, retryable.

        Args:
            filter: A search such as `"queue:mail age:>1h"`, an `awa.JobFilter` or a mapping.
            max_attempts: Maximum number of attempts.
            preview: Change nothing, and return a preview that you can pass to `submit`.
            allow_all: Confirm that an empty search is meant to select every job.
            **options: Without `preview`, the other options of `submit_batch_operation`.

        Returns:
            The new operation, or the preview, whose `summary` you can print.
        """
        return self._change(
            "set_max_attempts",
            {"max_attempts": max_attempts},
            filter,
            preview,
            dict(options, allow_all=allow_all),
        )

    @overload
    def set_priority(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        priority: int,
        preview: Literal[False] = False,
        allow_all: bool = False,
        **options: Unpack[OperationOptions],
    ) -> OperationResult: ...
    @overload
    def set_priority(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        priority: int,
        preview: Literal[True],
    ) -> PreviewResult: ...
    @overload
    def set_priority(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        priority: int,
        preview: bool,
    ) -> OperationResult | PreviewResult: ...
    def set_priority(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        priority: int,
        preview: bool = False,
        allow_all: bool = False,
        **options: Unpack[OperationOptions],
    ) -> OperationResult | PreviewResult:
        """Change the priority of the waiting jobs of a search.

        The jobs get a new priority within their queue. Priority 1 runs first. It selects jobs in
        these states: scheduled, available, retryable.

        Args:
            filter: A search such as `"queue:mail age:>1h"`, an `awa.JobFilter` or a mapping.
            priority: Priority.
            preview: Change nothing, and return a preview that you can pass to `submit`.
            allow_all: Confirm that an empty search is meant to select every job.
            **options: Without `preview`, the other options of `submit_batch_operation`.

        Returns:
            The new operation, or the preview, whose `summary` you can print.
        """
        return self._change(
            "set_priority",
            {"priority": priority},
            filter,
            preview,
            dict(options, allow_all=allow_all),
        )

    @overload
    def signal(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        name: str,
        payload: object = None,
        preview: Literal[False] = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult: ...
    @overload
    def signal(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        name: str,
        payload: object = None,
        preview: Literal[True],
    ) -> PreviewResult: ...
    @overload
    def signal(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        name: str,
        payload: object = None,
        preview: bool,
    ) -> OperationResult | PreviewResult: ...
    def signal(
        self,
        filter: str | JobFilter | Mapping[str, Any] | None = None,
        *,
        name: str,
        payload: object = None,
        preview: bool = False,
        allow_all: bool = False,
        **options: Unpack[SubmitOptions],
    ) -> OperationResult | PreviewResult:
        """Send a signal to the workflows of a search.

        Each workflow gets the signal once. Awa stores it until the workflow asks for it. It selects
        jobs in these states: scheduled, available, running, retryable, waiting_external. This can't
        be undone.

        Args:
            filter: A search such as `"queue:mail age:>1h"`, an `awa.JobFilter` or a mapping.
            name: Name of the signal. The name that awa.receive waits for.
            payload: Payload. Any JSON value, such as {"by": "ada"}.
            preview: Change nothing, and return a preview that you can pass to `submit`.
            allow_all: Confirm that an empty search is meant to select every job.
            **options: Without `preview`, the other options of `submit_batch_operation`.

        Returns:
            The new operation, or the preview, whose `summary` you can print.
        """
        return self._change(
            "signal",
            {"name": name, "payload": payload},
            filter,
            preview,
            dict(options, allow_all=allow_all),
        )
