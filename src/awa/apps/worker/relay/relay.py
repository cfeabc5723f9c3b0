"""Become the relay when the load is heavy, or when another relay has left its work unfinished.

Every process that listens is a candidate. It sleeps while there is no relay, and otherwise looks at
the lease whenever that would expire. See "The relay" in docs/internals/engine.md.
"""

import asyncio
from collections.abc import Callable, Iterable
from time import monotonic
from typing import Final
from uuid import UUID

from awa.apps.worker.relay.load import Load
from awa.apps.worker.relay.term import RelayTerm
from awa.apps.worker.support.pacing import Retry
from awa.core.db import run
from awa.core.db.reserved_connection import ReservedConnection
from awa.core.errors import AwaError
from awa.core.logs import Log
from awa.core.support.waiting import wait

RELAY_INTERVAL_S: Final = 0.03
# The lease lasts a second. After the load has ended, this is also the interval of relaying.
RENEW_INTERVAL_S: Final = 0.2
# The period over which a relay counts jobs, to find out whether it is still needed.
REVIEW_INTERVAL_S: Final = 0.5
# Producers notify again after this time without a heavy load.
LINGER_S: Final = 2.0
# Handlers can block the event loop, so a process without any gets this much time to go first.
HEAD_START_S: Final = 0.1
# How often a heavy load leads to an attempt to become the relay, if that is refused.
TAKE_INTERVAL_S: Final = 1.0

log = Log("awa.worker")


class Relay:
    """One process's candidacy. It uses the reserved connection, which no claim or task delays.

    `sleepers` names the queues of this process, including the leader's.
    """

    def __init__(
        self,
        reserved: ReservedConnection,
        identity: Callable[[], UUID],
        sleepers: Iterable[str],
        *,
        has_handlers: bool,
    ) -> None:
        self.load: Load = Load(reserved.pool, identity)
        self.term: RelayTerm | None = None
        self._borrow = reserved.connection
        self._own_queues = list(sleepers)
        self._delay_s = HEAD_START_S if has_handlers else 0.0
        self._take_again_s = 0.0
        self._has_news = asyncio.Event()
        self._stopping = asyncio.Event()

    def receive(self, message: str) -> None:
        """Handle a notification: a durable commit has notified, or the lease has changed hands."""
        if message == "commit":
            self.load.count_commit()
            if not self.load.is_heavy() or monotonic() < self._take_again_s:
                return
            self._take_again_s = monotonic() + TAKE_INTERVAL_S
        self.check_lease()

    def check_lease(self) -> None:
        """Look at the lease soon."""
        self._has_news.set()

    def stop(self) -> None:
        """Make `run` hand over its work and return."""
        self._stopping.set()
        self._has_news.set()

    async def run(self) -> None:
        """Be a candidate, or the relay, until `stop`."""
        retry = Retry("relaying notifications")
        check_in_s: float | None = None
        while not self._stopping.is_set():
            await wait(self._has_news, check_in_s)
            self._has_news.clear()
            is_heavy = self.load.is_heavy()
            if await wait(self._stopping, self._delay_s):
                return
            try:
                check_in_s = await self._serve_if_needed(is_heavy=is_heavy)
                retry.succeeded()
            except AwaError as problem:  # the lease expires, and is taken over like any other
                await retry.after(problem, self._stopping)
                check_in_s = 0.0

    async def _serve_if_needed(self, *, is_heavy: bool) -> float | None:
        """Return the seconds until the lease has to be checked again, or None if there is none."""
        async with self._borrow() as conn:
            (taken,) = await run.rows(conn, "awa.take_relay", {"is_heavy": is_heavy})
        if taken["lease"] is None:
            held_for_s: float | None = taken["held_for_s"]
            return held_for_s
        log.debug("relaying notifications; a commit takes %.1f ms", self.load.commit_s * 1e3)
        self.term = RelayTerm(self._borrow, taken["lease"], taken["seen"], self._own_queues)
        try:
            await self._serve(self.term)
        finally:
            self.term = None
        return 0.0

    async def _serve(self, term: RelayTerm) -> None:
        """Relay until the work is finished, this process stops, or it has lost the lease."""
        await term.relay()  # if this fails, no producer has relied on it
        heavy_at_s = monotonic()
        reviewed_position: int | None = None
        reviewed_s = monotonic()
        while not term.is_finished and not self._stopping.is_set():
            if not await term.renew(is_heavy=monotonic() < heavy_at_s + LINGER_S):
                return
            if reviewed_position is None:
                reviewed_position = term.last_position
            elif (period_s := monotonic() - reviewed_s) >= REVIEW_INTERVAL_S:
                jobs = term.last_position - reviewed_position
                if term.is_relied_on and self.load.stays_heavy(jobs / period_s):
                    heavy_at_s = monotonic()
                reviewed_position = term.last_position
                reviewed_s += period_s
            await self._relay_until_renewal(term)
            if self.load.is_heavy():
                heavy_at_s = monotonic()
        await term.leave()

    async def _relay_until_renewal(self, term: RelayTerm) -> None:
        interval_s = RELAY_INTERVAL_S if term.is_relied_on else RENEW_INTERVAL_S
        renew_s = monotonic() + RENEW_INTERVAL_S
        while (began_s := monotonic()) < renew_s and not self._stopping.is_set():
            await term.relay()
            took_s = monotonic() - began_s
            # Slow calls, as with thousands of lanes, keep the session busy for half of the time.
            await wait(self._stopping, max(interval_s - took_s, min(took_s, RENEW_INTERVAL_S)))
