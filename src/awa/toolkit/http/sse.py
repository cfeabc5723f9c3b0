"""Server-sent events: send the changes of a topic to a browser.

A stream ends after the topic's last event, when the client disconnects, when its session ends or
its API token is removed, when the server stops, and after `STREAM_MAX_S`. Browsers then reconnect
and send the id of the last event they received as Last-Event-ID.
"""

import time
from collections.abc import AsyncIterator, Callable, Iterable
from dataclasses import dataclass, replace
from typing import Any

from fastapi import Request
from fastapi.responses import StreamingResponse
from fastapi.sse import format_sse_event
from starlette.exceptions import HTTPException
from starlette.types import Receive, Scope, Send

from awa.core.errors import AwaError
from awa.core.json import to_json
from awa.toolkit.http.access import Right
from awa.toolkit.http.admission import admit
from awa.toolkit.http.context import actor_of, served, shown_to, site
from awa.toolkit.http.watch import Topic, Watch

HEARTBEAT_S = 15.0
STREAM_MAX_S = 1_800.0
RETRY_MS = 2_000
MEDIA_TYPE = "text/event-stream"


@dataclass(frozen=True, slots=True)
class Event:
    """One event. The stream ends after the `last` one."""

    name: str
    data: Any
    id: str | None = None
    last: bool = False


class EventStream[S](StreamingResponse):
    """The events that `events_of` returns for each new state of a topic.

    If the first query of the topic fails, the client gets an ordinary error response.
    """

    media_type = MEDIA_TYPE

    def __init__(
        self, request: Request, topic: Topic[S], events_of: Callable[[S], Iterable[Event]]
    ) -> None:
        # The second header keeps nginx from buffering the stream.
        super().__init__((), headers={"Cache-Control": "no-store", "X-Accel-Buffering": "no"})
        self._request = request
        name = served(request).name
        self._topic = replace(topic, key=(name, topic.key)) if name else topic
        self._events_of = events_of

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        actor = actor_of(self._request).name
        async with site(self._request).live.watching(self._topic, actor) as watch:
            while watch.version == 0:
                await watch.newer_than(0, HEARTBEAT_S)
            if watch.seen is None and watch.trouble is not None:
                raise watch.trouble
            self.body_iterator = self._messages(watch)
            await super().__call__(scope, receive, send)

    async def _messages(self, watch: Watch[S]) -> AsyncIterator[bytes]:
        yield format_sse_event(retry=RETRY_MS)
        end_s = time.monotonic() + STREAM_MAX_S
        check_s = time.monotonic() + HEARTBEAT_S
        version = 0
        while not watch.ended and time.monotonic() < end_s:
            is_newer = await watch.newer_than(version, HEARTBEAT_S)
            if time.monotonic() >= check_s:
                if not await self._is_admitted():
                    return
                check_s = time.monotonic() + HEARTBEAT_S
            if not is_newer:
                yield format_sse_event(comment="still here")
                continue
            version = watch.version
            if watch.trouble is not None:
                yield format_sse_event(comment="the database is not available")
                continue
            for event in () if watch.seen is None else self._events_of(watch.seen):
                data = to_json(shown_to(self._request, event.data)).decode()
                yield format_sse_event(event=event.name, id=event.id, data_str=data)
                if event.last:
                    return

    async def _is_admitted(self) -> bool:
        try:
            await admit(self._request, Right.READ)
        except AwaError, HTTPException:
            return False  # the browser reconnects and gets the error
        return True
