"""Run Django's tasks: the kind of a job is the path of its task."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

import django
from django.conf import ENVIRONMENT_VARIABLE
from django.db import connections
from django.utils.module_loading import import_string

from awa.contrib.connection_users import track_connection_users
from awa.contrib.django.connections import (
    closing_in_process,
    closing_middleware,
    with_orm_thread,
)
from awa.contrib.django.databases import connection_string
from awa.contrib.django.registry import named_queues, tasks_framework
from awa.contrib.django.test_runs import Addresses, addresses_under_test, inherit_addresses
from awa.core import lazy
from awa.core.outcome import TerminalError
from awa.core.tasks.task import Task, Tasks

# These need Django's tasks framework, which a project with only function tasks may lack.
if TYPE_CHECKING:
    from awa.contrib.django import calls
    from awa.contrib.django.backend import AwaBackend
else:
    calls = lazy.module("awa.contrib.django.calls")
    AwaBackend = lazy.hint("awa.contrib.django.backend", "AwaBackend")


class DjangoTasks(Tasks):
    """Finds Django's tasks by path. Tasks that are registered with the client come first."""

    __slots__ = ("_backends", "_imported")
    knows_all = False

    def __init__(self, backends: Sequence[AwaBackend] = ()) -> None:
        """Take the backends of one database. The first supplies the defaults for function tasks."""
        super().__init__()
        self._backends = backends
        if backends:
            self.defaults = {"max_attempts": backends[0].max_attempts}
            self.backoff = backends[0].backoff
            self.timeout_s = backends[0].task_timeout
        track_connection_users()
        self.add_middleware(closing_middleware)
        # A module of tasks may import models before it imports the client.
        self.process_setup.append(_ProcessSetup())
        self._imported: dict[str, Task[Any]] = {}
        self.process_contexts.append(closing_in_process)

    def get(self, kind: str) -> Task[Any] | None:
        """Return the task of a kind. Raises ImportError for an unknown path, TerminalError if it
        isn't a task.
        """
        task = super().get(kind) or self._imported.get(kind)
        if task is None and "." in kind:
            task = self._imported[kind] = self._import(kind)
        return with_orm_thread(task) if task and task.is_async else task

    def need(self, kind: str) -> Task[Any]:
        """Return the task of a kind. Raises UnknownJobKind."""
        try:
            self.get(kind)
        except (ImportError, TerminalError) as problem:
            raise self.unknown(kind) from problem
        return self._imported.get(kind) or super().need(kind)

    def _import(self, kind: str) -> Task[Any]:
        try:
            if tasks_framework():
                return replace(calls.task_at(kind), defaults=self.defaults)
            import_string(kind)
            raise TerminalError(f"{kind} is not a task, so it is not run")
        except TerminalError:
            if (shared := super().get(kind)) is None:  # which the import has just declared
                raise
            return shared

    def databases(self) -> dict[str, str]:
        """Return the connection strings with which Django's tasks are enqueued, by alias."""
        return {backend.database: connection_string(backend.database) for backend in self._backends}

    def end_thread(self) -> None:
        """Close the thread's connections, so that Django can drop its test database."""
        connections.close_all()

    def published(self) -> list[Task[Any]]:
        """Return the client's tasks, and the tasks of its backends that have been imported."""
        kinds = {task.kind for task in self}
        of_backends = calls.published(self._backends, kinds) if self._backends else ()
        return [*super().published(), *of_backends]

    def queues(self) -> set[str]:
        """Return the queues in TASKS, and those that tasks name."""
        named = ({*backend.queues, *named_queues[backend.database]} for backend in self._backends)
        return super().queues().union(*named)


class _ProcessSetup:
    """Sets up Django in a process of the pool, with the databases of a running test."""

    def __call__(self) -> None:
        _set_up_django(addresses_under_test())

    def __reduce__(self) -> tuple[Any, ...]:
        """Read the addresses when a process starts, because a client is older than the tests."""
        return partial, (_set_up_django, addresses_under_test())


def _set_up_django(addresses: Addresses) -> None:
    track_connection_users()
    inherit_addresses(addresses)
    if ENVIRONMENT_VARIABLE in os.environ:  # otherwise the task's module configures Django
        django.setup()
