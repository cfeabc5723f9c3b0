"""The members that a fleet's databases have recorded, which decide where a key belongs.

A program's own list only says how to reach them. Programs trust a roster for `LEASE_S`, and a
command that changes it waits as long. So all programs follow a change when that command returns,
without a round trip for each job.
"""

import asyncio
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass
from time import monotonic
from typing import Final, NamedTuple

from awa.core.command import Command
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import AwaError, Conflict, invalid_field
from awa.core.fleet.gather import Databases, for_each, gather, responsive
from awa.core.fleet.placement import Key, Place, Placement, check_key, rendezvous

LEASE_S: Final = 1.0
# How long a database may take to return the roster before the program turns to the others.
RESPONSE_WAIT_S: Final = 1.0


class Entry(NamedTuple):
    """A past or present member. `is_self` marks the database that was asked."""

    node: int
    name: str
    generation: int | None = None
    is_draining: bool = False
    is_removed: bool = False
    has_placement: bool = False
    citus_table: str | None = None
    is_self: bool = False


@dataclass(frozen=True, slots=True)
class Roster:
    """One database's record of its fleet. It is empty if the database hasn't joined one."""

    entries: Sequence[Entry] = ()

    @property
    def own(self) -> Entry | None:
        """The entry of the database that was asked."""
        return next((entry for entry in self.entries if entry.is_self), None)

    @property
    def is_current(self) -> bool:
        """True if it comes from a member. A removed database records no further changes."""
        return self.own is not None and not self.own.is_removed

    @property
    def members(self) -> list[str]:
        """The names of the databases that haven't been removed."""
        return [entry.name for entry in self.entries if not entry.is_removed]

    def applies_to(self, listed: Collection[str]) -> bool:
        """Return whether the roster overrides a program's list. An older release's never does."""
        return any(e.generation is not None and e.name in listed for e in self.entries)

    def takers(self, listed: Collection[str]) -> list[str]:
        """Return the databases that share the keys, for a program with this list.

        A list is outdated if it lacks a member that was added after all of its own, and wrong if
        it has an unknown name instead. Otherwise the program leaves that member out to drain it.
        """
        if not self.applies_to(listed):
            return list(listed)
        newest = max(e.generation or 0 for e in self.entries if e.name in listed)
        has_unknown = not {entry.name for entry in self.entries}.issuperset(listed)
        return [
            entry.name
            for entry in self.entries
            if not (entry.is_removed or entry.is_draining)
            and (entry.name in listed or has_unknown or (entry.generation or 0) > newest)
        ] or list(listed)

    def check(self, name: str) -> None:
        """Raise Conflict if a database has left the fleet."""
        if name not in self.members and self.applies_to([name]):
            raise Conflict(
                f"the database {name} has left the fleet",
                hint="enqueue in another database, or list it again and run: awa migrate",
            )


async def read(conn: Connection) -> Roster:
    """Return the roster of a database, without ever failing the caller's transaction.

    Producers also work with rights that were granted by hand.
    """
    if not await run.value(conn, "fleet/may_call", {"name": "fleet_roster"}):
        return Roster()
    return Roster([Entry(**row) for row in await run.rows(conn, "awa.fleet_roster")])


async def record_placement(conn: Connection, *, has_placement: bool, table: str | None) -> None:
    """Record an application's own way to place keys. A program without one changes nothing."""
    is_own = has_placement or table is not None
    if is_own and await run.value(conn, "fleet/may_call", {"name": "record_placement"}):
        params = {"has_placement": has_placement, "citus_table": table}
        await run.value(conn, "awa.record_placement", params)


async def outlast_leases() -> None:
    """Wait until no program trusts a roster that it has read before now."""
    await asyncio.sleep(LEASE_S)


class Lease:
    """A program's copy of the `roster`, and the `takers` of keys that follow from it."""

    def __init__(self, databases: Databases) -> None:
        self._databases = databases
        self._source = next(iter(databases))
        self._until_s = 0.0
        self._renewals: dict[asyncio.AbstractEventLoop, asyncio.Future[bool]] = {}
        self.roster = Roster()
        self.takers = list(databases)

    @property
    def has_expired(self) -> bool:
        """True if the roster must be read again before it is used."""
        return monotonic() >= self._until_s

    def expire(self) -> None:
        """Read the roster again at its next use."""
        self._until_s = 0.0

    def _keep(self, roster: Roster, asked_s: float) -> None:
        """Use a roster that was requested at this monotonic time."""
        if asked_s + LEASE_S >= self._until_s:  # a slow response must not replace a newer one
            self.roster = roster
            self._until_s = asked_s + LEASE_S
            self.takers = roster.takers(self._databases)

    async def renew_on(self, conn: Connection) -> Roster:
        """Return the roster, read from this database if expired. Only a member's copy is cached."""
        if not self.has_expired:
            return self.roster
        asked_s = monotonic()
        if (roster := await read(conn)).is_current:
            self._keep(roster, asked_s)
        return roster

    async def renew(self) -> None:
        """Read an expired roster again. If no database responds, the enqueue will report that."""
        loop = asyncio.get_running_loop()
        while self.has_expired and (running := self._renewals.get(loop)):
            if await asyncio.shield(running):  # a burst of enqueues shares one read
                return
        if self.has_expired:
            self._renewals[loop] = loop.create_future()
            is_done = False
            try:
                await self._read()
                is_done = True
            finally:
                self._renewals.pop(loop).set_result(is_done)

    async def _read(self) -> None:
        asked_s = monotonic()
        rosters = await self._first_responses()
        is_undecided = rosters and not any(roster.is_current for roster in rosters.values())
        if is_undecided and len(rosters) < len(self._databases):
            asking = gather(self._databases, lambda _, c: read(c), others_wait_s=RESPONSE_WAIT_S)
            rosters |= (await asking).results
        if rosters:
            self._source = max(
                rosters, key=lambda n: (rosters[n].is_current, len(rosters[n].entries))
            )
            roster = rosters[self._source]
            if roster.is_current:
                self._keep(roster, asked_s)
            else:  # the members may just be down
                self._keep(roster if roster.entries else self.roster, monotonic())

    async def _first_responses(self) -> dict[str, Roster]:
        """Ask the database that responded last time, and the others if it fails or is slow."""
        source = self._source
        has_failed = asyncio.Event()

        async def ask(name: str) -> Roster:
            if name != source:
                with suppress(TimeoutError):
                    await asyncio.wait_for(has_failed.wait(), RESPONSE_WAIT_S)
            try:
                async with responsive(self._databases[name]) as conn:
                    return await read(conn)
            except AwaError:
                has_failed.set()
                raise

        return (await for_each(self._databases, ask, others_wait_s=0.0)).results

    def hashed(self, key: Key) -> str:
        """Return the member with the highest hash for a key, which may not be listed."""
        text = check_key(key)
        return rendezvous(self.takers, text) if self.takers[1:] else self.takers[0]

    def place(self, key: Key) -> Place:
        """Return the place of a hashed key. Raises Conflict if the program doesn't list it."""
        if (name := self.hashed(key)) not in self._databases:
            raise Conflict(
                f"the key {str(key)!r} belongs to the database {name}, which this program "
                "doesn't list",
                hint=f"add {name} to its databases; if you are removing {name}, run: "
                f"{drain_command(name)}",
                details={"belongs_to": name},
            )
        return Place(name)


async def database_for(databases: Databases, key: Key) -> str:
    """Return the database of a key, for a program that doesn't have the application's fleet."""
    lease = Lease(databases)
    await lease.renew()
    entries = lease.roster.entries
    if any(entry.has_placement for entry in entries):
        raise invalid_field(
            "key",
            "only the application can place keys, because its fleet has a placement function",
            hint="name the database instead, with --database NAME or a path below /db/NAME",
        )
    table = next((entry.citus_table for entry in entries if entry.citus_table), None)
    placement = Placement(databases, table, None)
    try:
        place = await placement.confirmed(key)
    finally:
        await placement.close()
    name = (lease.place(key) if place.shard is None else place).database
    lease.roster.check(name)
    async with responsive(databases[name]) as conn:
        own_entry = (await read(conn)).own
    if own_entry is not None and own_entry.name != name and own_entry.name in databases:
        raise Conflict(
            f"the database {name} joined the fleet as {own_entry.name}",
            hint="check whether the URLs are swapped",
        )
    return name


def drain_command(name: str) -> Command:
    """Return the command that gives the keys of a member to the others."""
    return Command.of("migrate", "--drain", name)
