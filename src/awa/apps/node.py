"""Run the roles of a client in one process: worker, maintenance or both."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace
from time import monotonic
from typing import Any, Final
from uuid import UUID

from awa.apps.client.client import RunMethods
from awa.apps.maintenance.maintenance import Maintenance
from awa.apps.maintenance.rounds import leader_sleeper, runner_sleeper
from awa.apps.worker.runtime import Worker
from awa.apps.worker.support.connections import Connections
from awa.apps.worker.support.options import OtherQueues, QueueOptions, queue_options
from awa.apps.worker.support.pacing import Retry
from awa.apps.worker.support.services import kept_alive
from awa.core.db.budget import LAYOUT, Layout
from awa.core.db.migrate import check_schema
from awa.core.db.pool import connection
from awa.core.db.run import Connection
from awa.core.engine.working import runtimes
from awa.core.errors import AwaError, invalid_field, nearest
from awa.core.logs import Log
from awa.core.settings import Settings
from awa.core.support.waiting import end_tasks
from awa.core.tasks.batching import queue_slots
from awa.core.tasks.task import Tasks
from awa.cron import declarations
from awa.rules.defining import declarations as rules

log = Log("awa.node")

# How long a shutdown may spend on putting the schedules of the remaining workers in force.
HAND_OVER_MAX_S: Final = 1.0
SLOW_HEARTBEAT_MAX_S: Final = 60.0


class Node:
    """The worker and maintenance that a client runs. `AsyncClient.start` creates it for you."""

    def __init__(
        self,
        client: RunMethods,
        queues: Iterable[Any],
        roles: frozenset[str] | None,
        max_workers: int | None = None,
        new_worker: Callable[..., Worker] = Worker,
    ) -> None:
        """Create a node without starting it.

        Args:
            client: The client whose tasks, settings and connections to use.
            queues: The queues to work on, as for `AsyncClient.start`.
            roles: "worker", "maintenance" or both. None means both if there are queues, and only
                maintenance otherwise.
            max_workers: The number of slots that all queues share.
            new_worker: The factory that creates the worker.

        Raises:
            ValidationError: If a queue is invalid, or the queues don't fit the roles.
        """
        options = queue_options(queues, max_workers)
        self.roles: frozenset[str] = roles or frozenset(
            {"worker", "maintenance"} if options else {"maintenance"}
        )
        if "worker" in self.roles and not options:
            raise invalid_field("queues", 'a worker needs a queue, such as [("email", 50)]')
        if "worker" not in self.roles and options:
            if isinstance(options[-1], OtherQueues):
                raise invalid_field("all_queues", "requires the role worker")
            raise invalid_field("queues", "require the role worker")
        self._client = client
        _warn_about_unused(options, client.tasks)
        for queue in options:
            queue_slots[queue.queue] = min(queue.max_workers, max_workers or queue.max_workers)
        self._sleeper = leader_sleeper()
        self._runner = runner_sleeper()
        self._declared: list[str] = []  # filled in before the worker registers
        # A worker process takes over if the maintenance process beside it can't start.
        may_maintain = "maintenance" in self.roles or (LAYOUT.get() or Layout()).maintenance_apart
        self.worker: Worker = new_worker(
            client.pool,
            client.tasks,
            options,
            client.settings if "worker" in self.roles else _with_fewer_heartbeats(client.settings),
            roles=sorted(self.roles),
            max_workers=max_workers,
            connect=client.connect_listener,
            listens_elsewhere=client._connector.has_listen_url,
            app=client.app,
            hooks=client.hooks,
            # A process with maintenance only doesn't know which schedules the program declares.
            schedules=self._declared if "worker" in self.roles else None,
            sleepers=[self._sleeper, self._runner] if may_maintain else [],
        )
        self._roles_changed = asyncio.Event()  # a shutdown sets it too
        self._stop_maintenance = asyncio.Event()
        self._maintenance: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Register the process in the database, and start its roles in the background."""
        async with self._client.connection() as conn:
            await check_schema(conn)
            if "worker" in self.roles:
                app = self._client.app
                schedules = self._client.schedules.values()
                async with conn.transaction():
                    self._declared[:] = await declarations.declare(conn, app, schedules)
                    await self._refuse_namesakes(conn)
                declared_rules = self._client.declared_rules.values()
                self._declared += await rules.declare(conn, app, declared_rules)
        await self.worker.start()
        if self._declared:
            try:
                async with connection(self.worker.pool) as conn:  # both may have started at once
                    await self._refuse_namesakes(conn, self.worker.runtime_id)
                await self._update_schedules(lambda conn: declarations.joined(conn, self._declared))
            except AwaError:  # the worker may have claimed jobs already
                await self.shutdown(self._client.settings.shutdown_timeout_s)
                raise
            except BaseException:  # a start that is cancelled must leave no worker behind
                await self.worker.shutdown(0.0)
                raise
        run = kept_alive("maintenance", self._maintain)
        self._maintenance = asyncio.create_task(run, name="awa maintenance")

    async def _refuse_namesakes(self, conn: Connection, runtime_id: UUID | None = None) -> None:
        await declarations.refuse_namesakes(
            conn,
            self._client.app,
            self._declared,
            kinds=[task.kind for task in self._client.tasks.published()],
            queues=self.worker.queues,
            stale_s=self._client.settings.stale_after_s,
            runtime_id=runtime_id,
        )

    def _add_maintenance(self) -> None:
        """Take on the role maintenance, without disturbing the worker."""
        self.roles |= {"maintenance"}
        self._roles_changed.set()

    async def _maintain(self) -> None:
        if "maintenance" not in self.roles:
            await self._roles_changed.wait()
        retry = Retry("taking over maintenance")
        while set(self.worker.roles) != self.roles and not self._stop_maintenance.is_set():
            try:
                await self._extend_worker()
            except AwaError as problem:
                await retry.after(problem, self._stop_maintenance)
        if not self._stop_maintenance.is_set():
            await Maintenance(
                self.worker.pool,
                lambda: self.worker.runtime_id,
                self._client.settings,
                reserved=self.worker.reserved.connection,
                sleeper=self._sleeper,
                operations_due=self._runner.signal,
            ).run(self._stop_maintenance)

    async def _extend_worker(self) -> None:
        """Give the worker the connections and the registration of one that began with all roles."""
        worker = self.worker
        roles = tuple(sorted(self.roles))
        bounds = Connections(self._client.pool, worker.settings, len(worker.queues), roles)
        await worker.pool.resize(worker.pool.min_size, bounds.pool.max_size)
        async with connection(worker.pool) as conn:
            await bounds.record(conn, worker.runtime_id)
            await runtimes.set_roles(conn, worker.runtime_id, roles)
        worker.roles = roles
        log.info("runtime %s now has the roles %s", worker.runtime_id, ", ".join(roles))

    async def shutdown(self, timeout_s: float) -> int:
        """Stop the worker and maintenance.

        Args:
            timeout_s: How many seconds to wait for running handlers.

        Returns:
            The number of unfinished jobs that went back to their queue.
        """
        self._stop_maintenance.set()
        self._roles_changed.set()
        return await self.worker.shutdown(timeout_s, self._hand_over)

    async def _hand_over(self) -> None:
        if self._maintenance is not None:
            await end_tasks([self._maintenance], self.worker.end_s - monotonic())
        if self._declared:  # claims apply a declared rule even while there is no leader
            updating = asyncio.create_task(self._update_schedules(declarations.follow_workers))
            await end_tasks([updating], min(HAND_OVER_MAX_S, self.worker.end_s - monotonic()))

    def hurry(self) -> None:
        """Make a shutdown in progress stop waiting for running handlers."""
        self.worker.hurry()

    async def _update_schedules(self, update: Callable[[Connection], Awaitable[object]]) -> None:
        try:
            async with connection(self.worker.pool) as conn:
                await update(conn)
                await rules.follow_workers(conn)
        except AwaError as problem:
            message = "changed schedules and rules take effect at the leader's next check: %s"
            log.warning(message, problem)


def _warn_about_unused(queues: Iterable[QueueOptions], tasks: Tasks) -> None:
    """Log a warning for each queue that no task uses, such as a misspelt one."""
    task_queues = tasks.queues()
    named = {queue.queue for queue in queues if not isinstance(queue, OtherQueues)}
    patterns = {name for name in named - task_queues if "*" in name}
    for name in sorted(patterns):
        log.warning(
            "%r is the name of a queue, not a pattern; to serve every queue, use --all-queues, or "
            "all_queues=True in Python",
            name,
        )
    unused = sorted(named - task_queues - patterns)
    if not unused or not tasks.knows_all:
        return
    if not task_queues:
        log.warning("the client has no tasks; import the modules that define them before it starts")
        return
    for name in unused:
        close = nearest(name, task_queues)
        if "," in name and task_queues & {part.strip() for part in name.split(",")}:
            log.warning("no task uses the queue %r; to name several queues, repeat --queue", name)
        # Jobs of a task without a queue of its own may be inserted into any queue.
        elif close or all(task.queue for task in tasks):
            hint = (
                f"did you mean {close!r}?"
                if close
                else f"they use {', '.join(sorted(task_queues))}"
            )
            log.warning("no task uses the queue %r; %s", name, hint)


RunMethods.node_factory = Node


def _with_fewer_heartbeats(settings: Settings) -> Settings:
    """Return the settings of a process without jobs, which may omit every second heartbeat."""
    interval_s = 2 * settings.heartbeat_interval_s
    has_margin = interval_s <= min(settings.runtime_stale_s / 3, SLOW_HEARTBEAT_MAX_S)
    return replace(settings, heartbeat_interval_s=interval_s) if has_margin else settings
