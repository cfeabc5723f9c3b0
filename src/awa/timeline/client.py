"""The client's method for the timeline."""

from __future__ import annotations

from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Final

from awa.core import lazy
from awa.core.checks import PAGE_DEFAULT_ROWS, PAGE_MAX_ROWS, check_whole_number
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
        """Return who changed what, when and why, newest first.

        `since` and `until` are times, or durations before now such as "2h". `action` is an action
        such as "queue.paused", or its first part. `subject` is the name or id of a queue, schedule,
        operation, rule or job. Raises ValidationError.
        """
        check_whole_number(limit, "limit", 1, LIST_MAX_EVENTS)
        wanted = service.Wanted.parse(
            since, until, actor=actor, queue=queue, action=action, subject=subject
        )
        read = partial(service.page, self._databases, wanted, limit=min(limit, PAGE_MAX_ROWS))
        return await merge.pages(read, limit)
