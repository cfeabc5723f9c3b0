"""Shares of the connection pool, so that no caller and no kind of request can take all of it.

A request needs a place in each share that applies to it, from the narrowest to the widest. Three
connections are in no common share: one for session checks, one for /readyz, and one for requests
that stop work, such as "hold all". In a small pool, these three share one or two connections.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, asynccontextmanager
from contextvars import ContextVar
from enum import Enum, auto
from typing import Final, NamedTuple

from awa.core.errors import TooMany
from awa.toolkit.http.tokens import Actor, Role

RESERVED_CONNECTIONS: Final = 3
# With fewer, one search would hold up all pages.
COMMON_MIN_CONNECTIONS: Final = 3
CROWDED_REQUESTS: Final = 4
REST_MAX_S: Final = 10.0
WAIT_MAX_S: Final = 5.0
# A download that has begun can't be refused any more, only cut off.
DOWNLOAD_WAIT_MAX_S: Final = 300.0
WAITING_MAX_REQUESTS: Final = 200

IS_DOWNLOADING: Final = ContextVar("is_downloading", default=False)


class Use(Enum):
    """The purpose of a connection."""

    SEARCH = auto()  # a read whose duration depends on a filter
    READ = auto()
    CHANGE = auto()
    SESSION = auto()
    URGENT = auto()


class Share(NamedTuple):
    """A group of requests, and how many of them may run at once.

    With `rests`, a crowded share pauses between requests. This leaves the
    database time for jobs.
    """

    name: str
    places: int
    rests: bool = False


def shares_for(use: Use, actor: Actor | None, pool_size: int) -> list[Share]:
    """Return the shares of a request. Without an actor, its result serves all callers."""
    common = max(pool_size - RESERVED_CONNECTIONS, min(COMMON_MIN_CONNECTIONS, pool_size - 1))
    is_viewer = actor is not None and actor.role is Role.VIEWER
    shares = []
    if use is Use.URGENT:
        return []
    if use is Use.SESSION:
        return [Share("session checks", 1)]
    if actor and use is Use.SEARCH:
        shares.append(Share(f"searches by {actor.name!r}", common // (6 if is_viewer else 3)))
        if is_viewer:
            shares.append(Share("searches by viewers", common // 3, rests=True))
        shares.append(Share("searches", common * 2 // 3))
    if actor:
        shares.append(Share(f"requests by {actor.name!r}", common * 2 // 3))
    if is_viewer:
        shares.append(Share("requests by viewers", common - 2))
    if use is not Use.CHANGE:
        shares.append(Share("reads", common - 1))
    return [*shares, Share("requests", common)]


class Shares:
    """A semaphore for each share. Requests are admitted in the order of their arrival."""

    def __init__(self) -> None:
        self._places: dict[Share, asyncio.Semaphore] = {}
        self.waiting: Counter[Share] = Counter()

    @asynccontextmanager
    async def taking(self, shares: Sequence[Share]) -> AsyncIterator[None]:
        """Acquire a permit of each share. Raises TooMany if a share stays full for too long."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + (DOWNLOAD_WAIT_MAX_S if IS_DOWNLOADING.get() else WAIT_MAX_S)
        with ExitStack() as stack:
            for share in shares:
                places = self._places.setdefault(share, asyncio.Semaphore(max(1, share.places)))
                if self.waiting[share] >= WAITING_MAX_REQUESTS:
                    raise _too_many(share)
                self.waiting[share] += 1
                try:
                    async with asyncio.timeout_at(deadline):
                        await places.acquire()
                except TimeoutError:
                    raise _too_many(share) from None
                finally:
                    self.waiting[share] -= 1
                stack.callback(self._release, share, loop.time())
            yield

    def _release(self, share: Share, taken_at: float) -> None:
        loop = asyncio.get_running_loop()
        release = self._places[share].release
        if share.rests and self.waiting[share] >= CROWDED_REQUESTS:
            loop.call_later(min(REST_MAX_S, 2 * (loop.time() - taken_at)), release)
        else:
            release()


def _too_many(share: Share) -> TooMany:
    return TooMany(
        f"too many {share.name} are running", hint="send fewer at once, or try again in a moment"
    )
