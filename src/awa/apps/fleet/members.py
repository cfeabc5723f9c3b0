"""The databases of a fleet: their clients, and which of them holds a key or a job."""

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import asynccontextmanager
from time import monotonic
from typing import Any, Final

from awa.apps.client.client import AsyncClient
from awa.core.db.catalog import Storage
from awa.core.db.citus import is_bare_coordinator
from awa.core.db.errors import sqlstate
from awa.core.db.run import Connection
from awa.core.engine.change import check_job_id, no_job
from awa.core.errors import Conflict, DatabaseError, NotFound, SchemaNotMigrated, invalid_field
from awa.core.fleet import config, nodes, roster
from awa.core.fleet.gather import (
    Gathered,
    TimedBorrow,
    for_each,
    gather,
    named_errors,
    responsive,
    with_name,
)
from awa.core.fleet.growth import Growth
from awa.core.fleet.placement import Key, Place, Placement, rendezvous
from awa.core.job import Job, id_of
from awa.core.logs import Log
from awa.core.tasks.prepare import DEPENDENT
from awa.toolkit.fleet import ProgramDatabases, log_gaps

# How long opening or starting waits for the other databases after the first one is ready.
OTHERS_WAIT_S: Final = 1.0
# How long jobs without a key avoid a database that didn't respond.
AVOID_S: Final = 30.0
# read_only_sql_transaction and insufficient_privilege
_REFUSALS: Final = frozenset({"25006", "42501"})
_RELATED: Final = DEPENDENT | {"ordering_key"}

log = Log("awa.fleet")


class FleetMembers:
    """The `clients` of a fleet by name, and what the fleet has learnt about their databases."""

    def __init__(
        self,
        clients: Mapping[str, AsyncClient],
        timeout_s: float,
        citus_table: str | None,
        rule: Callable[[Any], str] | None,
    ) -> None:
        self.clients = clients
        self.served = clients  # whose jobs this process runs; `--database` limits them to one
        self.databases = ProgramDatabases(
            (name, TimedBorrow(client.connection, timeout_s)) for name, client in clients.items()
        )
        self.placement = Placement(self.databases, citus_table, rule)
        self.rule = rule
        self.citus_table = citus_table
        self.lease = roster.Lease(self.databases)
        self.fingerprints: dict[str, str] = {}  # the names that connections have led to
        self.stand_in: str | None = None  # the database that tests get for every name
        self.numbers: dict[str, int | None] = {}
        self._names: dict[int, str] = {}
        self._confirmed: set[str] = set()
        self._avoided_until_s = dict.fromkeys(clients, 0.0)

    def __getitem__(self, name: str) -> AsyncClient:
        return config.choose(self.clients, self.stand_in or name)

    async def open(self) -> None:
        """Connect to the databases that respond soon. Raises an error if none does."""
        opened = await first_successes(self.clients, lambda name: self.clients[name].open())
        log_gaps(self.databases, opened)

    async def close(self) -> None:
        """Close the pools."""
        await self.placement.close()
        await asyncio.gather(*(client.close() for client in self.clients.values()))

    async def migrate(self, storage: Storage | None) -> list[str]:
        """Migrate all databases, and return the names of the applied migrations."""
        self.numbers.clear()  # they may be wrong if this fails
        self._names.clear()
        parts = await nodes.migrate_all(self.databases, storage, on_growth=_log_growth)
        (await gather(self.databases, lambda _, conn: self.record_placement(conn))).check_all()
        self.lease.expire()
        self.numbers.update({name: part["node"] for name, part in parts.items()})
        return list(dict.fromkeys(name for part in parts.values() for name in part["applied"]))

    async def record_placement(self, conn: Connection) -> None:
        """Tell programs that don't have this fleet's options how it places keys."""
        has_placement = self.rule is not None
        await roster.record_placement(conn, has_placement=has_placement, table=self.citus_table)

    async def place(self, key: Key) -> Place:
        """Return the place of a key. Raises Conflict if this program can't store its jobs there."""
        place = None if self.placement.is_trivial else await self.placement.confirmed(key)
        if self.lease.has_expired and self.stand_in is None:
            await self.lease.renew()
        if place is None or (self.rule is None and place.shard is None):
            return self.lease.place(key)
        return place

    async def _takers(self) -> list[str]:
        """Return the listed databases that get jobs without a key."""
        await self.lease.renew()
        return [name for name in self.lease.takers if name in self.clients] or list(self.clients)

    async def of_job(
        self, job: Job[Any] | int, database: str | None, *, waits: bool
    ) -> AsyncClient:
        """Return the client of a job. Unless the caller `waits`, its database must respond."""
        name = await self.database_of(job) if database is None else database
        return self[name] if waits else await self.responding(name)

    @asynccontextmanager
    async def expecting_job(
        self, conn: Connection, job: Job[Any] | int | None
    ) -> AsyncIterator[None]:
        """Raise Conflict if a block about a job runs on a connection to the wrong database.

        The program may hold the last connection of a pool, so only a failure borrows another.
        Without a `job`, any database that can have jobs is right.
        """
        if await is_bare_coordinator(conn):
            raise Conflict(
                "the coordinator of Citus can't change jobs, because they are on other nodes",
                hint="use fleet.transaction(key=…), or leave out the connection",
            )
        if job is None or self.stand_in is not None or len(self.clients) == 1:
            yield
            return
        job_id = check_job_id(id_of(job))
        node = nodes.node_of(job_id)
        try:
            # Before the databases joined the fleet, they drew the same ids.
            if node is None and isinstance(job, Job) and not await nodes.has_job(conn, job):
                raise no_job(job_id)
            yield
        except NotFound:
            if node is not None and node == await nodes.node_number(conn):
                raise
            holder = await self.database_of(job)
            raise Conflict(
                f"job {job_id} is in the database {holder}, but the connection leads to another",
                hint="connect to the database of fleet.database_of(job), or leave out the "
                "connection",
                details={"belongs_to": holder},
            ) from None

    async def database_of(self, job: Job[Any] | int) -> str:
        """Return the name of a job's database, by the node number in its id if possible."""
        if len(self.clients) == 1:
            return next(iter(self.clients))
        node = nodes.node_of(job.id if isinstance(job, Job) else check_job_id(job))
        if node is not None and node not in self.numbers.values():
            self.numbers.update(await self._read_soon(nodes.node_number))
        owners = [name for name, number in self.numbers.items() if number == node]
        if node is not None and len(owners) == 1:
            return owners[0]
        if node is not None and not owners and node in await self._names_by_node():
            return self._names[node]  # it may be down
        return await nodes.locate(self.databases, job)

    async def home(self) -> AsyncClient:
        """Return the client for jobs that have no key to place them, but depend on each other."""
        names = {}
        if len(self.clients) > 1:
            takers = await self._takers()
            recorded = {e.node: e.name for e in self.lease.roster.entries}
            recorded = recorded or await self._names_by_node()
            names = {node: name for node, name in recorded.items() if name in takers}
        return self.clients[names[min(names)] if names else rendezvous(self.clients, "")]

    async def chosen(self, key: Key | None, database: str | None) -> AsyncClient | None:
        """Return the client of a key or a name, or None if any of several databases will do."""
        if database is not None:
            if key is not None:
                raise invalid_field("database", "can't be combined with key")
            return await self.confirmed(database)
        if key is not None:
            return await self.confirmed((await self.place(key)).database)
        return next(iter(self.clients.values())) if len(self.clients) == 1 else None

    async def confirmed(self, name: str) -> AsyncClient:
        """Return the client of a member. The first call checks that its URL isn't another's."""
        client = self[name]
        if not self.lease.has_expired:
            self.lease.roster.check(name)
        elif len(self.clients) > 1:
            async with client.connection() as conn:
                (await self.lease.renew_on(conn)).check(name)
        if name not in self._confirmed and len(self.clients) > 1:
            async with client.connection() as conn:
                joined_as = await nodes.own_name(conn)
            if (error := nodes.swapped(name, joined_as, self.clients)) is not None:
                raise error
            self._confirmed.add(name)
        return client

    async def anywhere[T](
        self, options: Iterable[str], insert: Callable[[AsyncClient], Awaitable[T]]
    ) -> T:
        """Insert jobs that have these options and no key into a database that accepts them."""
        if not _RELATED.isdisjoint(options):
            return await insert(await self.home())
        takers = await self._takers()
        avoided = self._avoided_until_s
        now_s = monotonic()
        *names, last = sorted(takers, key=lambda name: (avoided[name] > now_s, random.random()))
        for name in names:
            client = None
            try:
                client = await self.responding(name)
                return await insert(client)
            except (DatabaseError, SchemaNotMigrated) as error:
                refused = isinstance(error, SchemaNotMigrated) or sqlstate(error) in _REFUSALS
                if client is not None and not refused:
                    raise  # the jobs may have been stored
                avoided[name] = monotonic() + AVOID_S
                log.warning("jobs without a key avoid %s", with_name(name, error).message)
        return await insert(await self.responding(last))

    async def _names_by_node(self) -> dict[int, str]:
        """Return the names that `migrate` has recorded. Each database knows all of them."""
        if not self._names:
            for recorded in (await self._read_soon(nodes.members)).values():
                self._names.update(
                    {n: name for n, name in recorded.items() if name in self.clients}
                )
        return self._names

    async def _read_soon[T](self, read: Callable[[Connection], Awaitable[T]]) -> dict[str, T]:
        """Read from the databases that respond soon. Raises an error if none does."""
        outcome = await gather(
            self.databases, lambda _, conn: read(conn), others_wait_s=OTHERS_WAIT_S
        )
        return outcome.check().results

    async def responding(self, name: str) -> AsyncClient:
        """Return the client of a database after it has responded."""
        client = self[name]
        if len(self.clients) > 1:
            with named_errors(name):
                async with responsive(self.databases[name]):
                    pass
        return client


def _log_growth(growth: Growth) -> None:
    for effect in growth.effects:
        log.warning("adding %s to the fleet: %s", ", ".join(growth.adding), effect["title"])


async def first_successes[T](
    names: Collection[str], work: Callable[[str], Awaitable[T]]
) -> Gathered[T]:
    """Wait for one database to succeed, and briefly for the others. Raises an error if all fail."""
    return (await for_each(names, work, others_wait_s=OTHERS_WAIT_S)).check()
