"""The clients of Django's worker: `client`, and `client_<alias>` for another of DATABASES.

Import one in `AppConfig.ready()` to add middleware, hooks or schedules, and in views to read
and change jobs: `client.get_job_sync(job_id)`.
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING

import django
from django.apps import apps

if TYPE_CHECKING:
    from awa.contrib.django.clients import DjangoClient


def __getattr__(name: str) -> DjangoClient:
    prefix, _, alias = name.partition("_")
    if prefix != "client":
        raise AttributeError(name)
    if not apps.loading:
        django.setup()
    from awa.contrib.django.clients import main_database

    return _client(alias or main_database())


@cache
def _client(alias: str) -> DjangoClient:
    from awa.apps.client.discovery import SHARED
    from awa.contrib.django.clients import main_database, make_client

    client = make_client(alias)
    SHARED.connect(client, enqueues=SHARED.client is None and alias == main_database())
    return client
