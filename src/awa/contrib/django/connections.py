"""Close old connections and empty the query log around each job, as Django does for requests.

This covers the thread that a job has for itself. `connection_users` covers all other threads.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial, wraps
from typing import Any, Final

from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django.db import connections, reset_queries

from awa.apps.worker.running.job import RunningJob
from awa.contrib.connection_users import end_own_work
from awa.contrib.django.test_runs import use_inherited_addresses
from awa.contrib.django.threads import orm_thread
from awa.core.job import Job
from awa.core.logs import Log
from awa.core.tasks.scopes import application_code
from awa.core.tasks.task import Task
from awa.core.units.formatting import quantity

# Each running async job has a thread for the ORM. By default, all would share one, and wait for
# each other's queries. The threads are reused, so that CONN_MAX_AGE keeps their connections.
_free_threads: list[ThreadSensitiveContext] = []


POOL_DEFAULT_SIZE: Final = 4  # psycopg's

log = Log("awa.worker")


def closing_middleware(job: Job[Any], call_next: Callable[[Job[Any]], object]) -> object:
    """Close old connections around a synchronous handler or step, including its middleware."""
    _close_old()
    with application_code():
        has_raised = True
        try:
            result = call_next(job)
            has_raised = False
            return result
        finally:
            _clean_up(has_raised)


def with_orm_thread(task: Task[Any]) -> Task[Any]:
    """Return an async task with a thread for the ORM, in which it closes old connections."""
    handler: Callable[[Job[Any]], Any] = task.handler
    close = sync_to_async(_close_old)
    clean_up = sync_to_async(_clean_up)

    async def run_async(job: Job[Any]) -> object:
        thread = _free_threads.pop() if _free_threads else ThreadSensitiveContext()
        if isinstance(job, RunningJob):
            job._attempt.note_own_thread(partial(_wait_until_free, thread))
        with orm_thread(thread), application_code():
            await close()
            has_raised = True
            try:
                result = await handler(job)
                has_raised = False
                return result
            finally:
                await clean_up(has_raised)
                _free_threads.append(thread)

    return replace(task, handler=wraps(handler)(run_async))


async def _wait_until_free(thread: ThreadSensitiveContext) -> None:
    with orm_thread(thread):
        await sync_to_async(lambda: None)()


@contextmanager
def closing_in_process(job: Job[Any]) -> Iterator[None]:
    """Close old connections around a handler in the process pool."""
    use_inherited_addresses()  # if the task's module has configured Django
    _close_old()
    try:
        with application_code():
            yield
    finally:
        _close_old()


def _clean_up(has_raised: bool) -> None:
    end_own_work(has_raised=has_raised)
    _close_old()


def _close_old() -> None:
    used = connections.all(initialized_only=True)
    if not any(getattr(conn, "force_debug_cursor", False) for conn in used):  # assertNumQueries
        reset_queries()
    for connection in used:
        if not connection.in_atomic_block:  # a TestCase runs jobs inside its transaction
            connection.close_if_unusable_or_obsolete()


def warn_about_small_pools(slots: int) -> None:
    """Warn if jobs would wait for Django's pool, where each keeps a connection until it ends."""
    for alias, database in connections.settings.items():
        if (
            not (pool := database["OPTIONS"].get("pool"))
            or connections[alias].vendor != "postgresql"
        ):
            continue
        options = {} if pool is True else pool
        size = options.get("max_size") or options.get("min_size", POOL_DEFAULT_SIZE)
        if size < slots:
            log.warning(
                "Django's pool has %s for %d slots, so jobs can fail with PoolTimeout; "
                "raise max_size in DATABASES[%r]['OPTIONS']['pool'], or lower --max-workers",
                quantity(size, "connection"),
                slots,
                alias,
            )
