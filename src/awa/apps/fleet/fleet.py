"""`Fleet`: several databases behind the methods of one client (docs/adr/0046-fleet.md)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import cached_property
from typing import Any, Self

from awa.apps.client.client import AsyncClient
from awa.apps.fleet.administration import FleetAdministration
from awa.apps.fleet.jobs import FleetJobs
from awa.apps.fleet.node import FleetNode
from awa.apps.fleet.operations import FleetOperations
from awa.batch.fleet.totals import values
from awa.core.db.catalog import Storage
from awa.core.fleet import nodes
from awa.core.fleet.config import choose


class Fleet(FleetJobs, FleetOperations, FleetAdministration):
    """Several databases as one system: `Fleet({"eu": "postgresql://…", "us": "postgresql://…"})`.

    Results contain totals, the result of each of the `databases`, and the errors of the
    `unreachable` ones. `fleet["eu"]` is the client of one database.
    """

    @classmethod
    def of(cls, client: AsyncClient, databases: Mapping[str, str]) -> Self:
        """Return a fleet with the tasks, hooks, schedules and settings of a client."""
        fleet = cls(
            databases,
            settings=client.settings,
            pool_max_size=client._pool_max_size,
            listen=client._listen,
            prepare=client._prepare,
            app=client.app,
        )
        fleet.tasks, fleet.hooks, fleet.schedules = client.tasks, client.hooks, client.schedules
        if client._database is None and client.settings.database_url is None:
            client._test_copy = fleet  # its function tasks have no other database
        return fleet

    async def migrate(self, *, storage: Storage | None = None) -> list[str]:
        """Migrate one database after the other, then give new ones their node numbers.

        Returns the names of applied migrations. The first error ends the call, which can be
        repeated. Raises Conflict if two databases have the same number.
        """
        self._numbers.clear()  # they may be wrong if this fails
        self._names.clear()
        found = await nodes.migrate_all(self._connections, storage)
        self._numbers.update({name: one["node"] for name, one in found.items()})
        return list(dict.fromkeys(name for one in found.values() for name in one["applied"]))

    def periodic(self, name: str, *args: Any, database: str | None = None, **options: Any) -> None:
        """Declare a schedule. Each database enqueues a job, unless `database` names one."""
        if database is not None and self._urls is not None:
            choose(self._urls, database)
        super().periodic(name, *args, **options)
        self._schedule_databases[name] = database

    async def health_check(self) -> dict[str, Any]:
        """Return whether jobs can run in all `databases`, and the `problems` of each."""
        found = await self._each(_health)
        down = {n: {"healthy": False, "problems": [str(why)]} for n, why in found.errors.items()}
        each: dict[str, Any] = dict.fromkeys(self.databases) | down | found.results
        problems = [
            f"{name}: {problem.removeprefix(f'database {name}: ')}"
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
            **{
                fact: max(values(each.values(), fact), default=0)
                for fact in ("workers", "maintenance", "database_ms")
            },
            "databases": each,
            "unreachable": found.unreachable,
        }

    @cached_property
    def _schedule_databases(self) -> dict[str, str | None]:
        return {}

    def _make_node(
        self, queues: Iterable[Any], roles: frozenset[str] | None, max_workers: int | None
    ) -> FleetNode:
        for name, schedule in self.schedules.items():
            only = self._schedule_databases.get(name)
            for member in self.databases.values() if only is None else [self[only]]:
                member.schedules[name] = schedule
        return FleetNode(self, list(queues), roles, max_workers)


async def _health(member: AsyncClient) -> dict[str, Any]:
    seen = await member.health_check()
    if seen.get("pending_migrations") == []:
        async with member.connection() as conn:
            seen |= await nodes.identity(conn)
    return seen
