"""Leases: only the lease holder may run maintenance tasks and bulk operations.

The database's clock decides, without session state. Each transaction of a bulk operation checks the
lease. So two chunks of one operation never overlap, and a leader that lost its lease stops at its
next chunk.
"""

import sys
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Final, NamedTuple, Protocol, Self
from uuid import UUID

from awa.core.db import run
from awa.core.db.migrate import SCHEMA_VERSION
from awa.core.db.run import Connection, Row, Statement

LEASE_NAME: Final = "maintenance"
STATEMENT_MAX_MS: Final = 10_000
LOCK_WAIT_MAX_MS: Final = 2_000
IDLE_IN_TRANSACTION_MAX_MS: Final = 5_000


class LeaseLost(Exception):
    """Another runtime holds the lease. The transaction must not continue."""


class Guard(Protocol):
    """The right to run operations."""

    @property
    def holder(self) -> UUID:
        """The runtime that holds the lease."""
        ...

    async def enter(self, conn: Connection, *then: Statement) -> list[list[Row]]:
        """Set the transaction's timeouts and check the lease. Raises an error if it is lost.

        Begins a transaction if none is open; the caller ends it. The statements in `then` are sent
        in the same round trip, and their rows are returned.
        """
        ...


@dataclass(frozen=True, slots=True)
class LeaseGuard:
    """A guard with the holder and fence of a lease.

    Without a fence, no lease is needed. This is enough for the steps of a bulk operation, which
    lock its row.
    """

    holder: UUID
    fence: int | None

    async def enter(self, conn: Connection, *then: Statement) -> list[list[Row]]:
        """Lock the lease's barrier, then check the lease in a new statement."""
        bounds = {
            "name": LEASE_NAME,
            "statement_ms": STATEMENT_MAX_MS,
            "lock_ms": LOCK_WAIT_MAX_MS,
            "idle_ms": IDLE_IN_TRANSACTION_MAX_MS,
        }
        params = {"name": LEASE_NAME, "holder": self.holder, "fence": self.fence}
        checks = [
            *([] if run.in_transaction(conn) else [run.BEGIN]),
            (run.statement("engine/enter_barrier"), bounds),
            (run.statement("engine/still_leads"), params | {"version": SCHEMA_VERSION}),
        ]
        lease, *results = (await run.together(conn, [*checks, *then]))[len(checks) - 1 :]
        if self.fence is not None and not (lease and lease[0]["leads"]):
            raise LeaseLost
        return results


class RunOnce(Protocol):
    """One run of a maintenance task, in the caller's transaction."""

    def __call__(self, conn: Connection, /, *, now: datetime | None = None) -> Awaitable[int]:
        """Run at `now` (None: the database's time), and return how many items were processed."""


# The bound of a maintenance task that does everything in one run.
ONCE: Final = sys.maxsize


@dataclass(frozen=True, slots=True)
class MaintenanceTask:
    """A maintenance task. If a run processes `bound` items, it runs again at once."""

    name: str
    interval_s: float
    bound: int
    run_once: RunOnce
    statement_max_ms: int = STATEMENT_MAX_MS
    first_interval_s: float | None = None  # the interval until a run has found work
    keeps_pace: bool = False  # whether it keeps its interval while it finds no work
    pace_s: Callable[[], float] | None = None  # returns a shorter interval, if it needs one now

    @classmethod
    def of_statement(
        cls, name: str, interval_s: float, bound: int, statement: str, **params: object
    ) -> Self:
        """Return a task that changes rows with one statement, which also gets `limit` and `now`."""

        async def run_once(conn: Connection, now: datetime | None = None) -> int:
            return await run.count(conn, statement, {**params, "limit": bound, "now": now})

        return cls(name, interval_s, bound, run_once)


class Lease(NamedTuple):
    """The state of a lease. `fence` increases with each new holder; `held` means that the caller
    holds it.
    """

    name: str
    holder: UUID
    fence: int
    expires_at: datetime
    held: bool


async def take(
    conn: Connection, name: str, holder: UUID, *, ttl_s: float, now: datetime | None = None
) -> Lease:
    """Take or renew the lease, or return its holder."""
    params = {"name": name, "holder": holder, "ttl_s": ttl_s, "now": now}
    while True:
        row = await run.row(conn, "awa.take_lease", params)
        if row is not None:
            return Lease(**row)


async def release(conn: Connection, name: str, holder: UUID) -> bool:
    """Release the lease. Returns False if another runtime held it."""
    return bool(await run.value(conn, "awa.release_lease", {"name": name, "holder": holder}))
