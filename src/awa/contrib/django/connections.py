"""Close broken and expired connections around each job, as Django does around each request."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import wraps
from typing import Any

from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django.db import connections

from awa.contrib.django.threads import call_in_default_thread, orm_thread
from awa.core.job import Job
from awa.core.tasks.task import Task

# Each running async job has a thread for the ORM. By default, all would share one, and wait for
# each other's queries. The threads are reused, so that CONN_MAX_AGE keeps their connections.
_free_threads: list[ThreadSensitiveContext] = []


def closing_connections(task: Task[Any]) -> Task[Any]:
    """Return the task with a handler that closes old connections in the thread that uses them."""
    handler: Callable[[Job[Any]], Any] = task.handler
    close = sync_to_async(_close_old)

    def run(job: Job[Any]) -> object:
        with closing_in_thread():
            return handler(job)

    async def run_async(job: Job[Any]) -> object:
        thread = _free_threads.pop() if _free_threads else ThreadSensitiveContext()
        with orm_thread(thread):
            await close()
            try:
                return await handler(job)
            finally:
                await close()
                _free_threads.append(thread)

    return replace(task, handler=wraps(handler)(run_async if task.is_async else run))


@contextmanager
def closing_in_thread() -> Iterator[None]:
    """Close old connections around a plain handler or step."""
    _close_old()
    try:
        yield
    finally:
        _close_old()


@contextmanager
def closing_in_process(job: Job[Any]) -> Iterator[None]:
    """Close old connections around a handler in the process pool."""

    def close() -> None:
        _close_old()
        call_in_default_thread(_close_old)

    close()
    try:
        yield
    finally:
        close()


def _close_old() -> None:
    for connection in connections.all(initialized_only=True):
        if not connection.in_atomic_block:  # such as that of a TestCase that runs a job
            connection.close_if_unusable_or_obsolete()
