"""Watch something for several clients with one query.

Each `Topic` is queried at its interval while clients watch it. Clients wait for a newer version
than their last one, so slow ones skip versions.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

from awa.core.errors import AwaError, TooMany
from awa.core.logs import Log
from awa.core.support.waiting import wait
from awa.core.telemetry.background import suppressed

log = Log("awa.api")

STREAMS_MAX = 100
ACTOR_STREAMS_MAX = 50
STREAM_RETRY_S = 10
TROUBLE_INTERVAL_MAX_S = 30.0


@dataclass(frozen=True, slots=True)
class Topic[S]:
    """Something to watch. `read` receives the previous state, or None."""

    key: Hashable
    read: Callable[[S | None], Awaitable[S]]
    interval_s: float


class Watch[S]:
    """The current state of a topic."""

    def __init__(self, topic: Topic[S]) -> None:
        self.topic = topic
        self.version = 0
        self.seen: S | None = None
        self.trouble: Exception | None = None
        self.watchers = 0
        self.ended = False
        self._changed = asyncio.Event()
        with suppressed():  # the polls would all belong to the trace of the first client
            self._task = asyncio.create_task(self._run(), name=f"awa-watch-{topic.key}")

    async def newer_than(self, version: int, wait_s: float) -> bool:
        """Wait for a newer version than `version`, an error, or the end. Returns False after
        `wait_s`.
        """
        return self.version != version or self.ended or await wait(self._changed, wait_s)

    async def end(self) -> None:
        """Stop watching, and inform all clients."""
        self.ended = True
        self._notify()
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)

    async def _run(self) -> None:
        wait_s = self.topic.interval_s
        while True:
            wait_s = await self._poll(wait_s)
            if self.ended:  # the pool ignores a cancellation that arrives with a connection
                return
            await asyncio.sleep(wait_s)

    async def _poll(self, wait_s: float) -> float:
        """Query the state once. Returns the time until the next query, which grows while there are
        errors.
        """
        try:
            seen = await self.topic.read(self.seen)
        except Exception as problem:
            # Logged once, not for every query. Internal errors include their traceback.
            if self.trouble is None:
                where = None if isinstance(problem, AwaError) else problem
                log.warning("watching %s: %s", self.topic.key, problem, exc_info=where)
            self.trouble = problem
            self._notify()
            return min(2 * wait_s, TROUBLE_INTERVAL_MAX_S)
        if self.version == 0 or self.trouble is not None or seen != self.seen:
            self.seen = seen
            self.trouble = None
            self._notify()
        return self.topic.interval_s

    def _notify(self) -> None:
        self.version += 1
        waiting, self._changed = self._changed, asyncio.Event()
        waiting.set()


class WatchRegistry:
    """All watched topics of an application, and the number of clients."""

    def __init__(self, *, streams_max: int = STREAMS_MAX) -> None:
        self.streams_max = streams_max
        self.streams = 0
        self._by_actor: Counter[str] = Counter()
        self._closed = False
        self._watches: dict[Hashable, Watch[Any]] = {}

    @asynccontextmanager
    async def watching[S](self, topic: Topic[S], actor: str) -> AsyncIterator[Watch[S]]:
        """Watch a topic together with other clients. Raises TooMany beyond `streams_max`."""
        if self._closed:
            raise TooMany("the server is stopping", details={"retry_after_s": STREAM_RETRY_S})
        if self.streams >= self.streams_max or self._by_actor[actor] >= ACTOR_STREAMS_MAX:
            raise TooMany(
                f"the limit of live streams is reached: {self.streams_max} per server, "
                f"{ACTOR_STREAMS_MAX} per caller",
                hint="close some pages, or poll instead",
                details={"retry_after_s": STREAM_RETRY_S},
            )
        if topic.key not in self._watches:
            self._watches[topic.key] = Watch(topic)
        watch: Watch[S] = self._watches[topic.key]
        self.streams += 1
        self._by_actor[actor] += 1
        watch.watchers += 1
        try:
            yield watch
        finally:
            self.streams -= 1
            self._by_actor[actor] -= 1
            watch.watchers -= 1
            if watch.watchers == 0 and self._watches.get(topic.key) is watch:
                del self._watches[topic.key]
                await watch.end()

    async def close(self) -> None:
        """End all watches and streams."""
        self._closed = True
        watches = list(self._watches.values())
        self._watches.clear()
        for watch in watches:
            await watch.end()
