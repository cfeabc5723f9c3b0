"""Which of Django's databases have jobs. A project may lack the tasks framework."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, connections

from awa.bridge.django import conninfo_of
from awa.contrib.django.registry import clients

if TYPE_CHECKING:
    from awa.contrib.django.backend import AwaBackend


def backends() -> list[AwaBackend]:
    """Return the backends of TASKS that are Awa's, "default" first."""
    if not hasattr(settings, "TASKS"):
        return []
    from awa.contrib.django.backend import AwaBackend
    from awa.contrib.django.library import task_backends

    configured = [task_backends[alias] for alias in sorted(task_backends, key="default".__ne__)]
    return [backend for backend in configured if isinstance(backend, AwaBackend)]


def is_in_use(alias: str) -> bool:
    """Return whether a backend keeps its jobs in this database, or this process has its client."""
    return bool(clients[alias]) or alias in {backend.database for backend in backends()}


def main_database() -> str:
    """Return the alias of Django's default database, unless TASKS keeps all jobs elsewhere."""
    used = [backend.database for backend in backends()]
    return DEFAULT_DB_ALIAS if DEFAULT_DB_ALIAS in used or not used else used[0]


def postgresql(alias: str) -> Any:
    """Return Django's connection. Raises ImproperlyConfigured for another vendor."""
    connection = connections[alias]
    if connection.vendor != "postgresql":
        raise ImproperlyConfigured(
            f"Awa requires PostgreSQL, but the database {alias!r} is {connection.vendor}"
        )
    return connection


def connection_string(alias: str) -> str:
    """Return a connection string with Django's settings."""
    return conninfo_of(postgresql(alias))
