"""The client's method for the timeline."""

from __future__ import annotations

from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Final

from awa.core import lazy
from awa.core.checks import PAGE_DEFAULT_ROWS, PAGE_MAX_ROWS, check_whole_number
from awa.core.job import Job
from awa.toolkit import merge
from awa.toolkit.client import ClientBase

if TYPE_CHECKING:
    from awa.timeline import service
    from awa.timeline.service import Event
else:
    service = lazy.module("awa.timeline.service")
    Event = lazy.hint("awa.timeline.service", "Event")

LIST_MAX_EVENTS: Final = 100_000


class TimelineMethods(ClientBase):
    """The client's method for the timeline."""

    async def list_events(
        self,
        *,
        since: datetime | timedelta | str | None = None,
        until: datetime | timedelta | str | None = None,
        actor: str | None = None,
        queue: str | None = None,
        action: str | None = None,
        subject: object = None,
        limit: int = PAGE_DEFAULT_ROWS,
    ) -> list[Event]:
        """List the events of the timeline, the audit log of who changed what, when and why.

        Args:
            since: Return events at or after this time. A timedelta, or a text such as "2h", counts
                back from now.
            until: Return events before this time, in the same formats as `since`.
            actor: Return events by this person or database user.
            queue: Return events that concern this queue.
            action: Return events with this action, such as "queue.paused", or in this category,
                such as "queue".
            subject: Return events about the queue, schedule, operation, rule or job with this name
                or ID.
            limit: The maximum number of events, from 1 to 100,000.

        Returns:
            The events that match all conditions, newest first. Each has its time in `at`, and an
            `actor`, `action`, `subject`, `description`, `reason` and `details`.

        Raises:
            ValidationError: If an argument is invalid, or `until` isn't later than `since`.

        Example:
            >>> await client.pause_queue("mail", "ada", "the provider is down")
            >>> (event,) = await client.list_events(since="1h", action="queue.paused")
            >>> event["actor"], event["reason"]
            ('ada', 'the provider is down')
        """
        check_whole_number(limit, "limit", 1, LIST_MAX_EVENTS)
        if isinstance(subject, Job):
            subject = subject.id
        event_filter = service.EventFilter.parse(
            since, until, actor=actor, queue=queue, action=action, subject=subject
        )
        read_page = partial(
            service.page, self._databases, event_filter, limit=min(limit, PAGE_MAX_ROWS)
        )
        return await merge.pages(read_page, limit)
