"""The client's methods for dead letters."""

from __future__ import annotations

from dataclasses import asdict
from datetime import datetime
from typing import TYPE_CHECKING, Any

from awa.core import lazy
from awa.core.job import Job, id_of
from awa.toolkit.client import ClientBase
from awa.toolkit.fleet import in_job_database

if TYPE_CHECKING:
    from awa import batch
    from awa.core.query.advising import remarks
    from awa.dead_letters import service
    from awa.dead_letters.service import DeadLetter, DeadLetterFilter, Depth, DlqSetting
else:
    batch = lazy.module("awa.batch")
    remarks = lazy.module("awa.core.query.advising.remarks")
    service = lazy.module("awa.dead_letters.service")
    DeadLetter = lazy.hint("awa.dead_letters.service", "DeadLetter")
    DeadLetterFilter = lazy.name("awa.dead_letters.service", "DeadLetterFilter")
    Depth = lazy.hint("awa.dead_letters.service", "Depth")
    DlqSetting = lazy.hint("awa.dead_letters.service", "DlqSetting")

_ALL_HINT = "pass a filter, or allow_all=True"


class DeadLetterMethods(ClientBase):
    """The client's methods for dead letters."""

    async def set_dlq(self, queue: str, enabled: bool) -> DlqSetting:
        """Turn the dead-letter queue (DLQ) of a queue on or off.

        While it is on, jobs that fail permanently are kept for review as dead letters. It is off by
        default. Changing it doesn't affect jobs that have already failed.

        Args:
            queue: The queue name. The queue doesn't have to exist yet.
            enabled: Whether failed jobs become dead letters.

        Returns:
            A dict with `queue` and `dlq_enabled`.

        Raises:
            ValidationError: If an argument is invalid.
        """
        return remarks.logged(await service.enable(self._databases, queue, enabled))

    async def list_dlq(
        self,
        *,
        queue: str | None = None,
        kind: str | None = None,
        fingerprint: str | None = None,
        reason: str | None = None,
        before: datetime | None = None,
        limit: int = 50,
        cursor: str | None = None,
    ) -> list[DeadLetter]:
        """List the dead letters that match all given conditions, newest first.

        Args:
            queue: Select the dead letters in this queue.
            kind: Select the dead letters of this job kind.
            fingerprint: Select the dead letters with this `fingerprint`, which similar errors
                share.
            reason: Select by why the job became a dead letter: "attempts_exhausted",
                "terminal_error", "callback_failed", or the reason of a "move_to_dlq" operation.
            before: Select the jobs that became dead letters before this time, with a time zone.
            limit: The maximum number of results, from 1 to 1,000.
            cursor: A cursor from `dlq_page`, to continue after that page.

        Returns:
            One dict per dead letter, with the job's fields, such as `id`, `kind` and `args`, and
            with `dlq_at`, `reason`, `fingerprint` and the last `error`.

        Raises:
            ValidationError: If an argument is invalid.
        """
        letter_filter = DeadLetterFilter(queue, kind, fingerprint, reason, before)
        dead_letters, _next = await self.dlq_page(
            **asdict(letter_filter), limit=limit, cursor=cursor
        )
        if not (dead_letters or cursor):
            await remarks.log_unknown(self._databases, queue, kind)
        return dead_letters

    async def dlq_page(
        self,
        *,
        queue: str | None = None,
        kind: str | None = None,
        fingerprint: str | None = None,
        reason: str | None = None,
        before: datetime | None = None,
        limit: int = 50,
        cursor: str | None = None,
    ) -> tuple[list[DeadLetter], str | None]:
        """Return one page of the dead letters that match all given conditions, newest first.

        Args:
            queue: Select the dead letters in this queue.
            kind: Select the dead letters of this job kind.
            fingerprint: Select the dead letters with this `fingerprint`, which similar errors
                share.
            reason: Select by why the job became a dead letter: "attempts_exhausted",
                "terminal_error", "callback_failed", or the reason of a "move_to_dlq" operation.
            before: Select the jobs that became dead letters before this time, with a time zone.
            limit: The maximum number of results, from 1 to 1,000.
            cursor: The cursor that was returned with the previous page, or None for the first page.

        Returns:
            The dead letters, as in `list_dlq`, and the cursor of the next page, which is None on
            the last page.

        Raises:
            ValidationError: If an argument is invalid.
        """
        letter_filter = DeadLetterFilter(queue, kind, fingerprint, reason, before)
        return await service.page_for_program(
            self._databases, letter_filter, limit=limit, cursor=cursor
        )

    async def dlq_depth(self) -> list[Depth]:
        """Count the dead letters of each queue that has any, or whose dead-letter queue is on.

        Returns:
            One dict per `queue`, with the count in `depth`, the times `oldest_at` and `newest_at`,
            and whether the dead-letter queue is `enabled`.
        """
        return await service.depth(self._databases)

    @in_job_database()
    async def retry_from_dlq(
        self,
        job_id: Job[Any] | int,
        *,
        queue: str | None = None,
        priority: int | None = None,
        run_at: datetime | None = None,
    ) -> Job[Any]:
        """Run a dead letter again, with a full set of attempts.

        Args:
            job_id: The job, or its ID.
            queue: The queue to run it in. None keeps the job's queue.
            priority: The new priority, from 1 (first) to 4 (last). None keeps the job's priority.
            run_at: The earliest time to run, with a time zone. The default is now.

        Returns:
            The updated job, which is no longer a dead letter.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the job doesn't exist.
            Conflict: If the job isn't a dead letter.
            UniqueConflict: If another job holds the unique key that this job would need.
        """
        async with self.connection() as conn:
            return await service.retry_one(
                conn, id_of(job_id), queue=queue, priority=priority, run_at=run_at
            )

    async def retry_all_from_dlq(
        self,
        *,
        queue: str | None = None,
        kind: str | None = None,
        fingerprint: str | None = None,
        reason: str | None = None,
        before: datetime | None = None,
        to_queue: str | None = None,
        to_priority: int | None = None,
        run_at: datetime | None = None,
        allow_all: bool = False,
        kept: list[int] | None = None,
    ) -> int:
        """Run all matching dead letters again, each with a full set of attempts.

        The call submits a bulk operation and waits for it. If no maintenance leader is running, the
        call runs the operation itself.

        Args:
            queue: Select the dead letters in this queue.
            kind: Select the dead letters of this job kind.
            fingerprint: Select the dead letters with this `fingerprint`, which similar errors
                share.
            reason: Select by why the job became a dead letter: "attempts_exhausted",
                "terminal_error", "callback_failed", or the reason of a "move_to_dlq" operation.
            before: Select the jobs that became dead letters before this time, with a time zone.
            to_queue: The queue to run them in. None keeps each job's queue.
            to_priority: The new priority, from 1 (first) to 4 (last). None keeps each job's
                priority.
            run_at: The earliest time to run, with a time zone. The default is now.
            allow_all: Confirm that a call without conditions is meant to select every dead letter.
            kept: A list to which the call appends the IDs of the dead letters that it couldn't
                retry, for example because another job holds their unique key.

        Returns:
            The number of jobs that were enqueued again.

        Raises:
            ValidationError: If an argument is invalid.
            NotConfirmed: If there is no condition, and `allow_all` isn't set.
            Conflict: If the operation needs an approval, or somebody cancels it.
            DatabaseError: If the operation fails. Jobs that it has changed stay changed.
        """
        letter_filter = DeadLetterFilter(queue, kind, fingerprint, reason, before)
        letter_filter.check_scope("retry", allow_all=allow_all, hint=_ALL_HINT)
        bulk = batch.Bulk(self._databases, self.settings)
        spec = {"queue": to_queue, "priority": to_priority, "run_at": run_at}
        result = await bulk.run("retry_from_dlq", letter_filter.for_jobs(), spec)
        remarks.log(result.warnings)
        if kept is not None:
            kept += await service.kept_by(self._databases, result)
        return result.changed

    async def purge_dlq(
        self,
        *,
        queue: str | None = None,
        kind: str | None = None,
        fingerprint: str | None = None,
        reason: str | None = None,
        before: datetime | None = None,
        allow_all: bool = False,
    ) -> int:
        """Delete all matching dead letters. This can't be undone.

        The call submits a bulk operation and waits for it. If no maintenance leader is running, the
        call runs the operation itself.

        Args:
            queue: Select the dead letters in this queue.
            kind: Select the dead letters of this job kind.
            fingerprint: Select the dead letters with this `fingerprint`, which similar errors
                share.
            reason: Select by why the job became a dead letter: "attempts_exhausted",
                "terminal_error", "callback_failed", or the reason of a "move_to_dlq" operation.
            before: Select the jobs that became dead letters before this time, with a time zone.
            allow_all: Confirm that a call without conditions is meant to select every dead letter.

        Returns:
            The number of deleted dead letters.

        Raises:
            ValidationError: If an argument is invalid.
            NotConfirmed: If there is no condition, and `allow_all` isn't set.
            Conflict: If the operation needs an approval, or somebody cancels it.
            DatabaseError: If the operation fails. Jobs that it has changed stay changed.
        """
        letter_filter = DeadLetterFilter(queue, kind, fingerprint, reason, before)
        letter_filter.check_scope("purge", allow_all=allow_all, hint=_ALL_HINT)
        bulk = batch.Bulk(self._databases, self.settings)
        result = await bulk.run("purge_dlq", letter_filter.for_jobs(), {})
        remarks.log(result.warnings)
        return result.changed
