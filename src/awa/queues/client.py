"""The client's methods for queues."""

from __future__ import annotations

from typing import TYPE_CHECKING

from awa.core import lazy
from awa.core.options import UNCHANGED
from awa.toolkit.client import ClientBase

if TYPE_CHECKING:
    from awa import batch
    from awa.core.fleet.shares import dividing
    from awa.core.query.advising import remarks
    from awa.queues import service
    from awa.queues.service import Limit, QueueSettings, QueueStats, queue_limits
else:
    batch = lazy.module("awa.batch")
    dividing = lazy.name("awa.core.fleet.shares", "dividing")
    remarks = lazy.module("awa.core.query.advising.remarks")
    service = lazy.module("awa.queues.service")
    Limit = lazy.hint("awa.queues.service", "Limit")
    QueueSettings = lazy.hint("awa.queues.service", "QueueSettings")
    QueueStats = lazy.hint("awa.queues.service", "QueueStats")
    queue_limits = lazy.name("awa.queues.service", "queue_limits")


class QueueMethods(ClientBase):
    """The client's methods for queues."""

    async def pause_queue(
        self, queue: str, paused_by: str | None = None, reason: str | None = None
    ) -> QueueSettings:
        """Stop workers from starting jobs in a queue, until `resume_queue` is called.

        Running jobs finish normally, and producers can still enqueue. Pausing a paused queue keeps
        the original `paused_by` and reason.

        Args:
            queue: The queue name. The queue doesn't have to exist yet.
            paused_by: The name to record for the pause. The default is the database user.
            reason: Why you make this change. The timeline shows this text.

        Returns:
            The queue's updated settings.

        Raises:
            ValidationError: If an argument is invalid.

        Example:
            >>> settings = await client.pause_queue("mail", reason="the provider is down")
            >>> settings["paused"]
            True
            >>> await client.resume_queue("mail")
        """
        return remarks.logged(await service.pause(self._databases, queue, paused_by, reason))

    async def resume_queue(self, queue: str, *, reason: str | None = None) -> QueueSettings:
        """Let workers start jobs in a paused queue again.

        Args:
            queue: The queue name.
            reason: Why you make this change. The timeline shows this text.

        Returns:
            The queue's updated settings.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the queue has never been paused or configured.
        """
        return await service.resume(self._databases, queue, reason=reason)

    async def drain_queue(self, queue: str, *, reason: str | None = None) -> int:
        """Cancel all available, scheduled and retryable jobs in a queue.

        Running jobs, and jobs that are waiting for a callback, aren't affected. To restore the
        jobs, find the operation with `list_batch_operations` and call `undo_batch_operation`.

        The call submits a bulk operation and waits for it. If no maintenance leader is running, the
        call runs the operation itself.

        Args:
            queue: The queue name.
            reason: Why you make this change. The timeline shows this text.

        Returns:
            The number of cancelled jobs.

        Raises:
            ValidationError: If an argument is invalid.
            Conflict: If the operation needs an approval, or somebody cancels it.
            DatabaseError: If the operation fails. Jobs that it has changed stay changed.
        """
        result = await service.drain(batch.Bulk(self._databases, self.settings), queue, reason)
        remarks.log(result.warnings)
        return result.changed

    async def set_enqueue_shards(self, queue: str, shards: int) -> QueueSettings:
        """Split a busy queue into shards, so that more workers can claim jobs at the same time.

        New jobs of each priority are spread over the shards, and waiting jobs stay where they are.
        Jobs are claimed in order only within a shard. Jobs with the same ordering key share a
        shard.

        Args:
            queue: The queue name.
            shards: The number of shards, from 1 to 64. A new queue has one.

        Returns:
            The queue's updated settings.

        Raises:
            ValidationError: If an argument is invalid.
            Conflict: If the queue has unfinished jobs with an ordering key, because newer jobs
                could overtake them.
        """
        return remarks.logged(await service.set_enqueue_shards(self._databases, queue, shards))

    async def set_queue_limits(
        self,
        queue: str,
        *,
        max_running: Limit = UNCHANGED,
        rate_limit: Limit = UNCHANGED,
        rate_period_seconds: float | None = None,
        reason: str | None = None,
    ) -> QueueSettings:
        """Limit the concurrency or the rate of a queue, across all workers.

        Pass None to remove a limit. A limit that you omit stays as it is. Lowering a limit doesn't
        interrupt running jobs. A fleet divides the limits among its databases, so each limit must
        be at least their number.

        Args:
            queue: The queue name.
            max_running: How many jobs may run at the same time, from 1 to 1,000,000.
            rate_limit: How many jobs may start per period, from 1 to 1,000,000.
            rate_period_seconds: The period of `rate_limit`, at least 0.1 seconds. The default is
                one second, even if the previous rate limit had another period.
            reason: Why you make this change. The timeline shows this text.

        Returns:
            The queue's updated settings.

        Raises:
            ValidationError: If a value is invalid, no limit is given, or a period is given without
                `rate_limit`.

        Example:
            >>> settings = await client.set_queue_limits(
            ...     "mail", rate_limit=100, rate_period_seconds=60
            ... )
            >>> settings["rate_limit"], settings["max_running"]
            (100, None)
        """
        changes = queue_limits(max_running, rate_limit, rate_period_seconds)
        divided_by = dividing(self._databases, changes)
        queue_settings = await service.set_limits(
            self._databases, queue, changes, reason=reason, divided_by=divided_by
        )
        return remarks.logged(queue_settings)

    async def queue_stats(self, queue: str | None = None) -> list[QueueStats]:
        """Return the exact job counts and the settings of each queue.

        Args:
            queue: Return only this queue. An unknown name gives an empty list.

        Returns:
            One dict per `queue`, with a count for each job state, such as `available`, `running`
            and `failed`. It also has `paused`, the limits, and `oldest_available_age_s`, the age of
            the oldest available job in seconds.

        Example:
            >>> job = await client.insert({"to": "ada"}, kind="send_mail", queue="mail")
            >>> (stats,) = await client.queue_stats("mail")
            >>> stats["available"], stats["running"]
            (1, 0)
        """
        stats = await service.stats(self._databases, queue)
        if not stats:
            await remarks.log_unknown(self._databases, queue)
        return stats
