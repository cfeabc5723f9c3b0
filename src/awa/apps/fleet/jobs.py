"""The fleet's methods for jobs. A new job is placed by its key, and found again by its id."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from functools import cached_property, wraps
from time import monotonic
from typing import Any, Final, TypeVar, Unpack

from awa.apps.client.client import AsyncClient
from awa.apps.fleet.members import FleetBase, Listed, log
from awa.core.checks import PAGE_DEFAULT_ROWS
from awa.core.db.errors import sqlstate
from awa.core.engine.change import check_job_id
from awa.core.engine.insert import insert_job
from awa.core.errors import DatabaseError, SchemaNotMigrated, invalid_field
from awa.core.fleet import nodes
from awa.core.fleet.gather import with_name
from awa.core.fleet.placement import Key, KeyMoved, Place, check_key
from awa.core.job import Job
from awa.core.options import JobOptions, check_options
from awa.core.prepare import DEPENDENT, prepare, prepare_alike, prepare_many
from awa.jobs.client import JobMethods, Transaction

A = TypeVar("A")
F = TypeVar("F", bound=Callable[..., Any])

PLACE_MAX_ATTEMPTS: Final = 3
# How long jobs without a key avoid a database that didn't respond.
AVOID_S: Final = 30.0
# read_only_sql_transaction and insufficient_privilege
_REFUSALS: Final = frozenset({"25006", "42501"})
_RELATED: Final = DEPENDENT | {"ordering_key"}


def _by_id(method: F, *, waits: bool = False) -> F:
    """Run a method of the client in the database of the job, or in the one named by `database`."""

    @wraps(method)
    async def routed(self: FleetJobs, *args: Any, database: str | None = None, **named: Any) -> Any:
        job, *rest = args or (named.pop("job" if waits else "job_id", None),)
        name = await self.database_of(job) if database is None else database
        if waits:  # also through an outage
            return await method(self[name], job, *rest, **named)
        job_id = job.id if isinstance(job, Job) else job
        return await method(await self._responding(name), job_id, *rest, **named)

    return routed  # type: ignore[return-value]


class FleetJobs(FleetBase):
    """The fleet's methods for jobs."""

    _places_jobs = True

    get_job = _by_id(AsyncClient.get_job)
    cancel = _by_id(AsyncClient.cancel)
    retry = _by_id(AsyncClient.retry)
    set_job_priority = _by_id(AsyncClient.set_job_priority)
    reschedule_job = _by_id(AsyncClient.reschedule_job)
    move_job = _by_id(AsyncClient.move_job)
    retry_from_dlq = _by_id(AsyncClient.retry_from_dlq)
    wait_job = _by_id(AsyncClient.wait_job, waits=True)
    result = _by_id(AsyncClient.result, waits=True)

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
        if database is None and (only := self._only) is not None:
            if key is not None:
                check_key(key)
            checked = check_options(options)
            async with only.connection() as conn:
                return await insert_job(conn, args, checked, self.tasks, alone=conn.autocommit)
        if (member := await self._target(key, database)) is not None:
            return await member.insert(args, **options)
        used = prepare(args, check_options(options), self.tasks).options
        return await self._anywhere(used, lambda member: member.insert(args, **options))

    async def insert_many(
        self,
        jobs: Sequence[Any],
        *,
        key: Key | None = None,
        database: str | None = None,
        **options: Unpack[JobOptions],
    ) -> list[Job[Any]]:
        """Insert several jobs into one database, all or none. It is chosen as for `insert`."""
        member = await self._target(key, database)
        if member is None:
            jobs, checked = list(jobs), check_options(options)
            alike = prepare_alike(jobs, checked, self.tasks)
            each = [] if alike else prepare_many(jobs, checked, self.tasks)
            used = alike[0] if alike else {name for job in each for name in job.options}
            return await self._anywhere(used, lambda member: member.insert_many(jobs, **options))
        return await member.insert_many(jobs, **options)

    @asynccontextmanager
    async def transaction(
        self, key: Key | None = None, *, database: str | None = None
    ) -> AsyncIterator[Transaction]:
        """Open a transaction on the database that holds the key's rows, or on the named one.

        Raises KeyMoved and rolls back if Citus has moved the rows before the block ends.
        """
        if key is None or database is not None:
            member = await self._target(key, database)
            if member is None:
                raise invalid_field("key", "is required", hint='call transaction(key="tenant-42")')
            async with member.transaction() as transaction:
                yield transaction
            return
        place = await self._place(key)
        async with (await self._confirmed(place.database)).transaction() as transaction:
            yield transaction
            if not await self._placement.holds(transaction.connection, key, place):
                raise _moved(key)

    async def database_for(self, key: Key) -> str:
        """Return the name of the database that holds the key's rows."""
        return (await self._place(key)).database

    async def database_of(self, job: Job[Any] | int) -> str:
        """Return the name of a job's database.

        An id from before the database joined the fleet is searched for. That raises NotFound, and
        Conflict if several databases have the id.
        """
        if len(self.databases) == 1:
            return next(iter(self.databases))
        node = nodes.node_of(job.id if isinstance(job, Job) else check_job_id(job))
        if node is not None and node not in self._numbers.values():
            self._numbers.update(await self._ask(nodes.node_number))
        owners = [name for name, number in self._numbers.items() if number == node]
        if node is not None and len(owners) == 1:
            return owners[0]
        if node is not None and not owners and node in await self._names_by_node():
            return self._names[node]  # it may be down
        return await nodes.locate(self._connections, job)

    async def list_jobs(self, *, limit: int = PAGE_DEFAULT_ROWS, **given: Any) -> Listed[Job[Any]]:
        """Return jobs by descending id: database by database, and newest first in each."""
        found = (await self._each(lambda one: one.list_jobs(limit=limit, **given))).check()
        jobs = sorted((job for own in found.results.values() for job in own), key=lambda j: -j.id)
        # Old ids can repeat, and the next page begins below the last id.
        least = jobs[:limit][-1].id if jobs else 0
        return Listed([job for job in jobs if job.id >= least], found.unreachable)

    @cached_property
    def _only(self) -> AsyncClient | None:
        """The database of a fleet of one, unless a rule or Citus has to confirm each key."""
        if len(self.databases) > 1 or self._rule or self._citus_table:
            return None
        return next(iter(self.databases.values()))

    @cached_property
    def _numbers(self) -> dict[str, int | None]:
        return {}

    @cached_property
    def _confirmed_names(self) -> set[str]:
        return set()

    @cached_property
    def _avoided_until_s(self) -> dict[str, float]:
        return dict.fromkeys(self.databases, 0.0)

    async def _place(self, key: Key) -> Place:
        """Return the place of a key. A Citus node confirms that it still has the shard."""
        failed = None
        for _ in range(PLACE_MAX_ATTEMPTS):
            place = await self._placement.of(key)
            if place.shard is None:
                return place
            if failed is not None and failed[0] == place:
                raise failed[1]
            try:
                async with self.databases[place.database].connection() as conn:
                    if await self._placement.holds(conn, key, place):
                        return place
            except DatabaseError as error:  # the node may have been drained and removed
                self._placement.forget(key)
                failed = place, error
        raise _moved(key)

    async def _target(self, key: Key | None, database: str | None) -> AsyncClient | None:
        if database is not None:
            if key is not None:
                raise invalid_field("database", "can't be combined with key")
            return await self._confirmed(database)
        if key is not None:
            return await self._confirmed((await self._place(key)).database)
        return next(iter(self.databases.values())) if len(self.databases) == 1 else None

    async def _confirmed(self, name: str) -> AsyncClient:
        """Return the client of a database. The first call checks that its URL isn't another's."""
        member = self[name]
        if name not in self._confirmed_names and len(self.databases) > 1:
            async with member.connection() as conn:
                joined_as = await nodes.own_name(conn)
            if (error := nodes.swapped(name, joined_as, self.databases)) is not None:
                raise error
            self._confirmed_names.add(name)
        return member

    async def _anywhere(
        self, options: Iterable[str], insert: Callable[[AsyncClient], Awaitable[A]]
    ) -> A:
        """Insert jobs that have these options and no key into a database that accepts them."""
        if not _RELATED.isdisjoint(options):
            return await insert(await self._home())
        avoided, now_s = self._avoided_until_s, monotonic()
        *names, last = sorted(avoided, key=lambda name: (avoided[name] > now_s, random.random()))
        for name in names:
            member = None
            try:
                member = await self._responding(name)
                return await insert(member)
            except (DatabaseError, SchemaNotMigrated) as error:
                refused = isinstance(error, SchemaNotMigrated) or sqlstate(error) in _REFUSALS
                if member is not None and not refused:
                    raise  # the jobs may have been stored
                avoided[name] = monotonic() + AVOID_S
                log.warning("jobs without a key avoid %s", with_name(name, error).message)
        return await insert(await self._responding(last))

    def _twin(self) -> JobMethods:
        return FleetJobs(
            self._urls,
            placement=self._rule,
            citus_table=self._citus_table,
            settings=self.settings,
            **self._options,
        )


def _moved(key: Key) -> KeyMoved:
    return KeyMoved(
        f"Citus has moved the rows of key {str(key)!r} to another node; nothing was committed",
        hint="retry the whole transaction",
        details={"retryable": True},
    )
