"""Run a worker and maintenance for each database of a fleet, in one process."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import replace
from functools import partial
from time import monotonic
from typing import Any, Final

from awa import batch
from awa.apps.client.client import AsyncClient
from awa.apps.fleet.members import FleetMembers, first_successes, log
from awa.apps.fleet.sharing import MemberWorker, SharedCapacity
from awa.apps.node import Node
from awa.apps.worker.running.lifespans import Lifespans
from awa.apps.worker.runtime import FINAL_REPORT_S, Worker
from awa.apps.worker.support.lifetime import Lifetime
from awa.apps.worker.support.status import WorkerStatus
from awa.core.db.migrate import check_schema
from awa.core.db.pool import connection
from awa.core.db.run import Connection
from awa.core.engine.observing.outage import MEMBER_OUTAGE, Outage
from awa.core.errors import AwaError, SchemaNotMigrated
from awa.core.fleet import controls, nodes
from awa.core.fleet.gather import Databases, TimedBorrow, gather, responsive
from awa.core.support.waiting import Backoff, end_tasks
from awa.core.telemetry.background import suppressed
from awa.core.telemetry.metrics import MEMBER_GAUGES

RETRY_FIRST_S: Final = 0.2
RETRY_LONGEST_S: Final = 3.0


class FleetNode:
    """The roles that a fleet has started. `workers` are those whose database has responded."""

    def __init__(
        self,
        fleet: AsyncClient,
        members: FleetMembers,
        queues: list[Any],
        roles: frozenset[str] | None,
        max_workers: int | None,
    ) -> None:
        """Raises ValidationError for invalid queues or roles."""
        self._fleet = fleet
        self._members = members
        self._shared = SharedCapacity(fleet.tasks, fleet.settings, len(members.served), max_workers)
        self._new_node = partial(
            Node,
            queues=queues,
            roles=roles,
            max_workers=max_workers,
            new_worker=partial(MemberWorker, self._shared),
        )
        self._nodes = {name: self._new_node(member) for name, member in members.served.items()}
        self._lifespans = Lifespans(fleet.tasks)
        self._numbers: dict[str, int | None] = {}
        self._outages = {name: Outage(name) for name in members.clients}
        self._gauges: dict[str, dict[str, float]] = {}
        self._joining: list[asyncio.Task[None]] = []
        self.processes = self._shared.processes
        self.workers: dict[str, Worker] = {}

    async def start(self) -> None:
        """Start in the databases that respond, and keep trying the others."""
        if any(node.worker.queues for node in self._nodes.values()):
            await self._lifespans.open()
        attempts = {name: asyncio.create_task(self._start(name)) for name in self._nodes}
        self._joining += attempts.values()
        try:
            await first_successes(attempts, lambda name: asyncio.shield(attempts[name]))
        except BaseException:
            await self.shutdown(0.0)
            raise
        self._joining += [asyncio.create_task(self._retry(*pair)) for pair in attempts.items()]
        self._shared.may_claim.set()

    async def shutdown(self, timeout_s: float) -> int:
        """Stop in all databases at once, and return how many attempts were handed back."""
        until_s = monotonic() + timeout_s
        self.stop_claiming()
        await end_tasks(self._joining, 0.0)
        returned = await asyncio.gather(*(self._stop(name, timeout_s) for name in self.workers))
        self._shared.threads.stop()
        await self.processes.close(max(until_s - monotonic(), FINAL_REPORT_S))
        await self._lifespans.close(max(until_s - monotonic(), FINAL_REPORT_S))
        return sum(returned)

    def hurry(self) -> None:
        """End the time that a shutdown gives to running handlers."""
        for node in self._nodes.values():
            node.hurry()

    def stop_claiming(self) -> None:
        """Claim no more jobs, not even in a database that returns later."""
        for task in self._joining:
            task.cancel()
        for node in self._nodes.values():
            node.worker.stop_claiming()
        self._shared.may_claim.set()

    def _add_maintenance(self) -> None:
        """Take on the role maintenance, also in a database that responds later."""
        for node in self._nodes.values():
            node._add_maintenance()

    def set_lifetime(self, lifetime: Lifetime) -> None:
        """Apply the limits of this process to the claims in all databases."""
        for node in self._nodes.values():
            node.worker.lifetime = lifetime

    def status(self) -> WorkerStatus:
        """Return the state of all workers together. May be called from any thread."""
        statuses = [worker.status() for worker in self.workers.values()]
        queues = tuple(
            replace(
                same_queue[0],
                busy=sum(queue.busy for queue in same_queue),
                lost=sum(queue.lost for queue in same_queue),
                claims_fail=all(queue.claims_fail for queue in same_queue),
            )
            for same_queue in zip(*(status.queues for status in statuses), strict=True)
        )
        return replace(
            statuses[0],
            busy=sum(status.busy for status in statuses),
            lost=sum(status.lost for status in statuses),
            loop_blocked_s=max(status.loop_blocked_s for status in statuses),
            longest_s=max(status.longest_s for status in statuses),
            lost_s=max(status.lost_s for status in statuses),
            abandoned_ages_s=tuple(age for status in statuses for age in status.abandoned_ages_s),
            pool_blocked_s=max(status.pool_blocked_s for status in statuses),
            key_kept_s=max(status.key_kept_s for status in statuses),
            abandoned=sum(status.abandoned for status in statuses),
            abandoned_block_a_pool=any(status.abandoned_block_a_pool for status in statuses),
            queues=queues,
        )

    async def _start(self, name: str) -> None:
        MEMBER_OUTAGE.set(self._outages[name])  # the worker's tasks inherit these
        MEMBER_GAUGES.set((name, self._gauges))
        batch.FLEET.set(self._own_databases())
        async with _untraced(responsive(self._members.databases[name])) as conn:
            await check_schema(conn)
            number = await nodes.node_number(conn)
            await self._members.record_placement(conn)
        self._members.numbers[name] = number  # also a duplicate, which makes job ids ambiguous
        if (error := nodes.duplicate(self._numbers | {name: number})) is not None:
            raise error
        if number is None:
            await self._wait_for_controls(name)
        self._numbers[name] = number
        node = self._nodes[name]
        try:
            await node.start()
        except BaseException:
            await node.worker.pool.close(0.0)
            # A worker starts only once.
            self._nodes[name] = self._new_node(self._members[name], roles=node.roles)
            self._nodes[name].worker.lifetime = node.worker.lifetime
            raise
        self.workers = self.workers | {name: node.worker}  # other threads iterate over it
        if number is None and len(self._nodes) > 1:
            log.warning("database %s hasn't joined the fleet; run: awa migrate", name)

    def _own_databases(self) -> Databases:
        """Return the databases as a leader reaches them: within a budget, by the workers' pools."""

        def borrow(name: str) -> AbstractAsyncContextManager[Connection]:
            worker = self.workers.get(name) if self._fleet.settings.max_connections else None
            if worker is None:
                return _untraced(self._members.databases[name]())
            return connection(worker.pool)

        timeout_s = self._fleet.settings.fleet_timeout_s
        return {
            name: TimedBorrow(partial(borrow, name), timeout_s) for name in self._members.databases
        }

    async def _wait_for_controls(self, name: str) -> None:
        """Keep a database that hasn't joined from running jobs against the fleet's controls."""
        by_database = (
            await gather(self._members.databases, lambda _, conn: controls.read(conn))
        ).results
        if name in by_database and (missing := controls.lacking(by_database, name)):
            raise SchemaNotMigrated(
                f"the database {name} hasn't joined the fleet, and lacks {missing[0]['label']}",
                hint="for the whole fleet, run: awa migrate",
            )

    async def _stop(self, name: str, timeout_s: float) -> int:
        """Stop in one database. Don't wait for it if it is down and none of its jobs are held."""
        node = self._nodes[name]
        limit_s = self._fleet.settings.fleet_timeout_s
        if len(self._nodes) > 1 and timeout_s > limit_s and not node.worker.ledger.open:
            until_s = monotonic() + timeout_s
            try:
                async with responsive(TimedBorrow(partial(connection, node.worker.pool), limit_s)):
                    timeout_s = max(until_s - monotonic(), 0.0)
            except AwaError as error:
                log.warning("stopping without database %s: %s", name, error.message)
                timeout_s = 0.0
        return await node.shutdown(timeout_s)

    async def _retry(self, name: str, first: asyncio.Task[None]) -> None:
        pause = Backoff(RETRY_FIRST_S, RETRY_LONGEST_S)
        attempt = [first]
        while name not in self.workers:
            try:
                await (attempt.pop() if attempt else self._start(name))
            except AwaError as error:
                self._outages[name].failed(error)
                await asyncio.sleep(pause.advance())
        self._outages[name].ended()


@asynccontextmanager
async def _untraced(borrowed: AbstractAsyncContextManager[Connection]) -> AsyncIterator[Connection]:
    """Use a connection of the application's client for background work."""
    with suppressed():
        async with borrowed as conn:
            yield conn
