"""The Django app. `manage.py migrate` also migrates Awa's schema, including test databases."""

import os
import sys
from functools import partial
from importlib.util import find_spec
from typing import Any

from django.apps import AppConfig
from django.core import checks
from django.db import DEFAULT_DB_ALIAS, connections
from django.db.models.signals import pre_migrate
from django.utils.module_loading import import_string


class AwaConfig(AppConfig):
    """Add it to INSTALLED_APPS as "awa.contrib.django"."""

    name = "awa.contrib.django"
    label = "awa"
    verbose_name = "Awa"

    def ready(self) -> None:
        """Migrate Awa's schema before Django's, add the system checks, and adopt shared tasks."""
        from awa.apps.client.discovery import SHARED
        from awa.contrib.django.test_runs import track_test_databases

        track_test_databases()
        SHARED.find_client = partial(import_string, "awa.contrib.django.worker.client")
        pre_migrate.connect(_migrate, sender=self)
        checks.register(check_driver, checks.Tags.compatibility)
        checks.register(check_tasks_package, checks.Tags.compatibility)


def check_driver(**kwargs: Any) -> list[checks.CheckMessage]:
    """Warn projects with psycopg2 that Django prefers psycopg 3, which Awa installs."""
    drivers = {conn.Database.__name__ for conn in connections.all() if conn.vendor == "postgresql"}
    if "psycopg" not in drivers or not find_spec("psycopg2"):
        return []
    return [
        checks.Debug(  # Django prints every level, and `check --fail-level` can fail on higher ones
            "psycopg2 is installed, but Django uses psycopg 3, which Awa requires.",
            hint="Check raw SQL and imports of psycopg2: `IN %s` with a tuple, copy_expert, "
            "psycopg2.extras and psycopg2.errors don't work with Django's connection. Then "
            'add "awa.W001" to SILENCED_SYSTEM_CHECKS, or uninstall psycopg2 if nothing needs it.',
            id="awa.W001",
        )
    ]


def check_tasks_package(**kwargs: Any) -> list[checks.CheckMessage]:
    """Warn on Django 6 that the backend doesn't use the signals and errors of django-tasks."""
    from awa.contrib.django.databases import backends

    if not (find_spec("django.tasks") and find_spec("django_tasks") and backends()):
        return []
    return [
        checks.Warning(
            "The package django-tasks is installed, but Awa uses django.tasks. Receivers of "
            "django_tasks.signals are never called, and the classes of django_tasks.exceptions "
            "don't catch the backend's errors.",
            hint="Import django.tasks.signals instead of django_tasks.signals, and "
            "django.tasks.exceptions instead of django_tasks.exceptions. Then uninstall "
            'django-tasks, or add "awa.W002" to SILENCED_SYSTEM_CHECKS if a package such as '
            "Wagtail needs it.",
            id="awa.W002",
        )
    ]


def _migrate(using: str, verbosity: int = 1, **kwargs: Any) -> None:
    """Migrate Awa's schema in the databases that contain jobs."""
    from awa.apps.client.blocking import Client
    from awa.bridge.django import conninfo_of

    if not _has_jobs(using):
        return
    with Client(conninfo_of(connections[using])) as client:
        applied = client.migrate()
    if applied and verbosity >= 1:
        print(f"  Awa: migrated the schema in {using!r}.")


def pending_migrations(alias: str) -> list[str]:
    """Return the migrations of Awa that `manage.py migrate` would apply to a database."""
    from awa.apps.client.blocking import Client
    from awa.bridge.django import conninfo_of
    from awa.core.db.migrate import pending

    async def read() -> list[str]:
        async with client.aio.connection() as conn:
            return await pending(conn)

    if not _has_jobs(alias):
        return []
    with Client(conninfo_of(connections[alias])) as client:
        return client._portal.run(read())


def _has_jobs(alias: str) -> bool:
    from awa.contrib.django.databases import is_in_use

    return (
        _has_tasks(alias) or is_in_use(alias) or _has_celery_tasks(alias) or _is_only_choice(alias)
    )


def _is_only_choice(alias: str) -> bool:
    """Return whether this is the default database, and no setting names another one for jobs.

    A project may still use another broker, or import its Celery application only in workers.
    """
    if alias != DEFAULT_DB_ALIAS or connections[alias].vendor != "postgresql":
        return False
    if os.environ.get("AWA_DATABASE_URL") or any(map(_has_tasks, connections)):
        return False
    if "celery" not in sys.modules:
        return True
    from awa.contrib.celery.internals.transport import broker_urls

    return not broker_urls()


def _has_tasks(alias: str) -> bool:
    from awa.contrib.django.databases import backends, connection_string

    is_used = alias in {backend.database for backend in backends()}
    return is_used and bool(connection_string(alias))  # raises for other vendors


def _has_celery_tasks(alias: str) -> bool:
    if "celery" not in sys.modules or connections[alias].vendor != "postgresql":
        return False
    from awa.contrib.celery.database import database_of
    from awa.contrib.celery.internals.transport import broker_urls

    return any(database_of(url).is_database_of(connections[alias]) for url in broker_urls())
