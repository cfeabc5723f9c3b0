"""Run a Celery application on Awa: `Celery("shop", broker="awa://", backend="awa://")`.

The two settings need no import. kombu loads this package whenever it is imported (see `entry`), so
the functions here import their modules when they are called.
"""

from __future__ import annotations

from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from awa.apps.client.client import AsyncClient

__all__ = ["client_for", "publish_through"]


def publish_through(connection: Any) -> AbstractContextManager[None]:
    """Publish the Celery tasks of a `with` block in your own database transaction.

    Tasks whose broker is a different database are published immediately.

    Args:
        connection: A psycopg or psycopg2 connection or its cursor, a SQLAlchemy `Session` or
            `Connection`, or a Django connection such as `django.db.connection`.

    Returns:
        The context manager for the block.

    Raises:
        ValidationError: If the type of connection isn't supported.
    """
    from awa.contrib.celery import database

    return database.publish_through(connection)


def client_for(app: Any, native: AsyncClient | None = None) -> AsyncClient:
    """Create a client whose worker runs the tasks and schedules of a Celery application.

    Args:
        app: The Celery application.
        native: An Awa client whose tasks, hooks and schedules the worker also runs.

    Returns:
        The new client, which hasn't been started.

    Raises:
        ValidationError: If Awa can't run the application as it is configured.
    """
    from awa.contrib.celery.internals.application import Application
    from awa.contrib.celery.worker import CeleryClient

    return CeleryClient(Application(app), native)
