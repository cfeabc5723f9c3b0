"""Prepare the frameworks that the application has imported, in a process that runs jobs."""

import sys
from functools import cache
from importlib import import_module


def prepare_frameworks() -> None:
    """Prepare each framework once. Call it again after code that may have imported one."""
    if "django.db" in sys.modules:
        _prepare_django()


@cache
def _prepare_django() -> None:
    if sys.modules["django"].VERSION < (4, 2):  # it lacks psycopg 3, and attributes that Awa reads
        return
    import_module("awa.contrib.connection_users").protect_transactions()
    import_module("awa.contrib.django_workers").prepare()
