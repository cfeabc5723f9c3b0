"""Clients for Django's databases."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import psycopg
from asgiref.sync import sync_to_async
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, connections, transaction
from psycopg.conninfo import make_conninfo

from awa.apps.client.client import AsyncClient
from awa.bridge import insert_job_sync, insert_many_jobs_sync
from awa.contrib.django.backend import AwaBackend
from awa.contrib.django.library import task_backends
from awa.contrib.django.tasks import DjangoTasks
from awa.core.prepare import Call


def backends() -> list[AwaBackend]:
    """Return the backends of TASKS that are Awa's."""
    found = [task_backends[alias] for alias in task_backends]
    return [backend for backend in found if isinstance(backend, AwaBackend)]


def make_client(alias: str = DEFAULT_DB_ALIAS) -> AsyncClient:
    """Return a client for one of DATABASES that knows all tasks. Raises ImproperlyConfigured."""
    client = _Client(connection_string(alias))
    client.tasks = DjangoTasks()
    client._framework = _Database(alias)
    return client


@dataclass(frozen=True, slots=True)
class _Database:
    """Enqueues function tasks like Django's own, in the open transaction if there is one."""

    alias: str

    async def insert(self, jobs: Call | list[Call]) -> Any:
        return await sync_to_async(self.insert_sync)(jobs)

    def insert_sync(self, jobs: Call | list[Call]) -> Any:
        if isinstance(jobs, list):
            with transaction.atomic(self.alias):
                return insert_many_jobs_sync(connections[self.alias], jobs)
        return insert_job_sync(connections[self.alias], jobs)


class _Client(AsyncClient):
    @property
    def _url(self) -> str:
        """Read the settings late: Django selects the test database after `AppConfig.ready()`."""
        if isinstance(self._framework, _Database):
            return connection_string(self._framework.alias)
        return super()._url  # inside `awa.testing.use_database`


def connection_string(alias: str) -> str:
    """Return a connection string with Django's settings."""
    connection: Any = connections[alias]
    if connection.vendor != "postgresql":
        raise ImproperlyConfigured(
            f"Awa requires PostgreSQL, but the database {alias!r} is {connection.vendor}"
        )
    known = {option.keyword.decode() for option in psycopg.pq.Conninfo.get_defaults()}
    given = {
        name: value
        for name, value in connection.get_connection_params().items()
        if name in known and value not in (None, "")
    }
    if role := connection.settings_dict["OPTIONS"].get("assume_role"):
        escaped = role.replace("\\", "\\\\").replace(" ", "\\ ")
        given["options"] = f"{given.get('options', '')} -c role={escaped}".strip()
    return make_conninfo(**given)
