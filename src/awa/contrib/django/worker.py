"""The clients of Django's worker: `client`, and `client_<alias>` for another of DATABASES.

Import one in `AppConfig.ready()` to add middleware, hooks or schedules, and in views to read
and change jobs: `client.get_job_sync(job_id)`.
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING

import django
from django.apps import apps
from django.db import DEFAULT_DB_ALIAS

if TYPE_CHECKING:
    from awa.contrib.django.clients import DjangoClient


def __getattr__(name: str) -> DjangoClient:
    prefix, _, alias = name.partition("_")
    if prefix != "client":
        raise AttributeError(name)
    if not apps.loading:
        django.setup()
    return _client(alias or DEFAULT_DB_ALIAS)


@cache
def _client(alias: str) -> DjangoClient:
    from awa.contrib.django.clients import make_client

    return make_client(alias)
