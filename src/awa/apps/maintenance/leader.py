"""Elect the maintenance leader.

The leader holds a lease in `awa.leases`, renews it every few seconds, and runs the maintenance
tasks. If it dies, the lease expires, and another process takes it with the next fence number.

A leader that was suspended may continue after its lease has expired. So each transaction of a
maintenance task first takes a shared lock, the barrier, and then checks the lease in a new
statement. A new leader needs the barrier exclusively, so it waits for the old leader's running
tasks. Tasks that start later are rejected.
No lock outlives a transaction, so this works behind a pooler.

While the database is down, nobody can send a heartbeat. So a candidate that has lost contact gives
all runtimes the full heartbeat timeout to reconnect, and rescues no job before it has done so. The
first leader after a restart or failover does the same. A candidate that was suspended, or replaces
a lost leader, knows of no outage. It allows only a third of the timeout, so that rescues stay fast.
"""

import asyncio
import random
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from typing import Self
from uuid import UUID

from awa.core.db import run
from awa.core.db.errors import is_lost_connection, is_read_only
from awa.core.db.pool import Pool, connection
from awa.core.db.run import Borrow, Connection, Row, Statement
from awa.core.engine.maintaining import leases
from awa.core.engine.maintaining.leases import LEASE_NAME, LeaseGuard, LeaseLost, RunOnce
from awa.core.engine.maintaining.locks import LockCheck
from awa.core.engine.observing import metrics
from awa.core.errors import AwaError
from awa.core.settings import Settings
from awa.core.support.waiting import wait


@dataclass(slots=True)
class Term:
    """The time during which this process is the leader, with its fence number."""

    holder: UUID
    fence: int
    valid_until_s: float
    """Measured by this process's monotonic clock from before the request, so the term never
    outlasts the lease.
    """
    ended: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def is_over(self) -> bool:
        """Return whether the term has ended or the lease must have expired."""
        return self.ended.is_set() or time.monotonic() >= self.valid_until_s

    def end(self) -> None:
        """End the term. No more maintenance tasks start."""
        self.ended.set()

    async def enter(self, conn: Connection, *then: Statement) -> list[list[Row]]:
        """Set the transaction's limits and enter the barrier. Raises LeaseLost after the term.

        Must be the first call of the transaction.
        """
        try:
            if self.is_over:
                raise LeaseLost
            return await LeaseGuard(self.holder, self.fence).enter(conn, *then)
        except LeaseLost:
            self.end()
            raise


@dataclass(frozen=True, slots=True)
class Timing:
    """Intervals of the election. A term survives an outage that is shorter than the lease."""

    lease_ttl_s: float
    renew_interval_s: float
    renew_again_s: float
    election_interval_s: float
    stale_s: float = 30.0

    @property
    def outage_s(self) -> float:
        """The time without contact that may be an outage, and the least time to reconnect."""
        return self.stale_s / 3

    @classmethod
    def of(cls, settings: Settings) -> Self:
        """Renew at least three times per lease, and check for a free one a little more often."""
        ttl_s = settings.lease_ttl_s
        stale_s = settings.runtime_stale_s
        span_s = min(ttl_s, stale_s / 2)
        return cls(ttl_s, span_s / 3, span_s / 15, min(2.0, span_s / 4), stale_s)


class Leader:
    """A candidate for leadership.

    `identity` returns the current runtime id. A runtime that was declared dead gets a new id, and
    its term ends.
    """

    def __init__(self, source: Pool | Borrow, identity: Callable[[], UUID], timing: Timing) -> None:
        self._borrow: Borrow = source if callable(source) else partial(connection, source)
        self._identity = identity
        self._timing = timing
        self._locks = LockCheck()
        self._contact_s = time.monotonic()
        self._asking_since_s: float | None = None  # the first call since the last contact
        self._has_failed = False
        self.led_since_s: float | None = None
        """When this process began to lead. It is reset only when another leader is seen."""

    async def wait_for_term(self, stop: asyncio.Event) -> Term | None:
        """Wait until this process is the leader, or until `stop` is set (None)."""
        while not stop.is_set():
            wait_s = self._timing.election_interval_s
            try:
                term = await self.try_to_lead()
            except Exception as problem:  # try again after the interval
                metrics.trouble("maintenance election", problem, wait_s)
            else:
                if term is not None:
                    return term
            # So that not all candidates try at the same time.
            await wait(stop, wait_s * random.uniform(0.8, 1.2))
        return None

    async def try_to_lead(self) -> Term | None:
        """Try to take the lease. None if another process holds it, if an old maintenance task is
        still running, or after this runtime was declared dead.
        """
        asked_at = time.monotonic()
        holder = self._identity()
        async with self._contact() as conn:
            previous = await run.row(conn, "maintenance/lease_left", {"name": LEASE_NAME})
            if previous and previous["left_s"] > 0 and previous["holder"] != holder:
                self.led_since_s = None
                return None
            async with conn.transaction():
                candidate = {
                    "name": LEASE_NAME,
                    "holder": holder,
                    "idle_ms": leases.IDLE_IN_TRANSACTION_MAX_MS,
                }
                if await run.value(conn, "maintenance/close_barrier", candidate):
                    await run.count(
                        conn, "maintenance/extend_interrupted_heartbeats", {"name": LEASE_NAME}
                    )
                    if previous and not previous["is_released"]:  # its holder may have lost contact
                        await self._extend_heartbeats(conn, self._timing.outage_s)
                    ttl_s = self._timing.lease_ttl_s
                    lease = await leases.take(conn, LEASE_NAME, holder, ttl_s=ttl_s)
                    if lease.held:
                        self.led_since_s = self.led_since_s or asked_at
                    return Term(holder, lease.fence, asked_at + ttl_s) if lease.held else None
        return None

    async def keep(self, term: Term) -> None:
        """Renew the lease until the term ends."""
        while not term.is_over:
            wait_s = self._timing.renew_interval_s
            try:
                async with asyncio.timeout(max(0.0, term.valid_until_s - time.monotonic())):
                    await self.renew(term)
            except Exception as problem:  # the lease decides, not one failed call
                wait_s = self._timing.renew_again_s
                metrics.trouble("maintenance lease", problem, wait_s)
            left_s = term.valid_until_s - time.monotonic()
            await wait(term.ended, max(0.0, min(wait_s, left_s)))
        term.end()

    async def renew(self, term: Term) -> None:
        """Renew the lease. Ends the term if another process has it, or if this runtime was declared
        dead.
        """
        if self._identity() != term.holder:
            term.end()
            return
        asked_at = time.monotonic()
        ttl_s = self._timing.lease_ttl_s
        params = {"name": LEASE_NAME, "holder": term.holder, "fence": term.fence, "ttl_s": ttl_s}
        async with self._contact() as conn:
            check_locks = await run.value(conn, "maintenance/renew_lease", params)
        if check_locks is None:
            term.end()
        else:
            term.valid_until_s = asked_at + ttl_s
        if check_locks:
            await self._locks.run(self._borrow)

    async def give_back(self, term: Term) -> None:
        """Release the lease, so that the next leader doesn't have to wait."""
        self._note_call()
        try:
            async with self._borrow() as conn:
                await self._note_contact(conn)  # the next leader may not know of an outage
                await leases.release(conn, LEASE_NAME, term.holder)
        except AwaError as problem:
            metrics.trouble("maintenance lease release", problem, 0)

    async def if_in_contact(
        self, maintenance_task: RunOnce, conn: Connection, /, now: datetime | None = None
    ) -> int:
        """Run a task that relies on heartbeats, unless an outage may have blocked them."""
        is_in_contact = time.monotonic() - self._contact_s <= self._timing.outage_s
        return await maintenance_task(conn, now=now) if is_in_contact else 0

    @asynccontextmanager
    async def _contact(self) -> AsyncIterator[Connection]:
        """Borrow a connection, and note whether the database has responded."""
        self._note_call()
        try:
            async with self._borrow() as conn:
                yield conn
                await self._note_contact(conn)
        except (AwaError, asyncio.CancelledError) as problem:
            has_timed_out = isinstance(problem, asyncio.CancelledError)
            self._has_failed |= (
                has_timed_out or is_lost_connection(problem) or is_read_only(problem)
            )
            raise

    def _note_call(self) -> None:
        if self._asking_since_s is None:
            self._asking_since_s = time.monotonic()

    def _has_waited(self) -> bool:
        """Return whether calls have failed or hung for long enough to explain a lost contact."""
        min_s = self._timing.outage_s - self._timing.renew_interval_s
        return self._asking_since_s is not None and time.monotonic() - self._asking_since_s > min_s

    async def _note_contact(self, conn: Connection) -> None:
        now_s = time.monotonic()
        has_failed = self._has_failed
        self._has_failed = False
        if (gap_s := now_s - self._contact_s) > self._timing.outage_s:
            is_outage = has_failed or self._has_waited()
            allowed_s = self._timing.stale_s if is_outage else self._timing.outage_s
            await self._extend_heartbeats(conn, allowed_s)
            if has_failed:  # otherwise this process may only have been suspended
                outage = {"runtime": self._identity(), "seconds": gap_s}
                await run.value(conn, "awa.report_outage", outage)
        self._contact_s = now_s
        self._asking_since_s = now_s
        if not self._has_waited():  # otherwise the extension has hung too, and the outage went on
            self._asking_since_s = None

    async def _extend_heartbeats(self, conn: Connection, allowed_s: float) -> None:
        age_s = self._timing.stale_s - allowed_s
        await run.count(conn, "maintenance/extend_heartbeats", {"age_s": age_s})
