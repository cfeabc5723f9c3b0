"""`Fleet`: several databases behind the methods of one client.

See docs/internals/deployment.md#fleets.

This class has only what differs from a client: its databases, and where new jobs go. The methods of
the features pass its databases to their services, see `awa.toolkit.fleet`.
"""

from __future__ import annotations

from collections.abc import (
    AsyncIterator,
    Callable,
    Coroutine,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from functools import cached_property
from typing import Any, Self, TypeVar, Unpack
from uuid import UUID

from awa.apps.client.client import AsyncClient
from awa.apps.fleet import connections
from awa.apps.fleet.member import Member
from awa.apps.fleet.members import FleetMembers
from awa.apps.fleet.node import FleetNode
from awa.batch import service as operations
from awa.batch.rows import Operation
from awa.bridge.recognise import bridged
from awa.core.checks import APP_DEFAULT
from awa.core.db.catalog import Storage
from awa.core.db.pool import Pool, Url
from awa.core.db.run import Connection
from awa.core.errors import NoDatabase, ValidationError, invalid_field
from awa.core.fleet import config, nodes
from awa.core.fleet.gather import Databases, for_each, without_name
from awa.core.fleet.placement import Key, key_moved
from awa.core.job import Job
from awa.core.options import JobOptions, check_options
from awa.core.outcome import Backoff
from awa.core.settings import Settings
from awa.core.tasks.prepare import prepare, prepare_alike, prepare_many
from awa.core.tasks.task import UnknownArgs
from awa.cron import created
from awa.cron.schedule import Schedule
from awa.cron.service import CronJob
from awa.jobs.client import Transaction
from awa.monitoring.client import Health
from awa.toolkit.fleet import log_gaps
from awa.toolkit.merge import values

A = TypeVar("A")


class Fleet(AsyncClient):
    """Several databases as one system: `Fleet({"eu": "postgresql://…", "us": "postgresql://…"})`.

    Results contain totals, the result of each of the `databases`, and the errors of the
    `unreachable` ones. `fleet["eu"]` is the client of one database.
    """

    _places_jobs = True

    def __init__(
        self,
        databases: Mapping[str, Url] | None = None,
        *,
        placement: Callable[[Any], str] | None = None,
        citus_table: str | None = None,
        settings: Settings | None = None,
        pool_max_size: int | None = None,
        listen_urls: Mapping[str, Url] | None = None,
        listen: bool = True,
        prepare: bool | None = None,
        app: str = APP_DEFAULT,
        max_attempts: int | None = None,
        backoff: Backoff | None = None,
        unknown_args: UnknownArgs = "warn",
    ) -> None:
        """`databases` has a URL for each name, or a function that returns the URL for each new
        connection. The default is AWA_DATABASES or the context file.

        `placement(key)` returns the name of a key's database, instead of Citus or the hash.
        `citus_table` is the table that is distributed by the key, if not all are co-located. The
        other options are those of `AsyncClient`, and apply to each database.
        """
        self._options: dict[str, Any] = {
            "pool_max_size": pool_max_size,
            "listen": listen,
            "prepare": prepare,
            "app": app,
        }
        super().__init__(
            settings=settings,
            max_attempts=max_attempts,
            backoff=backoff,
            unknown_args=unknown_args,
            **self._options,
        )
        if not isinstance(databases, Mapping | None):
            raise invalid_field("databases", 'expected URLs by name: {"eu": "postgresql://…"}')
        if placement is not None and (citus_table is not None or not callable(placement)):
            raise invalid_field("placement", "expected a function of the key, without citus_table")
        self._urls: Mapping[str, Url] | None = None
        if databases is not None:
            self._urls = config.check_databases(databases.items(), "databases")
        self._listen_urls = listen_urls or {}
        self._rule, self._citus_table = placement, citus_table
        self._schedule_databases: dict[str, str | None] = {}

    @classmethod
    def of(cls, client: AsyncClient, databases: Mapping[str, Url]) -> Self:
        """Return a fleet with the tasks, hooks, schedules and settings of a client."""
        fleet = cls(
            databases,
            settings=client.settings,
            pool_max_size=client._connector.pool_max_size,
            listen=client._connector.listen,
            prepare=client._connector.prepare,
            app=client.app,
        )
        fleet.tasks, fleet.hooks, fleet.schedules = client.tasks, client.hooks, client.schedules
        fleet.declared_rules = client.declared_rules
        if client._connector.database is None and client.settings.database_url is None:
            client._connector.producer = fleet  # its function tasks have no other database
        return fleet

    @property
    def databases(self) -> Mapping[str, AsyncClient]:
        """The client of each database, by name. Raises NoDatabase if none is configured."""
        return self._members.clients

    def __getitem__(self, name: str) -> AsyncClient:
        return self._members[name]

    @property
    def pool(self) -> Pool:
        """Only the databases have pools, except in a fleet of one."""
        return self._only().pool

    def connection(self) -> AbstractAsyncContextManager[Connection]:
        """Borrow a connection of a fleet of one."""
        return self._only().connection()

    def _only(self) -> AsyncClient:
        if len(self.databases) == 1:
            return next(iter(self.databases.values()))
        raise ValidationError(
            "this needs a single database, not a fleet",
            hint=f"use the client of one, such as fleet[{next(iter(self.databases))!r}]",
        )

    async def open(self) -> None:
        """Connect now instead of at the first call. Raises DatabaseError if all are down."""
        await self._members.open()

    async def close(self) -> None:
        """Shut down the worker, then close the pools."""
        await super().close()
        if self._connector.closed and "_members" in vars(self):
            await self._members.close()

    async def migrate(self, *, storage: Storage | None = None) -> list[str]:
        """Migrate one database after the other, then give new ones their node numbers.

        Returns the names of applied migrations. The first error ends the call, which can be
        repeated. Raises Conflict if two databases have the same number. Logs a warning about
        the keys, schedules and limits that a new database affects.
        """
        return await self._members.migrate(storage)

    async def insert(
        self,
        args: A,
        *,
        key: Key | None = None,
        database: str | None = None,
        **options: Unpack[JobOptions],
    ) -> Job[A]:
        """Insert a job into the database of `key`, or into the named one.

        Without either, any reachable database gets it. But jobs with a unique, ordering or
        concurrency key then all go to one database, because these keys hold per database.
        """
        if (member := await self._members.chosen(key, database)) is not None:
            return await member.insert(args, **options)
        used = prepare(args, check_options(options), self.tasks).options
        return await self._members.anywhere(used, lambda member: member.insert(args, **options))

    async def insert_many(
        self,
        jobs: Sequence[Any],
        *,
        key: Key | None = None,
        database: str | None = None,
        **options: Unpack[JobOptions],
    ) -> list[Job[Any]]:
        """Insert several jobs into one database, all or none. It is chosen as for `insert`."""
        if (member := await self._members.chosen(key, database)) is not None:
            return await member.insert_many(jobs, **options)
        jobs, checked = list(jobs), check_options(options)
        alike = prepare_alike(jobs, checked, self.tasks)
        each = [] if alike else prepare_many(jobs, checked, self.tasks)
        used = alike[0] if alike else {name for job in each for name in job.options}
        return await self._members.anywhere(
            used, lambda member: member.insert_many(jobs, **options)
        )

    @asynccontextmanager
    async def transaction(
        self, key: Key | None = None, *, database: str | None = None
    ) -> AsyncIterator[Transaction]:
        """Open a transaction on the database that holds the key's rows, or on the named one.

        Raises KeyMoved and rolls back if Citus has moved the rows before the block ends.
        """
        members = self._members
        if key is None or database is not None:
            if (member := await members.chosen(key, database)) is None:
                raise invalid_field("key", "is required", hint='call transaction(key="tenant-42")')
            async with member.transaction() as transaction:
                yield transaction
            return
        place = await members.place(key)
        async with (await members.confirmed(place.database)).transaction() as transaction:
            yield transaction
            if not await members.placement.holds(transaction.connection, key, place):
                raise key_moved(key)

    async def _checked(self, connection: Any, key: Key | None, *, blocking: bool) -> Any:
        """Return what to insert on. Raises Conflict if the connection leads to a wrong database."""
        try:
            members = self._members
        except NoDatabase:  # the program only uses its own connections
            return connection
        if members.stand_in is not None:
            return connection

        async def on_pools(work: Coroutine[Any, Any, Any]) -> Any:
            return self._connector.call_sync(work, "plain") if blocking else await work

        conn = bridged(connection, blocking=blocking)
        route = await connections.checked(members, conn, key, on_pools)
        return connection if route is conn else route

    async def database_for(self, key: Key) -> str:
        """Return the name of the database that holds the key's rows."""
        return (await self._members.place(key)).database

    async def database_of(self, job: Job[Any] | int) -> str:
        """Return the name of a job's database.

        An id from before the database joined the fleet is searched for. That raises NotFound, and
        Conflict if several databases have the id.
        """
        return await self._members.database_of(job)

    async def submit_missing_parts(
        self, operation_id: UUID | str, *, plan_token: str | None = None
    ) -> Operation:
        """Submit an operation to the databases that it lists as `missing`, and return it.

        Raises Conflict if it was paused, cancelled or undone, and DatabaseError if they are down.
        """
        limits = self.settings.plan_limits
        return await operations.submit_missing(
            self._databases, operation_id, plan_token=plan_token, plan_limits=limits
        )

    def periodic(self, name: str, *args: Any, database: str | None = None, **options: Any) -> None:
        """Declare a schedule. Each database enqueues a job, unless `database` names one."""
        if database is not None and self._urls is not None:
            config.choose(self._urls, database)
        super().periodic(name, *args, **options)
        self._schedule_databases[name] = database

    async def _place_schedule(
        self, schedule: Schedule, key: Key | None, database: str | None
    ) -> CronJob:
        chosen = await self._members.chosen(key, database)
        member = chosen or await self._home()
        name = next(name for name, client in self.databases.items() if client is member)
        return await created.store_in_fleet(
            self._databases, schedule, name if chosen else None, name
        )

    async def health_check(self) -> Health:
        """Return whether jobs can run in all `databases`, and the `problems` of each."""
        outcome = await for_each(self.databases, self._health_of)
        log_gaps(self._databases, outcome)
        down = {
            name: {"healthy": False, "problems": [str(why)]} for name, why in outcome.errors.items()
        }
        each: dict[str, Any] = dict.fromkeys(self.databases) | down | outcome.results
        problems = [
            f"{name}: {without_name(problem, name)}"
            for name, seen in each.items()
            for problem in seen["problems"]
        ] + nodes.problems({name: seen for name, seen in each.items() if "node" in seen}, each)
        pending = values(each.values(), "pending_migrations")
        return {
            "healthy": not problems,
            "problems": problems,
            "pending_migrations": sorted({name for names in pending for name in names}),
            "server_version": min(values(each.values(), "server_version"), default=None),
            # A process registers in each database, so a sum would count it several times.
            "workers": max(values(each.values(), "workers"), default=0),
            "maintenance": max(values(each.values(), "maintenance"), default=0),
            "database_ms": max(values(each.values(), "database_ms"), default=0),
            "databases": each,
            "unreachable": outcome.unreachable,
        }

    async def _health_of(self, name: str) -> dict[str, Any]:
        member = await self._members.responding(name)
        seen: dict[str, Any] = dict(await member.health_check())
        if seen.get("pending_migrations") == []:
            async with member.connection() as conn:
                seen |= await nodes.identity(conn)
        return seen

    @cached_property
    def _members(self) -> FleetMembers:  # type: ignore[override]
        urls = self._urls = self._urls or config.configured_databases()
        if urls is None:
            raise NoDatabase(
                "the fleet has no databases",
                hint='set AWA_DATABASES="eu=postgresql://… us=postgresql://…", or pass them: '
                'Fleet({"eu": "postgresql://…"})',
            )
        for name in self._listen_urls:
            config.choose(urls, name)
        clients = {
            name: self._member(name, url, self._listen_urls.get(name), alone=len(urls) == 1)
            for name, url in urls.items()
        }
        return FleetMembers(clients, self.settings.fleet_timeout_s, self._citus_table, self._rule)

    @property
    def _served(self) -> Mapping[str, AsyncClient]:
        return self._members.served

    @property
    def _databases(self) -> Databases:
        return self._members.databases

    async def _home(self) -> AsyncClient:
        return await self._members.home()

    def _member(self, name: str, url: Url, listen_url: Url | None, *, alone: bool) -> Member:
        member = Member(url, settings=self.settings, listen_url=listen_url, **self._options)
        member.name, member.tasks, member.hooks = name, self.tasks, self.hooks
        member._connector.closed, member._connector.fail_fast = self._connector.closed, True
        if not alone:
            member.probe_after_s = self.settings.fleet_timeout_s
        return member

    def _make_node(
        self, queues: Iterable[Any], roles: frozenset[str] | None, max_workers: int | None
    ) -> FleetNode:
        for name, schedule in self.schedules.items():
            only = self._schedule_databases.get(name)
            for member in self.databases.values() if only is None else [self[only]]:
                member.schedules[name] = schedule
        for member in self.databases.values():
            member.declared_rules.update(self.declared_rules)
        return FleetNode(self, self._members, list(queues), roles, max_workers)

    def _reset(self) -> None:
        super()._reset()
        for member in self.databases.values():
            member._reset()

    @contextmanager
    def _connected_to(self, url: str) -> Iterator[None]:
        """Let every key and name lead to one database."""
        before = vars(self).pop("_members", None)
        with super()._connected_to(url):
            clients = {"test": self._member("test", url, None, alone=True)}
            self._members = FleetMembers(clients, self.settings.fleet_timeout_s, None, None)
            self._members.stand_in = "test"
            try:
                yield
            finally:
                del self._members
                if before is not None:
                    self._members = before
