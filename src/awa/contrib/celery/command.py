"""Run Awa's worker as the last step of `celery worker`, or of the worker that a test starts."""

import asyncio
import sys
import threading
from concurrent.futures import Future
from typing import Any, ClassVar, Final

from awa.apps.commands.worker_databases import wait_for_schema
from awa.apps.worker.running.event_loop import run_worker_loop
from awa.contrib.celery.internals.application import Application
from awa.contrib.celery.internals.state import (
    exit_if_asked,
    forbid_waiting_for_tasks,
    release_test,
    should_stop,
    should_terminate,
)
from awa.contrib.celery.internals.steps import CONSUMER_STEP, POOLS, ConsumerStep, WorkerSteps
from awa.contrib.celery.worker import INTERRUPT_GRACE_S, CeleryClient
from awa.core.errors import AwaError
from awa.core.logs import Log
from awa.monitoring.diagnosing.celery_findings import DIFFERENCES, SMALL_DIFFERENCES

# Celery's signal handlers and its test helper only set a variable.
CHECK_INTERVAL_S: Final = 0.05

log = Log("awa.celery")


class _Serve(ConsumerStep):
    """Takes jobs until the worker is asked to stop.

    The event loop has its own thread, because Celery's signal handlers and the tasks of the pool
    `solo` block this one.
    """

    def create(self, worker: Any) -> Any:
        if worker.pool.kind is None:
            raise SystemExit(
                f"awa:// can't use the pool {worker.pool_cls.__module__}. Use --pool with one of: "
                f"{', '.join(POOLS)}."
            )
        consumer = super().create(worker)
        self._client = CeleryClient(Application(worker.app, worker))
        forbid_waiting_for_tasks()
        return consumer

    def start(self, worker: Any) -> None:
        client = self._client
        ended = Future[None]()
        # None with the pool `prefork`, whose tasks run in processes.
        threads = client.threads_for(worker.pool.limit, is_served=worker.pool.kind == "solo")
        # A test waits for its worker to start, and would hang if that fails.
        ended.add_done_callback(lambda _: release_test(worker))

        def run() -> None:
            try:
                ended.set_result(run_worker_loop(_serve(client, worker)))
            except BaseException as problem:
                ended.set_exception(problem)
            if threads is not None:
                threads.close()

        threading.Thread(target=run, name="awa-worker", daemon=True).start()
        if threads is not None and worker.pool.kind == "solo":
            threads.serve()  # runs the tasks in this thread, until `run` closes the pool
        try:
            ended.result()
        except AwaError as problem:
            log.critical("%s", problem)
            raise SystemExit(1) from problem
        exit_if_asked()


class CommandSteps(WorkerSteps):
    """The blueprint of a worker that Celery starts."""

    replaced: ClassVar[dict[Any, Any]] = WorkerSteps.replaced | {CONSUMER_STEP: _Serve}


async def _serve(client: CeleryClient, worker: Any) -> None:
    async with client:
        starting = asyncio.create_task(_start(client, worker))
        while not (should_stop() or should_terminate()):
            if starting.done():
                starting.result()  # raises its error
            await asyncio.sleep(CHECK_INTERVAL_S)
        starting.cancel()
        await asyncio.wait([starting])
        await _shut_down(client, worker)


async def _start(client: CeleryClient, worker: Any) -> None:
    queues = worker.app.amqp.queues.consume_from.values()
    slots = worker.pool.limit
    names = [queue.name for queue in queues if not queue.alias]  # a `Broadcast` has an alias
    await wait_for_schema(client)
    shared = slots if len(names) > 1 else None
    await client.start([(name, slots) for name in names], max_workers=shared)
    if not getattr(worker, "quiet", True):
        words = f"Working on {', '.join(names)} ({slots} at a time) with Awa."
        print(words, DIFFERENCES, SMALL_DIFFERENCES, file=sys.__stdout__, flush=True)


async def _shut_down(client: CeleryClient, worker: Any) -> None:
    """Wait for running tasks. A cold shutdown kills processes, but can't stop threads."""
    stopping = asyncio.create_task(client.shutdown())
    while True:
        await asyncio.wait([stopping], timeout=CHECK_INTERVAL_S)
        if stopping.done():
            break
        if should_terminate() and worker.pool.kind == "prefork":
            grace_s = worker.app.conf.get("worker_soft_shutdown_timeout") or 0.0
            await asyncio.wait([stopping], timeout=grace_s)
            client.interrupt_tasks()
            await asyncio.wait([stopping], timeout=INTERRUPT_GRACE_S)
            await client.shutdown(0)
            break
    await stopping
