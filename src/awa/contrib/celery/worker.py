"""The client whose worker runs a Celery application."""

import asyncio
import json
import os
from collections.abc import Iterable
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import Any, Final
from uuid import UUID

from awa.apps.client.client import AsyncClient
from awa.apps.node import Node
from awa.apps.worker.attempts.attempt import StopReason
from awa.apps.worker.runtime import Worker
from awa.apps.worker.support.options import (
    MAX_WORKERS_MAX,
    OtherQueues,
    QueueOptions,
    queue_options,
    total_slots,
)
from awa.contrib.celery import process
from awa.contrib.celery.database import database_url, uses_django
from awa.contrib.celery.forks import Template
from awa.contrib.celery.handlers import Handlers
from awa.contrib.celery.internals.application import Application
from awa.contrib.celery.internals.other_backend import (
    kinds_with_other_backend,
    store_cancellations,
)
from awa.contrib.celery.threads import ThreadPool
from awa.core.all_queues import with_all_queues
from awa.core.checks import APP_DEFAULT
from awa.core.db import run
from awa.core.db.pool import connection
from awa.core.db.run import Connection
from awa.core.errors import DatabaseError
from awa.core.logs import Log
from awa.core.settings import Settings
from awa.monitoring.diagnosing.celery_findings import DIFFERENCES, SMALL_DIFFERENCES

# With a backlog, jobs are claimed and ended in larger sets than native ones, because each set
# needs more statements.
CLAIM_AHEAD_S: Final = 0.25
FINISH_INTERVAL_S: Final = 0.04
# Celery waits for running tasks without a limit. This is the longest that Awa allows.
SHUTDOWN_MAX_S: Final = 86_400.0
INTERRUPT_GRACE_S: Final = 2.0
PROCESSES_MAX: Final = 1000
TOTALS_INTERVAL_S: Final = 1.0
CANCELLATIONS_INTERVAL_S: Final = 0.5
CANCELLATIONS_RETRY_S: Final = 10.0

log = Log("awa.celery")


class CeleryClient(AsyncClient):
    """A client with the tasks and schedules of a Celery application."""

    def __init__(self, celery: Application, native: AsyncClient | None = None) -> None:
        self._celery = celery
        name = celery.name if native is None or native.app == APP_DEFAULT else native.app
        settings = None if native is None else native._connector.given_settings
        super().__init__(database_url(celery.broker_url), app=name, settings=settings)
        is_default = self.settings.shutdown_timeout_s == Settings().shutdown_timeout_s
        if is_default and not os.environ.get("AWA_SHUTDOWN_TIMEOUT_S"):
            self.settings = replace(self.settings, shutdown_timeout_s=SHUTDOWN_MAX_S)
        if callable(self._connector.database):  # Django's database
            self._migrate_command = 'manage.py migrate, with "awa.contrib.django" in INSTALLED_APPS'
        if uses_django():
            self._clean_up_for_django()
        if native is not None:
            self.tasks = native.tasks
            self.hooks = native.hooks
            self.schedules.update(native.schedules)
            self.declared_rules.update(native.declared_rules)
        self._handlers = Handlers(self, celery)
        self._template: Template | None = None
        self._reporting: list[asyncio.Task[None]] = []
        self._has_booted = not celery.is_hosted
        self._tick_queue = self._add_schedules() if celery.is_hosted else None
        if not celery.is_hosted:  # there, -B or `celery beat` runs the schedules
            self._attach()

    @property
    def _controller(self) -> Any:
        return self._celery.worker

    def _clean_up_for_django(self) -> None:
        """Celery itself only closes the connections of a task's own thread."""
        from awa.contrib import connection_users

        connection_users.track_connection_users()
        if self._celery.app.conf.get("CELERY_DB_REUSE_MAX"):
            connection_users.keep_expired_connections()

    def _attach(self) -> None:
        self._controller.pool.on_start = self._fork_template
        self._controller.consumer.on_reload = self._handlers.add_tasks

    def _add_schedules(self) -> str | None:
        """Add `beat_schedule`. Its ticks get a queue, so that they don't wait behind tasks."""
        queue = f"{self.app}.beat"
        if not (schedules := {entry.name: entry for entry in self._celery.beat.schedules(queue)}):
            return None
        self.schedules.update(schedules)
        self._handlers.add_ticks(queue)
        return queue

    def _complete_queues(self, requested: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """Add Celery's defaults to the queues of `awa worker run`."""
        self._boot()  # here, because the process has no event loop and no connections yet
        names = sorted((self.tasks.queues() | self._celery.queues()) - {self._tick_queue})
        queues = requested or [{"queue": name} for name in names]
        return [{"max_workers": self._controller.pool.limit, **queue} for queue in queues]

    def _boot(self) -> None:
        """Send `celeryd_after_setup` and start the bootsteps, unless Celery does that."""
        if not self._has_booted:
            self._has_booted = True
            self._attach()
            self._controller.blueprint.start(self._controller)
            self._handlers.add_tasks()  # receivers of the signals may have added some
            self._tick_queue = self._add_schedules()

    def _without_common_kinds(self, options: QueueOptions) -> QueueOptions:
        """Leave Celery's built-in tasks in other queues, such as ticks, to their application."""
        if not isinstance(options, OtherQueues):
            return options
        built_in = {task.kind for task in self.tasks if task.kind.startswith("celery.")}
        named = (*options.named, self._tick_queue) if self._tick_queue else options.named
        return replace(options, named=named, common_kinds=frozenset(built_in))

    def _fork_template(self) -> None:
        if self._controller.pool.kind == "prefork":
            self._template = Template(partial(process.forked, self._celery))
            if process.prepare not in self.tasks.process_setup:  # last, so that the log is set up
                self.tasks.process_setup.append(process.prepare)

    def threads_for(self, slots: int, *, is_served: bool = False) -> ThreadPool | None:
        """Return the pool of threads, or None if tasks run in processes."""
        kind = self._controller.pool.kind
        if kind != "prefork" and self._handlers.threads is None:
            self._handlers.threads = ThreadPool(1 if kind == "solo" else slots, is_served=is_served)
        return self._handlers.threads

    def connection(self) -> AbstractAsyncContextManager[Connection]:
        """Borrow a connection for Awa's own statements. Within a budget, it is the worker's."""
        node = self._node or self._stopping_node
        if self.settings.max_connections and isinstance(node, Node) and not node.worker.pool.closed:
            return connection(node.worker.pool)
        return super().connection()

    def _make_node(
        self, queues: Iterable[Any], roles: frozenset[str] | None, max_workers: int | None
    ) -> Any:
        node = super()._make_node(queues, roles, max_workers)
        assert isinstance(node, Node)
        if self._template is not None:
            node.worker.processes.start_keeper = self._template.start_keeper
        self._handlers.waiting = node.worker.processes.waiting
        node.worker.finisher.saturated_interval_s = FINISH_INTERVAL_S
        for loop in node.worker.queues.values():
            loop.slots.ahead_s = CLAIM_AHEAD_S
        self._worker: Worker = node.worker
        return node

    async def start(
        self,
        queues: Iterable[Any] = (),
        *,
        max_workers: int | None = None,
        roles: Iterable[str] | None = None,
        all_queues: bool = False,
        all_queues_slots: int | None = None,
        except_queues: Iterable[str] | None = None,
    ) -> None:
        """Start the worker, with a process for each slot, and log what differs from Celery."""
        specs = with_all_queues(queues, all_queues, all_queues_slots, except_queues)
        options = queue_options(specs, max_workers)
        if not options or self._node is not None:  # only maintenance, or a mistake
            await super().start(options, max_workers=max_workers, roles=roles)
            return
        slots = total_slots(options, max_workers)
        if not self.settings.process_pool_size:
            self.settings = replace(self.settings, process_pool_size=min(slots, PROCESSES_MAX))
        await asyncio.to_thread(self._boot)
        if self.threads_for(slots) is None:
            slots = min(slots, self.settings.process_pool_size)
        elif self._controller.pool.kind == "solo":
            slots = 1
        named = [option.queue for option in options if not isinstance(option, OtherQueues)]
        self._controller.consumer.select(named)
        options = [self._without_common_kinds(option) for option in options]
        if self._tick_queue and all(option.queue != self._tick_queue for option in options):
            reserved = int(max_workers is not None)
            options.append(
                QueueOptions(queue=self._tick_queue, max_workers=1, min_workers=reserved)
            )
            max_workers = max_workers and min(max_workers + 1, MAX_WORKERS_MAX)
        notes = await asyncio.to_thread(self._celery.notes)
        has_other_backend = bool(
            await asyncio.to_thread(kinds_with_other_backend, self._celery.app)
        )
        await super().start(options, max_workers=max_workers, roles=roles)
        about = json.dumps(self._celery.about(slots), default=str)
        self._reporting = [asyncio.create_task(self._report(await self._register(about), about))]
        if has_other_backend:
            self._reporting.append(asyncio.create_task(self._report_cancellations()))
        async with connection(self._worker.pool) as conn:
            params = {"app": self.app, "notes": notes, "has_other_backend": has_other_backend}
            await run.count(conn, "celery/save_notes", params)
        log.info("%s %s", DIFFERENCES, SMALL_DIFFERENCES)
        for note in notes:
            log.warning("Celery: %s", note)
        await asyncio.to_thread(self._controller.consumer.start)

    async def shutdown(self, timeout: float | timedelta | None = None) -> int:  # noqa: ASYNC109
        """Stop the worker. Without a timeout here or in the settings, wait for running tasks."""
        if self._request_stop is not None or self._stopping_node is not None:
            return await super().shutdown(timeout)
        is_hosted = self._celery.is_hosted and self._has_booted
        if is_hosted and self._node is not None:
            await asyncio.to_thread(self._controller.will_stop)
        handed_back = await super().shutdown(timeout)
        for reporting in self._reporting:
            reporting.cancel()
        template, self._template = self._template, None
        threads, self._handlers.threads = self._handlers.threads, None
        if (pool := template or threads) is not None:
            pool.close()
        if is_hosted:
            self._has_booted = False
            await asyncio.to_thread(self._controller.stop)
        return handed_back

    def interrupt_tasks(self) -> None:
        """End running tasks during a shutdown. Their `finally` blocks run before the kill."""
        for attempt in self._worker.running() if self._stopping_node else ():
            attempt.stop(StopReason.SHUTDOWN, INTERRUPT_GRACE_S)

    async def _register(self, about: str) -> UUID:
        runtime_id = self._worker.runtime_id
        params = {"runtime_id": runtime_id, "name": self._celery.hostname, "about": about}
        async with connection(self._worker.pool) as conn:
            await run.count(conn, "celery/save_worker", params)
        return runtime_id

    async def _report_cancellations(self) -> None:
        """Keep the states of cancelled jobs up to date in a result backend that isn't Awa's."""
        while True:
            try:
                has_more = await asyncio.to_thread(store_cancellations, self._celery.app)
            except Exception as problem:  # errors vary by backend, and may contain its URL
                name = type(problem).__name__
                log.warning("storing cancelled tasks in Celery's result backend failed: %s", name)
                await asyncio.sleep(CANCELLATIONS_RETRY_S)
            else:
                await asyncio.sleep(0 if has_more else CANCELLATIONS_INTERVAL_S)

    async def _report(self, runtime_id: UUID, about: str) -> None:
        """Keep the data for `inspect` up to date, even after the worker was declared dead."""
        saved = "{}"
        while True:
            await asyncio.sleep(TOTALS_INTERVAL_S)
            # The heartbeat reports database errors, and the next iteration tries again.
            with suppress(DatabaseError):
                if runtime_id != self._worker.runtime_id:
                    runtime_id = await self._register(about)
                    saved = "{}"
                if (totals := json.dumps(self._handlers.totals)) != saved:
                    async with connection(self._worker.pool) as conn:
                        params = {"runtime_id": runtime_id, "totals": totals}
                        await run.count(conn, "celery/save_totals", params)
                    saved = totals
