"""`Fleet`: several databases behind the methods of one client.

See docs/internals/deployment.md#fleets.

This class has only what differs from a client: its databases, and where new jobs go. The methods of
the features pass its databases to their services, see `awa.toolkit.fleet`.
"""

from collections import ChainMap
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Coroutine,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from copy import copy
from datetime import timedelta
from functools import cached_property
from typing import Any, Self, Unpack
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
from awa.core.engine.inserting.published_cache import kinds_without_tasks, published_for
from awa.core.errors import AwaError, NoDatabase, ValidationError, invalid_field
from awa.core.fleet import config, nodes
from awa.core.fleet.gather import Databases, for_each, unnamed
from awa.core.fleet.placement import Key, key_moved
from awa.core.job import Job
from awa.core.options import JobOptions, check_options
from awa.core.outcome import Backoff
from awa.core.settings import Settings
from awa.core.tasks.draft_connections import using_draft_connection
from awa.core.tasks.prepare import prepare_alike, prepare_many, prepare_unchecked
from awa.core.tasks.task import UnknownArgs
from awa.cron import dynamic
from awa.cron.schedule import Schedule
from awa.cron.service import CronJob
from awa.jobs.client.transaction import Transaction
from awa.monitoring.client import Health
from awa.toolkit.fleet import log_gaps
from awa.toolkit.merge import values


class Fleet(AsyncClient):
    """A client for several databases: `Fleet({"eu": "postgresql://…", "us": "postgresql://…"})`.

    It has the methods of `AsyncClient`. Combined results contain the totals, each database's own
    result under `databases`, and connection errors under `unreachable`. `fleet["eu"]` is the client
    of a single database.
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
        task_timeout: float | timedelta | None = None,
        unknown_args: UnknownArgs = "wait",
    ) -> None:
        """Create a fleet, without connecting yet.

        Args:
            databases: The URL of each database by name. In place of a URL, you can pass a function
                that returns it for each new connection. Defaults to AWA_DATABASES or the context
                file.
            placement: A function that receives a key and returns the name of its database. By
                default, Citus or a hash of the key decides.
            citus_table: The Citus table that is distributed by the key, if the tables aren't all
                co-located. It can't be combined with `placement`.
            settings: The settings to use instead of the `AWA_*` environment variables.
            pool_max_size: The maximum number of pooled connections per database. Defaults to
                AWA_POOL_MAX_SIZE, or 10.
            listen_urls: Direct URLs for notifications by name, for databases behind a connection
                pooler.
            listen: Whether to listen for notifications. With False, the worker only polls for jobs.
            prepare: Whether to use prepared statements. By default, frequent statements are
                prepared unless there is a connection pooler. True prepares all statements on the
                pool's connections, and False prepares none.
            app: The name of the application that declares schedules, so that several applications
                can share a database. See `periodic`.
            max_attempts: The default number of attempts for this client's tasks and inserts.
                Defaults to 25.
            backoff: The default retry delay for this client's tasks. See `awa.TaskOptions`.
            task_timeout: The `timeout` of tasks that have none, in seconds or as a timedelta. It
                doesn't apply to workflows or Celery's tasks. By default, there is no limit.
            unknown_args: What tasks do by default if a job has an argument that they don't accept.
                "wait" leaves the job for a worker that accepts it, and "warn" runs it without.

        Raises:
            ValidationError: If an option is invalid.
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
            task_timeout=task_timeout,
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
        self._rule = placement
        self._citus_table = citus_table
        self._schedule_databases: dict[str, str | None] = {}

    @classmethod
    def of(cls, client: AsyncClient, databases: Mapping[str, Url]) -> Self:
        """Create a fleet from an existing client.

        Args:
            client: The client whose tasks, hooks, schedules, declared rules and settings to use.
            databases: The URL of each database by name.

        Returns:
            The fleet. If the client has no database of its own, its tasks now enqueue through the
            fleet.
        """
        fleet = cls(
            databases,
            settings=client.settings,
            pool_max_size=client._connector.pool_max_size,
            listen=client._connector.listen,
            prepare=client._connector.prepare,
            app=client.app,
        )
        fleet.tasks = client.tasks
        fleet.hooks = client.hooks
        fleet.schedules = client.schedules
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
        """Borrow a connection, if the fleet has only one database.

        Returns:
            An async context manager that yields a psycopg connection in autocommit mode.

        Raises:
            ValidationError: If there are several databases. Use `fleet["eu"].connection()` instead.
        """
        return self._only().connection()

    def _only(self) -> AsyncClient:
        if len(self.databases) == 1:
            return next(iter(self.databases.values()))
        raise ValidationError(
            "this needs a single database, not a fleet",
            hint=f"use the client of one, such as fleet[{next(iter(self.databases))!r}]",
        )

    async def open(self) -> None:
        """Connect now instead of at the first call.

        Raises:
            DatabaseError: If none of the databases is reachable.
        """
        await self._members.open()

    async def close(self) -> None:
        """Shut down the worker, then close the pools."""
        await super().close()
        if self._connector.closed and "_members" in vars(self):
            await self._members.close()

    async def migrate(self, *, storage: Storage | None = None) -> list[str]:
        """Migrate each database in turn, then assign node numbers to new databases.

        The call stops at the first error, and is safe to repeat. It logs a warning about the keys,
        schedules and limits that a new database affects.

        Args:
            storage: The storage engine of a new schema: "lanes" (the default) or "canonical".

        Returns:
            The names of the migrations that were applied.

        Raises:
            ValidationError: If an existing schema uses the other storage engine.
            Conflict: If two databases have the same node number.
        """
        return await self._members.migrate(storage)

    @using_draft_connection
    async def insert[A](
        self,
        args: A,
        *,
        key: Key | None = None,
        database: str | None = None,
        **options: Unpack[JobOptions],
    ) -> Job[A]:
        """Insert a job into one of the fleet's databases.

        Without `key` or `database`, the job goes to any reachable database. Jobs with a unique,
        ordering or concurrency key then all go to the same database, because each database enforces
        these keys separately.

        Args:
            args: The job's arguments: an instance of an argument class, a dict (which requires
                `kind`), or a draft such as `send_email.draft(…)`.
            key: Use the database that holds this key, such as a tenant ID.
            database: Use the database with this name. It can't be combined with `key`.
            **options: The job options that `awa.JobOptions` explains: `kind`, `queue`, `priority`,
                `run_at`, `expires`, `timeout`, `max_attempts`, `tags`, `metadata`, `unique_opts`,
                `ordering_key`, `concurrency_key`, `concurrency_limit` and `sequential`.

        Returns:
            The new job.

        Raises:
            ValidationError: If the arguments or options are invalid.
            UniqueConflict: If a unique job is a duplicate, and its `on_conflict` is "reject".
        """
        if (member := await self._members.chosen(key, database)) is not None:
            return await member.insert(args, **options)
        used = prepare_unchecked(args, check_options(options), self.tasks).options
        return await self._anywhere(
            [args], options, used, lambda member: member.insert(args, **options)
        )

    @using_draft_connection
    async def insert_many(
        self,
        jobs: Sequence[Any],
        *,
        key: Key | None = None,
        database: str | None = None,
        **options: Unpack[JobOptions],
    ) -> list[Job[Any]]:
        """Insert several jobs atomically into one database, which is chosen as for `insert`.

        Args:
            jobs: The arguments of each job, or drafts for jobs that have their own options.
            key: Use the database that holds this key, such as a tenant ID.
            database: Use the database with this name. It can't be combined with `key`.
            **options: The job options that `awa.JobOptions` explains: `kind`, `queue`, `priority`,
                `run_at`, `expires`, `timeout`, `max_attempts`, `tags`, `metadata`, `unique_opts`,
                `ordering_key`, `concurrency_key`, `concurrency_limit` and `sequential`.

        Returns:
            The jobs, in the order given.

        Raises:
            ValidationError: If the arguments or options are invalid.
            UniqueConflict: If a unique job is a duplicate, and its `on_conflict` is "reject".
        """
        if (member := await self._members.chosen(key, database)) is not None:
            return await member.insert_many(jobs, **options)
        jobs = list(jobs)
        checked = check_options(options)
        uniform = prepare_alike(jobs, checked, self.tasks)
        prepared = [] if uniform else prepare_many(jobs, checked, self.tasks, checked=False)
        used = uniform[0] if uniform else {name for job in prepared for name in job.options}
        return await self._anywhere(
            jobs, options, used, lambda member: member.insert_many(jobs, **options)
        )

    async def _anywhere[A](
        self,
        jobs: Sequence[Any],
        options: JobOptions,
        used: Iterable[str],
        insert: Callable[[AsyncClient], Awaitable[A]],
    ) -> A:
        """Insert jobs without a place. A key of their published options sends them home too."""
        checked = check_options(options)
        if not kinds_without_tasks(jobs, checked, self.tasks):
            return await self._members.anywhere(used, insert)

        async def unless_keyed(member: AsyncClient) -> A | None:
            async with member.connection() as conn:
                published = await published_for(conn, jobs, checked, self.tasks)
            return None if published.has_keys else await insert(member)

        inserted = await self._members.anywhere(used, unless_keyed)
        return await insert(await self._home()) if inserted is None else inserted

    @asynccontextmanager
    async def transaction(
        self, key: Key | None = None, *, database: str | None = None
    ) -> AsyncIterator[Transaction]:
        """Open a transaction on one of the fleet's databases.

        Args:
            key: Use the database that holds this key, such as a tenant ID.
            database: Use the database with this name. It can't be combined with `key`.

        Yields:
            A transaction that commits when the block ends, and rolls back on an exception.

        Raises:
            ValidationError: If there are several databases, and you pass neither argument.
            KeyMoved: If Citus moved the key's rows during the block. The transaction is rolled
                back.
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
        """Find the database that holds a key's rows.

        Args:
            key: A string, integer or UUID, such as a tenant ID.

        Returns:
            The name of the database.
        """
        return (await self._members.place(key)).database

    async def database_of(self, job: Job[Any] | int) -> str:
        """Find the database that holds a job.

        A job's ID normally identifies its database. If the job was created before its database
        joined the fleet, the databases are searched.

        Args:
            job: The job, or its ID.

        Returns:
            The name of the database.

        Raises:
            NotFound: If the search finds no such job.
            Conflict: If the search finds the ID in several databases.
        """
        return await self._members.database_of(job)

    async def submit_missing_parts(
        self, operation_id: UUID | str, *, plan_token: str | None = None
    ) -> Operation:
        """Submit a bulk operation to the databases that it lists as `missing`.

        Call this when databases that were unreachable at submission are back. The new parts cover
        the jobs that match the filter now.

        Args:
            operation_id: The ID of the operation.
            plan_token: The token from a preview, which limits the new parts to the previewed jobs.

        Returns:
            The updated operation.

        Raises:
            NotFound: If the operation doesn't exist.
            Conflict: If the operation was paused, cancelled or undone.
            DatabaseError: If all missing databases are still unreachable.
        """
        limits = self.settings.plan_limits
        return await operations.submit_missing(
            self._databases, operation_id, plan_token=plan_token, plan_limits=limits
        )

    def periodic(self, name: str, *args: Any, database: str | None = None, **options: Any) -> None:
        """Declare a schedule in every database of the fleet, or in just one.

        Args:
            name: The name of the schedule.
            *args: The cron expression or interval and the job's arguments, as for
                `AsyncClient.periodic`.
            database: The only database that runs the schedule. By default, every database enqueues
                its own job at each scheduled time.
            **options: The keyword arguments of `AsyncClient.periodic`: `timezone`, `missed`,
                `start`, `end` and the job options.

        Raises:
            ValidationError: If the schedule is invalid.
        """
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
        return await dynamic.store_in_fleet(
            self._databases, schedule, name if chosen else None, name
        )

    async def health_check(self) -> Health:
        """Check whether jobs can run in every database.

        Returns:
            A dict in which `healthy` is True if the list `problems` is empty. `databases` has each
            database's own report, and `unreachable` names the databases that didn't respond.
        """
        outcome = await for_each(self.databases, self._health_of)
        log_gaps(self._databases, outcome)
        reports: dict[str, Any] = {}
        problems: list[str] = []
        for name in self.databases:
            if (error := outcome.errors.get(name)) is not None:
                reports[name] = {"healthy": False, "problems": [str(error)]}
            else:
                reports[name], error = outcome.results[name]
            own = reports[name]["problems"] if error is None else [unnamed(name, copy(error))]
            problems += [f"{name}: {problem}" for problem in own]
        identified = {name: report for name, report in reports.items() if "node" in report}
        problems += nodes.problems(identified, reports)
        pending = values(reports.values(), "pending_migrations")
        return {
            "healthy": not problems,
            "problems": problems,
            "pending_migrations": sorted({name for names in pending for name in names}),
            "server_version": min(values(reports.values(), "server_version"), default=None),
            # A process registers in each database, so a sum would count it several times.
            "workers": max(values(reports.values(), "workers"), default=0),
            "maintenance": max(values(reports.values(), "maintenance"), default=0),
            "database_ms": max(values(reports.values(), "database_ms"), default=0),
            "databases": reports,
            "unreachable": outcome.unreachable,
        }

    async def _health_of(self, name: str) -> tuple[dict[str, Any], AwaError | None]:
        member = await self._members.responding(name)
        reading = await member._check_health()
        report: dict[str, Any] = dict(reading.health)
        if report.get("pending_migrations") == []:
            async with member.connection() as conn:
                report |= await nodes.identity(conn)
        return report, reading.error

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
        member.name = name
        member.tasks = self.tasks
        member.hooks = self.hooks
        member.declared_rules = ChainMap({}, self.declared_rules)
        member._connector.closed = self._connector.closed
        member._connector.fail_fast = True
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
