"""Sleep until there is something to do, for the queues of a worker and for the maintenance leader.

While a sleeper is *idle*, the listener's session holds a lock that producers probe, and only then
do they notify. Under load, the relay does that for them. When a sleeper keeps finding work, it
becomes *busy*: nobody notifies, and it polls after a short sleep.

A transaction that began before the lock was taken may have found no sleeper. So an idle sleeper
polls until all these transactions have ended. After that, everything is announced, and it sleeps
for `ANNOUNCED_SLEEP_S`. A worker then checks all its queues at once.

Nothing depends on notifications. Without a listener, the sleeper polls at growing intervals.
Jobs from the coordinator of Citus can't be announced, so on its nodes an idle sleeper polls too.
"""

import asyncio
import math
from dataclasses import dataclass
from time import monotonic
from typing import Final

import psycopg

from awa.core.db.listener import Listener
from awa.core.db.run import Row
from awa.core.errors import AwaError
from awa.core.logs import Log
from awa.core.support.waiting import Backoff, wait

# A notification can still get lost: its sender may die after the commit, or the server's queue of
# notifications may be full.
ANNOUNCED_SLEEP_S: Final = 10.0

log = Log("awa.worker")


@dataclass(frozen=True, slots=True)
class PollPolicy:
    """When a sleeper becomes busy or idle. `short_sleep_s` is the interval of a busy one."""

    busy_after_finds: int
    idle_after_sleeps: int
    short_sleep_s: float


class Sleeper:
    """The sleep of one queue, or of the maintenance leader."""

    def __init__(
        self, name: str, poll_min_s: float, poll_max_s: float, poll_policy: PollPolicy
    ) -> None:
        self.name = name
        self.is_checked = False  # its owner wakes it if a notification was lost
        self.asleep_since_s: float = math.inf  # while it relies on that
        self.idle: bool = False  # the listener's session holds this sleeper's lock
        self.poll: Backoff = Backoff(poll_min_s, poll_max_s)
        self._poll_policy = poll_policy
        self._listener: Listener | None = None
        self.signal: asyncio.Event = asyncio.Event()
        self._marked_by: int | None = None  # transactions up to it may have sent no notification
        self._must_poll = False
        self._streak = 0
        self._sleeps = 0

    def listen(self, listener: Listener | None) -> None:
        """Set the working listener, or None. The lock is lost with the old one."""
        self._listener = listener
        self.idle = False
        self.notify()

    def notify(self) -> None:
        """End the current or the next sleep, because there may be something to do."""
        self.signal.set()

    def announced(self) -> None:
        """Handle a notification with this sleeper's name."""
        self.notify()

    def begin(self) -> bool:
        """Begin to look for work. Notifications from now on end the next sleep.

        Returns whether there was a notification.
        """
        notified = self.signal.is_set()
        self.signal.clear()
        return notified

    def found(self) -> None:
        """Record that work was found."""
        self.poll.reset()
        self._sleeps = 0
        self._streak += 1

    async def sleep(self, at_most_s: float = math.inf, *, poll: bool = False) -> None:
        """Sleep until there may be something to do.

        `poll` means that there may be something soon without a notification. Even an idle sleeper
        then begins with the short sleeps of a busy one.
        """
        if self.signal.is_set():
            await self.stay_busy()
            return
        self._streak = 0
        if self._must_poll:
            at_most_s = min(at_most_s, self.poll.longest_s / 2)
        if self._listener is None:
            await self._wait(min(at_most_s, self.poll.advance()))
        elif (poll or not self.idle) and self._sleeps < self._poll_policy.idle_after_sleeps:
            self._sleeps += 1
            await self._wait(min(at_most_s, self._poll_policy.short_sleep_s))
        elif self.idle:
            if self._marked_by is None and not poll:
                self._sleeps = 0
                await self._wait_for_notification(at_most_s)
            elif poll or not await self._is_announced():
                await self._wait(min(at_most_s, self.poll.advance()))
        elif not await self._mark(idle=True):
            # Another session probes the lock, so no notification will come. Poll instead.
            await self._wait(min(at_most_s, self.poll.advance()))
        # What was committed before the lock was held wasn't announced, so the caller looks again.

    async def stay_busy(self) -> None:
        """Continue without sleeping, because there is more to do. Become busy after a while."""
        if self.idle and self._streak >= self._poll_policy.busy_after_finds:
            await self._mark(idle=False)

    async def wake_up(self) -> None:
        """Stop being idle, because this process stops looking for work."""
        if self.idle:
            await self._mark(idle=False)

    async def _wait_for_notification(self, at_most_s: float) -> None:
        if not self.is_checked or at_most_s < math.inf:
            await self._wait(min(at_most_s, max(ANNOUNCED_SLEEP_S, self.poll.longest_s)))
            return
        self.asleep_since_s = monotonic()
        try:
            await self.signal.wait()
        finally:
            self.asleep_since_s = math.inf
        self.poll.reset()

    async def _wait(self, seconds: float) -> None:
        if await wait(self.signal, seconds):
            self.poll.reset()

    async def _mark(self, *, idle: bool) -> bool:
        """Mark the sleeper as idle or busy for producers.

        Returns False if that isn't possible now.
        """
        self.idle = False  # nobody may rely on a lock that is being released
        row = await self._ask("engine/mark_idle" if idle else "awa.mark_busy", queue=self.name)
        if row is None:
            return False
        marked = not idle or row["marked_by"] is not None
        self.idle = idle and marked
        if marked:
            self._sleeps = 0
        if self.idle:
            self._must_poll = bool(row.get("must_poll"))
            self._marked_by = None if row["announced"] else row["marked_by"]
        return marked

    async def _is_announced(self) -> bool:
        """Return whether every transaction that may have skipped its notification has ended."""
        row = await self._ask("engine/has_ended", txid=self._marked_by)
        if row is None or not row["ended"]:
            return False
        self._marked_by = None
        return True

    async def _ask(self, statement: str, **params: object) -> Row | None:
        """Run a statement in the listener's session. Returns None if the session is lost."""
        listener = self._listener
        if listener is None:
            return None
        try:
            rows = await listener.execute(statement, params)
        except (AwaError, psycopg.Error) as problem:
            log.debug("the session that listens for %r failed: %s", self.name, problem)
            listener.lost.set()  # the session's state is unknown, so it is reopened
            self.listen(None)
            return None
        # If the listener has changed meanwhile, the lock is gone.
        return rows[0] if listener is self._listener else None
